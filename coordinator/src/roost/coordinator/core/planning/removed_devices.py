"""The record of the devices that an operator removed, for which nothing waits (ROUND-038).

A removed device differs from an unknown one, whose presence the broker may only have lost. The
record is stored, because the broker retains nothing about a removed device.
"""

from typing import Final

from roost.chassis.pending_changes import Kind, TypedChanges

KIND: Final[Kind[tuple[str, ...]]] = Kind("removed")
MAX_REMOVED: Final = 1_000


def list_removed(changes: TypedChanges) -> tuple[str, ...]:
    """Return the ids of the most recently removed devices, oldest first."""
    return changes.get(KIND, "") or ()


def record_removal(changes: TypedChanges, proplet_id: str) -> None:
    """Record that a device was removed."""
    if proplet_id not in (removed := list_removed(changes)):
        changes.put(KIND, "", (*removed, proplet_id)[-MAX_REMOVED:])


def record_return(changes: TypedChanges, proplet_id: str) -> None:
    """Forget a device's removal, because a device with the same id has come online."""
    if proplet_id in (removed := list_removed(changes)):
        changes.put(KIND, "", tuple(name for name in removed if name != proplet_id) or None)
