"""What was stopped stays stopped after a restart: the simulation found guests that ran again."""

import pytest
from roost.agent.events import GuestEnded, StopRequested
from roost.chassis.core import Decision, Started
from roost.proplet.core.effects import Execute, StopGuest
from roost.proplet.core.handle import PropletCore
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.request import TaskOutput
from roost.protocol.task.secure_sum.sums import PrivateSum

from .test_core import CARD, DONE, PLAIN, World, start, world


def restarted(before: World) -> Decision:
    """Return what the next process decides first, with the same states."""
    after = World(PropletCore(CARD, 2), before.kinds)
    return after.do(Started(9.0))


def stops(decision: Decision) -> list[tuple[str, int]]:
    """Return which attempts shall not run."""
    return [(e.task_id, e.attempt) for e in decision.effects if isinstance(e, StopGuest)]


def test_a_stopped_guest_does_not_run_again_after_a_restart() -> None:
    """The journal may still hold the run after the stop has completed (TASK-032)."""
    one = world()
    made = one.do(start("t"))
    assert any(isinstance(effect, Execute) for effect in made.effects)
    assert stops(one.do(StopRequested(2.0, "t", 1, StopReason.CANCELLED))) == [("t", 1)]
    assert stops(restarted(one)) == [("t", 1)]


def test_replaced_attempt_is_stopped_again_after_a_restart() -> None:
    """Both attempts share a lane, so the old one would block the new one (TASK-032)."""
    one = world()
    one.do(start("t"))
    assert stops(one.do(start("t", attempt=2))) == [("t", 1)]
    assert stops(restarted(one)) == [("t", 1)]


def test_restart_does_not_stop_a_running_task() -> None:
    """TASK-030."""
    one = world()
    one.do(start("t"))
    assert stops(restarted(one)) == []


@pytest.mark.parametrize(("linger_s", "stopped"), [(5.0, [("t", 1)]), (None, [])])
def test_cancellation_interrupts_a_lingering_task(linger_s, stopped) -> None:
    """SUM-112: its follow-up runs take place while its output is being sent."""
    output = TaskOutput(file="f", topic="to", sum=PrivateSum(id="s"))
    one = world()
    one.do(start("t", spec=PLAIN.model_copy(update={"outputs": (output,), "linger_s": linger_s})))
    assert stops(one.do(GuestEnded(1.5, "t", 1, DONE))) == []
    assert stops(one.do(start("t"))) == []
    assert stops(one.do(StopRequested(2.0, "t", 1, StopReason.CANCELLED))) == stopped
