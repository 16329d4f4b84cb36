"""Rows of tables."""

from __future__ import annotations

from datetime import UTC, datetime

from roost.cli.table_rows import (
    count_healthy_devices,
    format_for_display,
    newest_tasks,
    task_duration_s,
    unhealthy_task_messages,
)
from roost.cli.tasks.follow import format_task
from roost.client.formatting.timestamps import format_local_time
from roost.client.state.device_rows import Row
from roost.protocol.task.health import Health, ServiceStatus
from roost.protocol.task.report import FailureReason
from roost.protocol.task.state import Durations, FailedAttempt, TaskState, TaskStatus


def row(task: str, state: str = "succeeded") -> Row:
    """A row as `task_rows` makes it."""
    return {"task": task, "state": state}


def test_running_tasks_and_ones_own_are_the_newest() -> None:
    """Then the time in an id, then its numbers as numbers."""
    names = ["t-1122-101500-aaaa", "e:0002:p-2", "t-1122-101400-ffff", "e:0010:p-10", "e:0010:p-9"]
    rows = [row("e:0001:p-1", "running"), *map(row, names)]
    assert [each["task"] for each in newest_tasks(rows, 5)] == [
        "e:0010:p-9",
        "e:0010:p-10",
        "t-1122-101400-ffff",
        "t-1122-101500-aaaa",
        "e:0001:p-1",
    ]


def test_tasks_are_listed_by_when_their_state_began() -> None:
    """Regression: tasks with ids of people's own choice stood in the order of the alphabet."""
    times = {"backup": "2026-01-06T02:00:00+00:00", "audit": "2026-01-07T02:00:00+00:00"}
    rows = [{**row(name), "since": since} for name, since in times.items()]
    assert [each["task"] for each in newest_tasks([*rows, row("old")], 5)] == [
        "old",
        "backup",
        "audit",
    ]


def test_a_task_for_several_devices_says_where_it_is_unhealthy() -> None:
    """Its parts are not listed, so they would hide it (TASK-191)."""
    ill = ServiceStatus(restarts=1, health=Health.UNHEALTHY)
    states = [
        TaskState(
            task_id=f"s:{name}", state=TaskStatus.RUNNING, proplet=name, group="s",
            service=service, message="unhealthy: no line for 60 s",
        )
        for name, service in (("a", ServiceStatus()), ("b", ill), ("c", ill))
    ]  # fmt: skip
    assert unhealthy_task_messages(states) == {"s": "b: unhealthy: no line for 60 s"}
    assert count_healthy_devices(states) == {"s": 1}
    gone = "proplet 'a' is not online"
    states[0] = states[0].model_copy(update={"message": gone})
    assert (unhealthy_task_messages(states, {"a"}), count_healthy_devices(states, {"a"})) == (
        {"s": gone},
        {"s": 0},
    )


def test_a_task_tells_what_it_ran_and_what_failed_before() -> None:
    """Regression: its id and its end were all there was, and nobody remembers an id."""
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


def test_a_running_task_counts_from_its_last_start() -> None:
    """Regression: after a restart it had run for longer than since the time beside that."""
    began = datetime(2026, 1, 6, 2, tzinfo=UTC)
    spent, now = Durations(running_s=9000), began.timestamp() + 60
    state = TaskState(
        task_id="t", state=TaskStatus.RUNNING, since=began.isoformat(), durations=spent
    )
    assert task_duration_s(state, now) == 60
    ended = state.model_copy(update={"state": TaskStatus.SUCCEEDED})
    assert task_duration_s(ended, now) == 9000


def test_nobody_knows_how_long_a_task_of_an_earlier_manager_has_run() -> None:
    """Regression: a service that had been up for days was shown with 0 seconds."""
    assert task_duration_s(TaskState(task_id="display", state=TaskStatus.RUNNING), 9.0) is None


def test_a_task_that_never_began_did_not_run() -> None:
    """Regression: "ran 0.00 s" sounded as if its program had been started."""
    state = TaskState(task_id="t", state=TaskStatus.EXPIRED, proplet="pi-1", reason="expired")
    assert format_task(state) == "task t expired on pi-1 (expired)"


def test_people_see_short_digests() -> None:
    """A whole one would fill the line; programs get it."""
    assert format_for_display([{"image": f"blob:operator/{'ab' * 32}"}, {"image": None}]) == [
        {"image": "blob:operator/abababab…"},
        {"image": None},
    ]
