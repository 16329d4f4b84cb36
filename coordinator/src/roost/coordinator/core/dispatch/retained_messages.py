"""Detection of when all retained messages have arrived. Until then, no device counts as missing.

Retained messages arrive right after a connect, but behind the messages queued for this service. On
a slow disk they may be processed seconds later, so elapsed time alone is not a reliable signal.
"""

from dataclasses import replace
from typing import Final

from roost.chassis.core import TimerFired
from roost.chassis.effects import SetTimer
from roost.coordinator.core import kinds
from roost.coordinator.core.dispatch import round_dispatch
from roost.coordinator.core.external_state import BrokerConnectionState
from roost.coordinator.core.round.lifecycle import PRESENCE_WAIT_S
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import RoundStatus

TIMER: Final = "settle"
_RECHECK_S: Final = 1.0
PAGE_WAIT_S: Final = 30.0


def start_waiting_for_retained(changes: StateChanges, at: float) -> None:
    """Start waiting for the retained messages of a new connection."""
    changes.put(kinds.CONNECTION, "", BrokerConnectionState(at, at))
    changes.emit(SetTimer(TIMER, at + PRESENCE_WAIT_S, durable=False))


def on_fleet_page(changes: StateChanges, at: float, *, is_listing: bool) -> None:
    """Keep waiting while the manager lists a large fleet (TASK-275)."""
    connection = changes.get(kinds.CONNECTION, "")
    if connection is not None:
        until = at + PAGE_WAIT_S if is_listing else 0.0
        changes.put(kinds.CONNECTION, "", replace(connection, listing_until=until))


def check_retained_complete(changes: StateChanges, event: TimerFired) -> None:
    """Treat all retained MQTT messages as received once no new proplet has appeared for a while."""
    connection = changes.get(kinds.CONNECTION, "")
    if connection is None:
        return
    due = connection.last_new_proplet_at + PRESENCE_WAIT_S
    if (event.at if event.heard_at is None else event.heard_at) < max(
        due, connection.listing_until
    ):
        again_at = due if due > event.at else event.at + _RECHECK_S
        changes.emit(SetTimer(TIMER, again_at, durable=False))
        return
    changes.put(kinds.CONNECTION, "", replace(connection, settled=True))
    round_dispatch.dispatch_to_running_rounds(changes, event, only=RoundStatus.PREPARING)
