"""Reports are answered, and states tell what they said."""

from datetime import datetime
from typing import Any

import pytest
from roost.wire.refusal import RejectedError

from tests.manager.world import World


def test_final_and_stale_reports_are_answered_with_a_stop(world: World) -> None:
    """A final report is answered with `recorded`, and a wrong attempt with `stale`.

    Neither a repeated report nor a stale report changes the task's state (TASK-011, TASK-020).
    """
    world.presence("p")
    world.launch("t", proplet="p")
    world.take()

    def stop(proplet: str, attempt: int, status: str) -> list[tuple[str, Any]]:
        world.report(proplet, "t", attempt, status)
        return [(topic, body["reason"]) for topic, body in world.bodies("/stop")]

    assert stop("p", 1, "running") == []
    assert stop("q", 1, "running") == [("proplets/q/tasks/t/stop", "stale")]
    assert stop("p", 2, "succeeded") == [("proplets/p/tasks/t/stop", "stale")]
    assert world.state("t")["state"] == "running"
    recorded = [("proplets/p/tasks/t/stop", "recorded")]
    assert stop("p", 1, "succeeded") == recorded
    assert stop("p", 1, "succeeded") == recorded
    assert stop("p", 1, "failed") == recorded
    assert stop("p", 1, "progress") == []
    assert stop("q", 1, "succeeded") == [("proplets/q/tasks/t/stop", "stale")]
    assert world.state("t")["state"] == "succeeded"


@pytest.mark.parametrize(("end", "reason"), [("cancel", "cancelled"), ("expire", "expired")])
def test_late_report_gets_the_stop_reason_and_final_report_gets_recorded(
    world: World, end: str, reason: str
) -> None:
    """A proplet that still runs an ended task is sent the reason to stop it (TASK-020)."""
    world.presence("p")
    world.launch("t", proplet="p", deadline_s=10)
    if end == "cancel":
        world.receive("tasks/t/cancel")
    world.wait(10)
    world.take()
    world.report("p", "t", 1, "running")
    world.report("p", "t", 1, "failed")
    assert [body["reason"] for _, body in world.bodies("/stop")] == [reason, "recorded"]


def test_report_for_an_unknown_task_gets_a_stale_stop(world: World) -> None:
    """An attempt that the manager does not know is stopped on its proplet (TASK-020, TASK-084)."""
    world.report("p", "t", 3, "succeeded")
    assert world.bodies("/stop") == [
        ("proplets/p/tasks/t/stop", {"v": 1, "attempt": 3, "reason": "stale"})
    ]


def test_task_state_shows_progress_usage_and_durations(world: World) -> None:
    """A report without progress or usage leaves the last values in place (TASK-021, TASK-022)."""
    world.presence("p")
    world.launch("t", proplet="p")
    world.report("p", "t", 1, "progress", progress={"step": 3}, usage={"wall_s": 1.5})
    world.wait(4)
    world.report("p", "t", 1, "progress")
    state = world.state("t")
    assert (state["state"], state["progress"], state["usage"]) == (
        "running", {"step": 3}, {"wall_s": 1.5},
    )  # fmt: skip
    assert state["durations"]["running_s"] == 4
    assert datetime.fromisoformat(state["since"]).timestamp() == world.at - 4


@pytest.mark.parametrize(
    ("topic", "body"),
    [
        ("proplets/p/tasks/t/report", b"{}"),
        ("proplets/p/presence", b"nonsense"),
        ("proplets/p/presence", {"proplet_id": "q", "status": "online", "boot_id": "b"}),
        ("proplets/p/telemetry", {"load": -1}),
    ],
)
def test_malformed_report_or_presence_is_rejected(world: World, topic: str, body: Any) -> None:
    """An invalid payload or a mismatched proplet id raises a rejection (TASK-026)."""
    with pytest.raises(RejectedError):
        world.receive(topic, body)


def test_cleared_presence_creates_no_proplet(world: World) -> None:
    """An empty presence for an unknown proplet stores no record (WIRE-009)."""
    world.receive("proplets/p/presence", b"")
    assert world.all("proplet") == {}
