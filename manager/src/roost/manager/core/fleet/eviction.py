"""Eviction of proplets, so that a client that invents ids cannot exhaust memory."""

from typing import Final

from roost.chassis.effects import note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.fleet import proplet_records
from roost.manager.core.placement.proplet import PROPLET, Proplet

UNSEEN_RETENTION_S: Final = 3600.0
MAX_KNOWN_PROPLETS: Final = 20_000
"""The default limit. The service raises it according to the machine's memory."""
EVICTION_SLACK: Final = 1_000
"""The excess over the limit that triggers eviction before the hourly cleanup."""


def evict_removed(changes: ManagerChanges, proplet_id: str, at: float) -> None:
    """Forget a proplet that an operator removed, or only its presence while it still has tasks."""
    known = changes.proplet(proplet_id)
    proplet_records.delete_record(changes, proplet_id)
    if known is not None and not changes.tasks_at(known.id):
        _evict(changes, known, "cleared")
    elif known is not None:  # Without a presence, it matches no selector.
        changes.put(PROPLET, known.id, Proplet(known.id, heard_at=at))


def evict_if_full(changes: ManagerChanges, at: float) -> None:
    """Evict a batch of proplets if the manager's limit is reached; call before adding one."""
    if changes.count(PROPLET) >= _limit(changes) + EVICTION_SLACK:
        evict_silent(changes, at)


def evict_silent(changes: ManagerChanges, at: float) -> None:
    """Evict idle proplets over the limit, longest silent first, and stale ones with no presence."""
    known: list[Proplet] = [*changes.all(PROPLET).values()]
    idle = sorted(
        (proplet for proplet in known if not changes.tasks_at(proplet.id)),
        key=lambda proplet: proplet.heard_at,
    )
    surplus = len(known) - _limit(changes)
    for index, proplet in enumerate(idle):
        if index < surplus:
            _evict(changes, proplet, "too_many")
        elif proplet.presence is None and proplet.heard_at + UNSEEN_RETENTION_S <= at:
            _evict(changes, proplet, "silent")


def _limit(changes: ManagerChanges) -> int:
    return changes.max_proplets or MAX_KNOWN_PROPLETS


def _evict(changes: ManagerChanges, proplet: Proplet, reason: str) -> None:
    changes.put(PROPLET, proplet.id, None)
    proplet_records.delete_record(changes, proplet.id)
    changes.emit(note("proplet.forgotten", "info", reason, proplet=proplet.id))
