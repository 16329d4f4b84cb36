"""Failures that may pass are tried again: later, and elsewhere where that is possible."""

import pytest
from roost.manager.core.task.model import AttemptLost, AttemptReported, PropletAssigned, new_task
from roost.manager.core.task.transitions import MAX_ATTEMPTS, apply_event
from roost.protocol.task.report import Report, ReportStatus
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import TaskStatus

from tests.manager.world import IMAGE, World, make_world, starts, stops


@pytest.fixture
def world() -> World:
    """Return a manager with two proplets."""
    made = make_world()
    made.presence("a")
    made.presence("b")
    return made


def fail(world: World, proplet: str, attempt: int, reason: str = "exit_code") -> None:
    """Let an attempt of the task fail."""
    said = {"reason": reason, "message": "disk busy"}
    world.report(proplet, "t", attempt, "failed", **said)


def test_failed_task_is_retried_on_another_proplet_after_backoff(world: World) -> None:
    """Retries alternate between proplets with a doubling delay and are recorded (TASK-160)."""
    world.launch("t", retries=2)
    assert starts(world) == [("a", 1)]
    fail(world, "a", 1)
    assert stops(world) == [("a", 1, "recorded")]
    state = world.state("t")
    assert state["state"] == "queued"
    assert state["message"] == "failed on a (exit_code); retrying in 2 s (retries left: 2)"
    world.presence("a", labels={"news": "yes"})
    assert starts(world) == []
    world.wait(2)
    assert starts(world) == [("b", 2)]
    fail(world, "b", 2)
    world.wait(4)
    assert starts(world) == [("a", 3)]
    world.report("a", "t", 3, "succeeded")
    state = world.state("t")
    assert (state["state"], state["attempt"]) == ("succeeded", 3)
    assert [each["proplet"] for each in state["failures"]] == ["a", "b"]
    assert state["failures"][0]["message"] == "disk busy"


def test_exhausted_retries_fail_with_the_last_reason(world: World) -> None:
    """If attempts fail for different reasons, the task reports the final reason (TASK-160)."""
    world.launch("t", retries=1, proplet="b")
    fail(world, "b", 1, "time_limit")
    world.wait(2)
    fail(world, "b", 2)
    assert world.state("t")["state"] == "failed"
    assert world.state("t")["reason"] == "exit_code"


@pytest.mark.parametrize(
    ("reason", "pinned", "again"),
    [
        ("trap", False, False),
        ("image_refused", False, False),
        ("mount_unknown", False, True),
        ("mount_unknown", True, False),
        ("internal", True, True),
    ],
)
def test_only_transient_failures_are_retried(
    world: World, reason: str, *, pinned: bool, again: bool
) -> None:
    """A trap recurs on every device, but a missing mount may exist on another (TASK-160)."""
    world.launch("t", retries=5, **({"proplet": "a"} if pinned else {}))
    fail(world, "a", 1, reason)
    assert world.state("t")["state"] == ("queued" if again else "failed")


def test_failure_just_before_the_deadline_is_not_retried(world: World) -> None:
    """The failure reason is more useful than `expired` (TASK-160)."""
    world.launch("t", retries=5, deadline_s=10)
    world.wait(9)
    fail(world, "a", 1)
    assert world.state("t")["reason"] == "exit_code"


def test_cancel_during_backoff_prevents_the_retry(world: World) -> None:
    """A task cancelled between two attempts is never started again (TASK-018)."""
    world.launch("t", retries=5)
    fail(world, "a", 1)
    world.receive("tasks/t/cancel")
    world.take()
    world.wait(100)
    assert world.state("t")["state"] == "cancelled"
    assert starts(world) == []


def test_failures_do_not_count_toward_the_lost_attempt_limit() -> None:
    """After seven failed attempts, a task may still be lost five times (TASK-016, TASK-160)."""
    request = TaskRequest(task_id="t", image=IMAGE, retries=7, deadline_s=10_000)
    task = new_task(request, None, 0.0)
    failed = {"boot_id": "b", "status": ReportStatus.FAILED}
    for attempt in range(1, 8):
        task = apply_event(task, PropletAssigned(0.0, "a", IMAGE)).task
        task = apply_event(task, AttemptReported(0.0, "a", Report(attempt=attempt, **failed))).task
    for _ in range(MAX_ATTEMPTS):
        assert task.status is TaskStatus.QUEUED
        task = apply_event(
            apply_event(task, PropletAssigned(0.0, "a", IMAGE)).task, AttemptLost(0.0, "gone")
        ).task
    assert task.message == "gone; that was attempt 5 of 5"
