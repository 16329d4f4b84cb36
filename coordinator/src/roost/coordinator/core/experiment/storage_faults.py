"""Tracking of the devices and services that cannot write, to repeat the rounds lost to them."""

from math import inf
from typing import Final

from roost.coordinator.core import kinds
from roost.coordinator.core.events import ServiceFaultReported, TelemetryReceived
from roost.coordinator.core.planning.device_readiness import UNWRITABLE_UNTIL
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.refusals import NO_SUM, TIMED_OUT, UNREACHABLE_QUORUM

_SERVICES: Final = {
    name: f"the {name}"  # The space keeps these names distinct from device ids.
    for name in ("manager", "coordinator", "model-server", "sum-server", "ios-bridge")
}
_REPORT_LIFETIME_S: Final = 12.0
"""How long a service counts as unwritable after a report, which it repeats every 5 s."""
_MISSING_UPDATES: Final = frozenset({TIMED_OUT.name, UNREACHABLE_QUORUM.name, NO_SUM.name})


def record_device_disk(changes: StateChanges, event: TelemetryReceived) -> None:
    """Record that a device's disk is full, or the time at which it had space again."""
    if event.power.disk_full:
        changes.put(UNWRITABLE_UNTIL, event.proplet_id, inf)
    elif changes.get(UNWRITABLE_UNTIL, event.proplet_id) == inf:
        changes.put(UNWRITABLE_UNTIL, event.proplet_id, event.at)


def record_service_fault(changes: StateChanges, event: ServiceFaultReported) -> None:
    """Record that a service cannot write, if rounds depend on it."""
    if name := _SERVICES.get(event.service):
        changes.put(UNWRITABLE_UNTIL, name, event.at + _REPORT_LIFETIME_S)


def find_causes(context: RoundContext) -> tuple[str, ...]:
    """Return the services and online devices whose storage faults may have failed a round."""
    round_, changes = context.round, context.changes
    if round_.outcome.reason not in _MISSING_UPDATES:
        return ()
    devices = (
        proplet_id
        for proplet_id, _ in context.participants_without_update()
        if (info := changes.get(kinds.PROPLET, proplet_id)) and not info.offline
    )
    return tuple(
        name
        for name in (*_SERVICES.values(), *devices)
        if (changes.get(UNWRITABLE_UNTIL, name) or -inf) > round_.started_at
    )
