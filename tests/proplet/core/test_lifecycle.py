"""How a board runs a guest; tests/agent has what it shares with other agents."""

import pytest
from roost.agent.events import DeadlinePassed, StartRequested, StopRequested, TaskScheduled
from roost.agent.lifecycle import TransitionResult
from roost.agent.task import Phase
from roost.chassis.effects import SetTimer
from roost.proplet.core.effects import Execute, StopGuest
from roost.protocol.task.proplet_requests import StopReason

from tests.agent.agents import AGENTS, AT, DEADLINE, SPEC, TASK

BOARD = AGENTS["board"]
ENDS = {
    "newer": (StartRequested, 3, 60.0, SPEC),
    "stopped": (StopRequested, 2, StopReason.CANCELLED),
    "recorded": (StopRequested, 2, StopReason.RECORDED),
    "deadline": (DeadlinePassed,),
}


def test_scheduled_task_executes_with_its_deadline_and_a_retry_timer() -> None:
    """TASK-039."""
    made = BOARD.step(BOARD.held(Phase.QUEUED), TaskScheduled, 5.0)
    look = SetTimer(f"retry/{TASK}", AT + 5)
    assert made == TransitionResult(
        BOARD.held(Phase.RUNNING), (Execute(TASK, 2, SPEC, DEADLINE), look)
    )


@pytest.mark.parametrize("end", ENDS)
def test_terminating_event_stops_an_active_guest_before_other_effects(end: str) -> None:
    """TASK-031, TASK-032, TASK-033."""
    works = (Phase.PREPARING, Phase.RUNNING)
    for phase in BOARD.phases:
        effects = BOARD.step(BOARD.held(phase), *ENDS[end]).effects
        killed = [each for each in effects if isinstance(each, StopGuest)]
        assert killed == ([StopGuest(TASK, 2)] if phase in works else [])
        assert killed == list(effects[: len(killed)])


def test_expired_start_request_does_not_stop_the_running_attempt() -> None:
    made = BOARD.step(BOARD.held(Phase.RUNNING), StartRequested, 3, 0.0, SPEC)
    assert not any(isinstance(each, StopGuest) for each in made.effects)
