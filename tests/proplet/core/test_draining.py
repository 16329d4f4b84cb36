"""A proplet that is to be taken down finishes what it has and takes nothing new."""

import json
from typing import Any

import pytest
from roost.agent.events import GuestEnded, StopRequested
from roost.agent.task import Phase
from roost.chassis.core import Connected, Decision, Disconnected, Started, TimerFired
from roost.chassis.effects import Note, Publish
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters.message_decoding import decode, subscriptions
from roost.proplet.core.effects import Execute
from roost.proplet.core.events import DrainRequested, SharedStreamsChanged, UnreadOutputsChanged
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Presence
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.request import Restart
from roost.wire.refusal import RejectedError

from .test_core import PLAIN, World, start, world

DONE = AttemptOutcome(None, exit_code=0)
DRAIN = DrainRequested(1.0, drain=True)


def card(decision: Decision) -> Any:
    """Return the presence that was published last."""
    (payload,) = [
        effect.payload
        for effect in decision.effects
        if isinstance(effect, Publish) and effect.topic == "proplets/p1/presence"
    ]
    return json.loads(payload)


def noted(decision: Decision) -> list[tuple[str, str | None]]:
    """Return events and reasons of what was logged."""
    return [(note.event, note.reason) for note in decision.effects if isinstance(note, Note)]


def ran(decision: Decision) -> list[str]:
    """Return the tasks that were begun."""
    return [effect.task_id for effect in decision.effects if isinstance(effect, Execute)]


def test_presence_reports_draining_until_the_drain_is_cancelled() -> None:
    """TASK-090, TASK-092."""
    here = world()
    told = here.do(DRAIN)
    assert card(told)["draining"] is True
    assert ("proplet.drained", None) in noted(told)
    assert here.do(DRAIN).effects == ()
    told = here.do(DrainRequested(2.0, drain=False))
    assert card(told)["draining"] is False
    assert noted(told) == [("drain.ended", None)]


def test_running_and_queued_tasks_finish_before_the_drain_completes() -> None:
    """TASK-091, TASK-092."""
    here = world(slots=1)
    here.do(start("runs"))
    here.do(start("waits"))
    told = here.do(DRAIN)
    assert [task["task_id"] for task in card(told)["running"]] == ["runs", "waits"]
    assert ("proplet.drained", None) not in noted(told)
    assert ran(here.do(GuestEnded(2.0, "runs", 1, DONE))) == ["waits"]
    here.do(GuestEnded(3.0, "waits", 1, DONE))
    here.do(StopRequested(4.0, "runs", 1, StopReason.RECORDED))
    told = here.do(StopRequested(4.0, "waits", 1, StopReason.RECORDED))
    assert card(told)["running"] == []
    assert ("proplet.drained", None) in noted(told)


def test_services_do_not_delay_a_drain() -> None:
    """Services never finish, and they restart with the device (TASK-092)."""
    here = world()
    here.do(start("display", spec=PLAIN.model_copy(update={"restart": Restart.ALWAYS})))
    here.do(start("backup"))
    told = Presence.model_validate(card(here.do(DRAIN)), strict=False)
    assert (told.drain, told.unfinished) == ("draining", ("backup",))
    here.do(GuestEnded(2.0, "backup", 1, DONE))
    ended = here.do(StopRequested(3.0, "backup", 1, StopReason.RECORDED))
    assert card(ended)["running"] == [{"task_id": "display", "attempt": 1, "service": True}]
    assert ("proplet.drained", None) in noted(ended)


def test_presence_marks_tasks_that_share_a_stream() -> None:
    """STREAM-010."""
    here = world()
    here.do(start("ask:p1"))
    here.do(SharedStreamsChanged(2.0, ("ask:p1",)))
    told = here.do(TimerFired(3.0, "presence"))
    assert card(told)["running"] == [{"task_id": "ask:p1", "attempt": 1, "shares": True}]


def test_draining_proplet_ignores_new_tasks_and_attempts() -> None:
    """TASK-091."""
    here = world(slots=2)
    here.do(start("old"))
    here.do(DRAIN)
    for new in (start("new"), start("old", attempt=2)):
        told = here.do(new)
        assert noted(told) == [("start.ignored", "draining")]
        assert not any(isinstance(effect, Publish) for effect in told.effects)
    assert here.phases() == {"old": Phase.RUNNING}
    again = here.do(start("old"))
    assert any(isinstance(effect, Publish) for effect in again.effects)
    here.do(DrainRequested(5.0, drain=False))
    assert ran(here.do(start("new"))) == ["new"]


def test_drain_state_survives_restart() -> None:
    """TASK-090."""
    here = world(connected=False)
    here.do(DRAIN)
    again = World(here.core, {k: v for k, v in here.kinds.items() if k not in here.core.volatile})
    again.do(Started(9.0))
    assert card(again.do(Connected(9.0, 1)))["draining"] is True


def test_reconnect_publishes_presence_before_reports() -> None:
    """A report counts as a heartbeat but does not carry the drain state (TASK-093)."""
    here = world()
    here.do(start("old"))
    here.do(DRAIN)
    here.do(GuestEnded(2.0, "old", 1, DONE))
    here.do(Disconnected(3.0))
    told = here.do(Connected(4.0, 2))
    topics = [effect.topic for effect in told.effects if isinstance(effect, Publish)]
    assert topics == ["proplets/p1/presence", "proplets/p1/tasks/old/report"]


def test_drain_request_is_decoded_unless_malformed_or_retained() -> None:
    """TASK-090, WIRE-007."""
    assert "proplets/p1/drain" in subscriptions("p1")
    order = ReceivedMessage("proplets/p1/drain", b'{"drain": false}')
    assert decode(order, 3.0) == DrainRequested(3.0, drain=False)
    with pytest.raises(RejectedError, match="drain"):
        decode(ReceivedMessage("proplets/p1/drain", b"{}"), 3.0)
    with pytest.raises(RejectedError, match="retained"):
        decode(ReceivedMessage("proplets/p1/drain", b'{"drain": true}', retain=True), 3.0)


def test_an_unread_output_delays_the_end_of_a_drain() -> None:
    """The receiver can only read it while the device is online (TASK-245)."""
    here = world()
    here.do(UnreadOutputsChanged(0.5, ("t1",)))
    draining = here.do(DRAIN)
    assert Presence.model_validate_json(json.dumps(card(draining))).unfinished == ("t1",)
    assert ("proplet.drained", None) not in noted(draining)
    assert ("proplet.drained", None) in noted(here.do(UnreadOutputsChanged(2.0, ())))
