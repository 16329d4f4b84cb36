"""The advice of a round that timed out, which follows from its participants' verdicts."""

import pytest
from roost.coordinator.core.events import PropletPresenceReceived
from roost.protocol.round.refusals import TIMED_OUT
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import World

MORE_TIME_ADVICE = "Allow more time with --round-time (`timeout_s`)."
UNANSWERED = {"message_code": MessageCode.START_UNANSWERED}


def advice(world: World) -> str:
    assert world.outcome().reason == "timed_out"
    return (world.outcome().message or "").rpartition(". ")[2]


@pytest.mark.parametrize(
    ("task", "expected"),
    [
        ({"status": TaskStatus.RUNNING}, MORE_TIME_ADVICE),
        ({"status": TaskStatus.QUEUED}, MORE_TIME_ADVICE),
        ({"status": TaskStatus.FAILED, "reason": "time_limit"}, MORE_TIME_ADVICE),
        ({"status": TaskStatus.EXPIRED, "reason": "expired"}, MORE_TIME_ADVICE),
        ({"status": TaskStatus.DISPATCHED, **UNANSWERED}, TIMED_OUT.cure),
        ({"status": TaskStatus.EXPIRED, "reason": "expired", **UNANSWERED}, TIMED_OUT.cure),
        ({"status": TaskStatus.SUCCEEDED}, TIMED_OUT.cure),
        ({"status": TaskStatus.FAILED, "reason": "exit_code"}, TIMED_OUT.cure),
        (None, TIMED_OUT.cure),
    ],
)
def test_more_time_is_advised_only_for_a_participant_that_was_working(task, expected) -> None:
    """Only a task that was running, queued or out of time suggests `--round-time` (ROUND-033)."""
    world = World()
    world.open(who=("a",), k=1, timeout_s=10.0)
    world.advance_time(9.5)
    if task:
        world.task("a", **task)
    world.advance_time(0.5)
    assert advice(world) == expected


def test_task_that_hit_its_own_limit_earlier_does_not_need_a_longer_round() -> None:
    """The advice omits `--round-time` if the task ended well before the timeout (ROUND-033)."""
    world = World()
    world.open(who=("a", "b"), k=1, timeout_s=10.0)
    world.task("a", TaskStatus.FAILED, reason="time_limit")
    world.advance_time(10.0)
    assert advice(world) == TIMED_OUT.cure


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (TaskStatus.RUNNING, MORE_TIME_ADVICE[:-1] + ", or require fewer updates."),
        (TaskStatus.SUCCEEDED, "Fix the cause of the missing updates, or require fewer updates."),
    ],
)
def test_fewer_updates_are_advised_if_some_arrived(status, expected) -> None:
    """If one of two updates arrived, the advice also suggests a lower quorum (ROUND-033)."""
    world = World()
    world.open(who=("a", "b"), k=2, timeout_s=10.0)
    world.send_update("a")
    world.task("b", status)
    world.advance_time(10.0)
    assert advice(world) == expected


def test_fewer_updates_are_not_advised_below_the_minimum_of_the_strategy() -> None:
    """The advice omits a lower quorum if Multi-Krum needs every participant (ROUND-033)."""
    world = World()
    world.open(who=tuple("abcde"), k=5, timeout_s=10.0, strategy="multikrum")
    world.send_update("a")
    world.advance_time(10.0)
    assert advice(world) == TIMED_OUT.cure


@pytest.mark.parametrize("has_last_will", [True, False])
def test_crashed_device_is_not_reported_as_running(has_last_will: bool) -> None:
    """The verdict shows that the device is offline, with or without a last will (ROUND-032)."""
    world = World()
    world.open(who=("a",), k=1, timeout_s=10.0)
    if has_last_will:
        world.handle(PropletPresenceReceived(world.now, "a", offline=True))
    world.task("a", TaskStatus.RUNNING, detail="gone", message_code=MessageCode.PROPLET_OFFLINE)
    world.advance_time(10.0)
    assert world.outcome().verdicts == {"a": "missing: it is offline, so its task did not finish"}
    assert advice(world) == MORE_TIME_ADVICE
