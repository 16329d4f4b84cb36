"""Refusals and notes for the devices whose release the server does not support (TASK-102)."""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from roost.client.errors import RoostError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.service_faults import Notify
from roost.protocol.task.compatibility import Incompatibility, find_incompatibility
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.wire.name_lists import abbreviate_names

_MAX_DESCRIBED: Final = 3


def check_compatibility(
    wire: BrokerConnection,
    presences: Iterable[Presence],
    named: Collection[str],
    tell: Notify | None,
) -> None:
    """Report the online devices that a request leaves out as incompatible.

    Args:
        wire: The broker connection.
        presences: The devices that the request could use.
        named: The devices that the request needs by name. If there are any, nobody else matters.
        tell: Receives the note, or None to log it.

    Raises:
        RoostError: If the server does not support a named device.
    """
    found = {}
    for presence in presences:
        name, is_online = presence.proplet_id, presence.status is PresenceStatus.ONLINE
        is_wanted = name in named if named else is_online
        if is_wanted and (incompatibility := find_incompatibility(presence, wire.releases)):
            found[name] = incompatibility
    if found and named:
        raise RoostError(f"{_describe(found)}. To continue without updating, change --on")
    if found:
        NoticeReporter.of(tell).report_devices(f"left out: {_describe(found)}", found)


def _describe(found: Mapping[str, Incompatibility]) -> str:
    """Give the cause and the fix for each of the first few devices, and name the others."""
    names = sorted(found)
    parts = [found[name].describe(name) for name in names[:_MAX_DESCRIBED]]
    if others := names[_MAX_DESCRIBED:]:
        parts.append(f"likewise {abbreviate_names(others)}. `roost device update` updates them all")
    return "; ".join(parts)
