"""Deferral of rollback and adoption requests that arrive before the model index (MODEL-047).

After a connect, the broker may deliver a request before the retained index. The request then waits
in the key of a durable timer, so that it survives a restart.
"""

from typing import Final

from roost.chassis.core import TimerFired
from roost.chassis.effects import SetTimer, note
from roost.coordinator.core import kinds
from roost.coordinator.core.events import ModelAdoptionRequested, RollbackRequested
from roost.coordinator.core.model import ownership, rollbacks
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import Adopt, Rollback

TIMER: Final = "early"
DEFERRED: Final = "request.deferred"
_RECHECK_S: Final = 0.25
_RECHECK_OFFLINE_S: Final = 5.0


def timer_key(event: RollbackRequested | ModelAdoptionRequested) -> str:
    """Return the key of the timer in which a request waits."""
    action = "adopt"
    if isinstance(event, RollbackRequested):
        action = "rollback" if event.analyst is None else f"rollback:{event.analyst}"
    return f"{TIMER}/{action}/{event.request.encode().decode()}"


def on_requested(changes: StateChanges, event: RollbackRequested | ModelAdoptionRequested) -> None:
    """Handle a request, or defer it while the index may still be in transit."""
    connection = changes.get(kinds.CONNECTION, "")
    if (
        changes.get(kinds.MODEL_INDEX, "") is None
        and connection is not None
        and not connection.settled
    ):
        changes.emit(SetTimer(timer_key(event), event.at + _RECHECK_S), note(DEFERRED, "debug"))
    elif isinstance(event, RollbackRequested):
        rollbacks.on_rollback_requested(changes, event)
    else:
        ownership.adopt(changes, event)


def on_timer_fired(changes: StateChanges, event: TimerFired) -> None:
    """Try a deferred request again."""
    _, attributed, payload = event.key.split("/", 2)
    action, _, analyst = attributed.partition(":")
    if changes.get(kinds.CONNECTION, "") is None:
        changes.emit(SetTimer(event.key, event.at + _RECHECK_OFFLINE_S))
    elif action == "rollback":
        request = Rollback.decode(payload.encode())
        on_requested(changes, RollbackRequested(event.at, request, analyst or None))
    else:
        on_requested(changes, ModelAdoptionRequested(event.at, Adopt.decode(payload.encode())))
