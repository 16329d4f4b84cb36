"""The heartbeat period of idle proplets, which grows with the fleet (TASK-260)."""

from typing import Final

from roost.chassis.effects import Publish
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.states import IDLE_PERIOD, KNOWN_PROPLET, SINGLETON_ID
from roost.protocol.task.presence import FleetPace
from roost.protocol.task.topics import FLEET_PACE

HEARTBEATS_PER_S: Final = 200
MAX_IDLE_PERIOD_S: Final = 2560.0
_DEFAULT_PERIOD_S: Final = 10.0


def idle_period_of(period_s: float | None) -> float:
    """Return a heartbeat's period if it is a long one, otherwise 0."""
    is_long = period_s is not None and period_s >= 2 * _DEFAULT_PERIOD_S
    return min(period_s or 0.0, MAX_IDLE_PERIOD_S) if is_long else 0.0


def announce_idle_period(changes: ManagerChanges) -> None:
    """Publish the period if the fleet's size requires another one.

    Every proplet receives the message, so the period changes only by factors of two, and shrinks
    only once the shorter one has room to spare.
    """
    before = period_s = changes.get(IDLE_PERIOD, SINGLETON_ID) or _DEFAULT_PERIOD_S
    needed_s = changes.count(KNOWN_PROPLET) / HEARTBEATS_PER_S
    while period_s < min(needed_s, MAX_IDLE_PERIOD_S):
        period_s *= 2
    while period_s > max(3 * needed_s, _DEFAULT_PERIOD_S):
        period_s /= 2
    if period_s != before:
        is_paced = period_s > _DEFAULT_PERIOD_S
        changes.put(IDLE_PERIOD, SINGLETON_ID, period_s if is_paced else None)
        pace = FleetPace(idle_period_s=period_s if is_paced else 0.0)
        changes.emit(Publish(FLEET_PACE.template, pace.encode(), retain=True))
