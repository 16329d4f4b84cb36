"""Rows of tables."""

from __future__ import annotations

from datetime import UTC, datetime

from roost.cli.table_rows import (
    format_for_display,
    newest_tasks,
    task_duration_s,
    unhealthy_task_messages,
)
from roost.cli.tasks.follow import format_task
from roost.client.formatting.timestamps import format_local_time
from roost.client.state.device_rows import Row
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.services.health import ServiceFault
from roost.protocol.task.state import Durations, FailedAttempt, TaskState, TaskStatus


def row(task: str, state: str = "succeeded") -> Row:
    """A row as `task_rows` makes it."""
    return {"task": task, "state": state}


def test_running_and_user_launched_tasks_sort_as_newest() -> None:
    """Ties are ordered by the timestamp in the ID, then numerically."""
    names = ["t-1122-101500-aaaa", "e:0002:p-2", "t-1122-101400-ffff", "e:0010:p-10", "e:0010:p-9"]
    rows = [row("e:0001:p-1", "running"), *map(row, names)]
    assert [each["task"] for each in newest_tasks(rows, 5)] == [
        "e:0010:p-9",
        "e:0010:p-10",
        "t-1122-101400-ffff",
        "t-1122-101500-aaaa",
        "e:0001:p-1",
    ]


def test_tasks_are_sorted_by_last_state_change() -> None:
    """Regression: tasks with custom IDs were sorted alphabetically."""
    times = {"backup": "2026-01-06T02:00:00+00:00", "audit": "2026-01-07T02:00:00+00:00"}
    rows = [{**row(name), "since": since} for name, since in times.items()]
    assert [each["task"] for each in newest_tasks([*rows, row("old")], 5)] == [
        "old",
        "backup",
        "audit",
    ]


def test_group_task_row_names_an_unhealthy_device() -> None:
    """Per-device tasks are not listed, so the fault would otherwise be hidden (TASK-191)."""
    ill = ServiceFault.UNHEALTHY
    states = [
        TaskState(
            task_id=f"s:{name}", state=TaskStatus.RUNNING, proplet=name, group="s",
            fault=fault, message="unhealthy: no line for 60 s",
        )
        for name, fault in (("a", None), ("b", ill), ("c", ill))
    ]  # fmt: skip
    assert unhealthy_task_messages(states) == {"s": "b: unhealthy: no line for 60 s"}
    gone = "proplet 'a' is not online"
    states[0] = states[0].model_copy(update={"message": gone})
    assert unhealthy_task_messages(states, {"a"}) == {"s": gone}


def test_task_details_show_image_timings_and_failed_attempts() -> None:
    earlier = FailedAttempt(attempt=1, proplet="pi-1", reason=FailureReason.EXIT_CODE, message="3")
    state = TaskState(
        task_id="t", state=TaskStatus.SUCCEEDED, image="program:disk", proplet="pi-2", attempt=2,
        failures=(earlier,), durations=Durations(queued_s=4, dispatched_s=0.5, running_s=2),
        since="2026-01-06T02:00:00+00:00",
    )  # fmt: skip
    assert format_task(state, with_history=True).splitlines() == [
        "task t succeeded on pi-2, ran 2.00 s",
        "  image program:disk",
        f"  succeeded at {format_local_time(str(state.since))}",
        "  waited 4.00 s for a device, 0.50 s to start",
        "  energy about 10 J, estimated",
        "  attempt 1 failed on pi-1: 3",
    ]
    queued = state.model_copy(update={"usage": Usage(wall_s=0.5, queue_s=1.5)})
    assert "succeeded on pi-2, queued 1.50 s, ran 0.50 s" in format_task(queued)


def test_running_task_duration_counts_from_its_last_start() -> None:
    began = datetime(2026, 1, 6, 2, tzinfo=UTC)
    spent, now = Durations(running_s=9000), began.timestamp() + 60
    state = TaskState(
        task_id="t", state=TaskStatus.RUNNING, since=began.isoformat(), durations=spent
    )
    assert task_duration_s(state, now) == 60
    ended = state.model_copy(update={"state": TaskStatus.SUCCEEDED})
    assert task_duration_s(ended, now) == 9000


def test_duration_is_unknown_for_a_task_from_an_older_manager() -> None:
    """Regression: a service that had been up for days was shown with 0 seconds."""
    assert task_duration_s(TaskState(task_id="display", state=TaskStatus.RUNNING), 9.0) is None


def test_task_that_never_started_shows_no_run_time() -> None:
    state = TaskState(task_id="t", state=TaskStatus.EXPIRED, proplet="pi-1", reason="expired")
    assert format_task(state) == "task t expired on pi-1 (expired)"


def test_digests_are_shortened_for_display() -> None:
    assert format_for_display([{"image": f"blob:operator/{'ab' * 32}"}, {"image": None}]) == [
        {"image": "blob:operator/abababab…"},
        {"image": None},
    ]
