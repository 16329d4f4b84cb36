"""The audit records of requests that wait for the model index (MODEL-047)."""

from roost.chassis.audit import ACCEPTED, REJECTED, AuditEntry, AuditOutcome
from roost.chassis.core import Decision, TimerFired
from roost.chassis.effects import SetTimer
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.audit import audit
from roost.coordinator.core.events import ModelAdoptionRequested
from roost.protocol.round.messages import Adopt
from roost.protocol.round.topics import MODEL_ADOPT

from tests.coordinator.world import World


def test_a_later_rejection_is_recorded_on_the_entry_of_the_request() -> None:
    """The entry names the timer as its key, and only the rejection changes its outcome."""
    world = World()
    world.connect()
    event = ModelAdoptionRequested(world.now, Adopt(name="global_model", version=7))
    received = ReceivedMessage(MODEL_ADOPT.format(), event.request.encode())
    deferral = Decision(effects=tuple(world.handle(event)))
    (timer,) = (effect for effect in deferral.effects if isinstance(effect, SetTimer))
    (entry,) = audit(event, received, deferral, world.states)
    assert isinstance(entry, AuditEntry)
    assert (entry.action, entry.outcome, entry.key) == ("adopt model", ACCEPTED, timer.key)

    fired = TimerFired(at=world.now, key=timer.key)
    assert audit(fired, None, deferral, world.states) == []
    rejection = Decision(effects=tuple(world.advance_time(10)))
    (outcome,) = audit(fired, None, rejection, world.states)
    assert isinstance(outcome, AuditOutcome)
    assert (outcome.key, outcome.outcome) == (timer.key, REJECTED)
    assert "index has not arrived" in outcome.detail
