"""One task's machine: every state against every event."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import product
from typing import Any

import pytest
from pydantic import TypeAdapter
from roost.chassis.wall_time import NO_STEPS
from roost.manager.core.task.effects import (
    STATE_RETENTION_S,
    advance_task,
    start_request,
    state_message,
)
from roost.manager.core.task.group import GroupExpanded, MemberEnded, TooFewPropletsMatched
from roost.manager.core.task.model import (
    TRANSITIONS,
    AttemptLost,
    AttemptReported,
    CancelRequested,
    DeadlinePassed,
    ImageDigestResolved,
    ImageMissing,
    LeaseRenewed,
    ListedInPresence,
    PropletAssigned,
    PropletRemoved,
    RetryRequested,
    ServiceVersionReplaced,
    StartResendDue,
    Task,
    TaskEvent,
    TransitionTrigger,
    compact_ended_task,
    new_task,
)
from roost.manager.core.task.transitions import (
    MAX_ATTEMPTS,
    MISSING_GRACE_S,
    apply_event,
    classify_event,
)
from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.report import FailureReason, Report, ReportStatus, Usage
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import Launch, TaskStatus

from tests.manager.world import IMAGE

LAUNCHED_AT = 1000.0
REQUEST = TaskRequest(task_id="t", image=IMAGE, proplet="p", deadline_s=100.0, env={"A": "b"})
UNPINNED_REQUEST = TaskRequest(task_id="t", image=IMAGE, deadline_s=100.0)
HELD_FAILURE: Any = {"is_failure_held": True, "proplet": "p", "attempt": 1, "reason": "trap"}


def report(status: str, attempt: int = 1, **more: Any) -> Report:
    """Return a report."""
    return Report(attempt=attempt, boot_id="b", status=ReportStatus(status), **more)


def at_state(status: TaskStatus, request: TaskRequest = REQUEST) -> Task:
    """Return a task that came to this state in the ordinary way."""
    task = new_task(request, None, LAUNCHED_AT)
    ways: dict[TaskStatus, list[TaskEvent]] = {
        TaskStatus.QUEUED: [],
        TaskStatus.DISPATCHED: [PropletAssigned(LAUNCHED_AT, "p", IMAGE)],
        TaskStatus.RUNNING: [
            PropletAssigned(LAUNCHED_AT, "p", IMAGE),
            AttemptReported(LAUNCHED_AT, "p", report("running")),
        ],
        TaskStatus.SUCCEEDED: [
            PropletAssigned(LAUNCHED_AT, "p", IMAGE),
            AttemptReported(LAUNCHED_AT, "p", report("succeeded")),
        ],
        TaskStatus.FAILED: [
            PropletAssigned(LAUNCHED_AT, "p", IMAGE),
            AttemptReported(LAUNCHED_AT, "p", report("failed")),
        ],
        TaskStatus.CANCELLED: [
            PropletAssigned(LAUNCHED_AT, "p", IMAGE),
            CancelRequested(LAUNCHED_AT, "why"),
        ],
        TaskStatus.EXPIRED: [
            PropletAssigned(LAUNCHED_AT, "p", IMAGE),
            DeadlinePassed(LAUNCHED_AT + 100),
        ],
    }
    for event in ways[status]:
        task = apply_event(task, event).task
    assert task.status is status
    return task


def events(at: float) -> Iterator[TaskEvent]:
    """Yield one of everything that can happen."""
    yield ImageDigestResolved(at, IMAGE, IMAGE)
    yield ImageMissing(at, FailureReason.IMAGE_REFUSED, "it is text")
    yield PropletAssigned(at, "p", IMAGE)
    yield StartResendDue(at)
    for status, proplet, attempt in product(ReportStatus, ("p", "q"), (1, 2)):
        yield AttemptReported(at, proplet, report(status.value, attempt))
    for proplet, held in product(("p", "q"), (None, 1, 2)):
        yield ListedInPresence(at, proplet, held)
    yield LeaseRenewed(at, at + 30)
    yield AttemptLost(at, "gone")
    yield CancelRequested(at, "why")
    yield PropletRemoved(at)
    yield ServiceVersionReplaced(at, REQUEST, None)
    yield DeadlinePassed(at)
    yield RetryRequested(at, 1)
    yield AttemptReported(at, "p", report("failed", reason=FailureReason.TRAP))
    yield GroupExpanded(at, 2)
    yield TooFewPropletsMatched(at, "nobody")
    for ended in (TaskStatus.SUCCEEDED, TaskStatus.EXPIRED):
        yield MemberEnded(at, "p", ended, None)


@pytest.mark.parametrize("status", list(TaskStatus))
def test_state_changes_only_as_the_transition_table_specifies(status: TaskStatus) -> None:
    """An event without a row in the table leaves the task untouched (TASK-010)."""
    table = {(row.source, row.trigger): row.target for row in TRANSITIONS}
    assert len(table) == len(TRANSITIONS)
    task = at_state(status)
    for event in events(LAUNCHED_AT + 1):
        result = apply_event(task, event)
        target = table.get((status, classify_event(task, event)))
        assert result.moved == (target is not None)
        assert result.task.status is (target or status)
        if target is None:
            assert result.task is task
            assert advance_task(task, event, NO_STEPS)[0] is task


def lost_often(status: TaskStatus) -> Task:
    """Return a task in this state that is on its last attempt, or was."""
    task = at_state(TaskStatus.QUEUED)
    for _ in range(MAX_ATTEMPTS - 1):
        task = apply_event(
            apply_event(task, PropletAssigned(LAUNCHED_AT, "p", IMAGE)).task,
            AttemptLost(LAUNCHED_AT, "x"),
        ).task
    if status is not TaskStatus.QUEUED:
        task = apply_event(task, PropletAssigned(LAUNCHED_AT, "p", IMAGE)).task
    if status is TaskStatus.RUNNING:
        task = apply_event(
            task, AttemptReported(LAUNCHED_AT, "p", report("running", task.attempt))
        ).task
    return task


def test_every_transition_is_reachable() -> None:
    """Some task and event trigger each row of the table, and no other transition (TASK-010)."""
    going = [status for status in TaskStatus if not status.final]
    tasks = [at_state(status) for status in going] + [lost_often(status) for status in going]
    tasks += [
        apply_event(task, AttemptReported(LAUNCHED_AT, "p", report("accepted", task.attempt))).task
        for task in tasks
        if task.status is TaskStatus.DISPATCHED
    ]
    group = apply_event(at_state(TaskStatus.QUEUED), GroupExpanded(LAUNCHED_AT, 2)).task
    tasks += [
        group,
        apply_event(group, MemberEnded(LAUNCHED_AT, "p", TaskStatus.SUCCEEDED, None)).task,
    ]
    retried = [at_state(status, REQUEST.model_copy(update={"retries": 1})) for status in going]
    launch = Launch(topic="t", sha256="0" * 64, key="t", retries=1)
    holding = [replace(at_state(status), launch=launch) for status in going]
    tasks += [*retried, *holding, replace(at_state(TaskStatus.QUEUED), **HELD_FAILURE)]
    steps = [
        (task.status, apply_event(task, event))
        for task in tasks
        for event in events(LAUNCHED_AT + 1)
    ]
    seen = {(status, result.trigger) for status, result in steps if result.moved}
    assert seen == {(row.source, row.trigger) for row in TRANSITIONS}


def test_final_states_have_no_transitions() -> None:
    """No row of the transition table leads out of a finished task (TASK-010)."""
    assert not any(row.source.final for row in TRANSITIONS)


def test_deadline_counts_from_receipt_of_the_launch() -> None:
    """A queued task already has its deadline and a timer for that time (TASK-002)."""
    task = at_state(TaskStatus.QUEUED)
    assert task.deadline_at == LAUNCHED_AT + 100
    assert task.wake_at == LAUNCHED_AT + 100


def test_durations_are_accumulated_per_state() -> None:
    """Time is split into queued, dispatched (including accepted) and running (TASK-022)."""
    task = new_task(REQUEST, None, LAUNCHED_AT)
    task = apply_event(task, PropletAssigned(LAUNCHED_AT + 1, "p", IMAGE)).task
    task = apply_event(task, AttemptReported(LAUNCHED_AT + 3, "p", report("accepted"))).task
    task = apply_event(task, AttemptReported(LAUNCHED_AT + 4, "p", report("running"))).task
    task = apply_event(task, AttemptReported(LAUNCHED_AT + 9, "p", report("succeeded"))).task
    assert (task.queued_s, task.dispatched_s, task.running_s) == (1, 3, 5)
    assert task.since == LAUNCHED_AT + 9


def test_backward_clock_jump_gives_no_negative_duration() -> None:
    """An event with an earlier timestamp than the launch adds zero seconds (TASK-022)."""
    task = apply_event(
        new_task(REQUEST, None, LAUNCHED_AT), PropletAssigned(LAUNCHED_AT - 50, "p", IMAGE)
    ).task
    assert task.queued_s == 0


def test_missing_from_presence_counts_only_after_acceptance() -> None:
    """An unlisted task gets one grace period, which a listing or a report ends (TASK-013)."""
    task = at_state(TaskStatus.DISPATCHED)
    assert (
        apply_event(task, ListedInPresence(LAUNCHED_AT, "p", None)).trigger
        is TransitionTrigger.STALE
    )
    task = apply_event(task, AttemptReported(LAUNCHED_AT, "p", report("accepted"))).task
    missing = apply_event(task, ListedInPresence(LAUNCHED_AT + 1, "p", None)).task
    assert missing.missing_at == LAUNCHED_AT + 1 + MISSING_GRACE_S
    again = apply_event(missing, ListedInPresence(LAUNCHED_AT + 3, "p", None)).task
    assert again.missing_at == missing.missing_at
    assert apply_event(again, ListedInPresence(LAUNCHED_AT + 4, "p", 1)).task.missing_at is None
    assert (
        apply_event(
            again, AttemptReported(LAUNCHED_AT + 4, "p", report("progress"))
        ).task.missing_at
        is None
    )
    assert (
        apply_event(task, ListedInPresence(LAUNCHED_AT, "q", None)).trigger
        is TransitionTrigger.STALE
    )


def test_lost_task_is_retried_until_the_attempt_limit() -> None:
    """Each assignment is a new attempt, and the last loss fails the task (TASK-011, TASK-016)."""
    task = at_state(TaskStatus.QUEUED)
    for attempt in range(1, MAX_ATTEMPTS + 1):
        task = apply_event(task, PropletAssigned(LAUNCHED_AT, "p", IMAGE)).task
        assert (task.attempt, task.accepted) == (attempt, False)
        result = apply_event(task, AttemptLost(LAUNCHED_AT, "gone"))
        task = result.task
    assert result.trigger is TransitionTrigger.GIVEN_UP
    assert (task.status, task.reason) == (TaskStatus.FAILED, "lost")
    assert task.message == f"gone; that was attempt {MAX_ATTEMPTS} of {MAX_ATTEMPTS}"


def test_new_attempt_resets_progress_usage_and_message() -> None:
    """A reassigned task shows nothing that its lost attempt reported (TASK-011)."""
    task = at_state(TaskStatus.RUNNING)
    task = apply_event(
        task, AttemptReported(LAUNCHED_AT, "p", report("progress", progress={"x": 1}))
    ).task
    task = apply_event(
        apply_event(task, AttemptLost(LAUNCHED_AT, "gone")).task,
        PropletAssigned(LAUNCHED_AT, "p", IMAGE),
    ).task
    assert (task.progress, task.usage, task.message, task.accepted) == (None, None, None, False)


def test_only_unpinned_tasks_have_a_lease() -> None:
    """A dispatched task gets a 30 s lease unless it names its proplet (TASK-014, TASK-015)."""
    assert at_state(TaskStatus.DISPATCHED).lease_at is None
    assert at_state(TaskStatus.DISPATCHED, UNPINNED_REQUEST).lease_at == LAUNCHED_AT + 30


def test_failure_keeps_reason_exit_code_stderr_message_and_usage() -> None:
    """The task stores every diagnostic detail of a failure report (TASK-021)."""
    task = at_state(TaskStatus.RUNNING)
    said = Report.decode(
        b'{"attempt":1,"boot_id":"b","status":"failed","reason":"exit_code","exit_code":3,'
        b'"stderr_tail":"boom","message":"m","usage":{"wall_s":1.0}}'
    )
    task = apply_event(task, AttemptReported(LAUNCHED_AT, "p", said)).task
    assert (task.reason, task.exit_code, task.stderr_tail, task.message) == (
        "exit_code", 3, "boom", "m",
    )  # fmt: skip
    assert task.usage is not None
    assert task.usage.wall_s == 1.0


def test_a_failure_without_a_reason_is_internal() -> None:
    assert at_state(TaskStatus.FAILED).reason == "internal"
    assert at_state(TaskStatus.SUCCEEDED).reason is None


@pytest.mark.parametrize(
    ("way", "why"),
    [
        ([], "not started within 100 s: no proplet could take it"),
        ([PropletAssigned(LAUNCHED_AT, "p", IMAGE), AttemptLost(LAUNCHED_AT, "gone")],
         "not started within 100 s: gone"),
        ([PropletAssigned(LAUNCHED_AT, "p", IMAGE)], "proplet 'p' did not accept it within 100 s"),
        ([PropletAssigned(LAUNCHED_AT, "p", IMAGE),
          AttemptReported(LAUNCHED_AT, "p", report("accepted"))],
         "not finished within 100 s on proplet 'p'"),
        ([PropletAssigned(LAUNCHED_AT, "p", IMAGE),
          AttemptReported(LAUNCHED_AT, "p", report("running"))],
         "not finished within 100 s on proplet 'p'"),
    ],
)  # fmt: skip
def test_expiry_message_names_the_stage_that_timed_out(way: list[TaskEvent], why: str) -> None:
    """The message distinguishes tasks that were not started, accepted or finished (TASK-017)."""
    task = new_task(REQUEST, None, LAUNCHED_AT)
    for event in (*way, DeadlinePassed(LAUNCHED_AT + 100)):
        task = apply_event(task, event).task
    assert (task.status, task.reason, task.message) == (TaskStatus.EXPIRED, "expired", why)


@pytest.mark.parametrize("status", list(TaskStatus))
def test_task_round_trips_through_json(status: TaskStatus) -> None:
    adapter = TypeAdapter(Task)
    task = apply_event(
        at_state(status), AttemptReported(LAUNCHED_AT, "p", report("progress", progress={"a": [1]}))
    ).task
    launch = Launch(topic="a/b", sha256="0" * 64, key="k")
    for variant in (task, compact_ended_task(task), new_task(REQUEST, launch, LAUNCHED_AT)):
        assert adapter.validate_json(adapter.dump_json(variant)) == variant


def test_compacted_task_request_keeps_only_id_and_image() -> None:
    """Regression: outputs, labels and limits used 3 KB for every finished task (TASK-021)."""
    task = apply_event(
        at_state(TaskStatus.DISPATCHED, UNPINNED_REQUEST),
        AttemptReported(LAUNCHED_AT, "p", report("failed")),
    ).task
    first, second = compact_ended_task(task).request, compact_ended_task(task).request
    assert first == TaskRequest(task_id=task.id, image=task.request.image)
    for name in ("env", "selector", "limits"):
        assert getattr(first, name) is getattr(second, name)


def test_wake_at_is_the_earliest_pending_timeout() -> None:
    """One timer serves all of a task's waits."""
    task = at_state(TaskStatus.DISPATCHED, UNPINNED_REQUEST)
    assert task.wake_at == task.lease_at == LAUNCHED_AT + 30
    task = apply_event(task, AttemptReported(LAUNCHED_AT, "p", report("accepted"))).task
    assert task.wake_at == LAUNCHED_AT + 30
    task = apply_event(task, ListedInPresence(LAUNCHED_AT, "p", None)).task
    assert task.wake_at == LAUNCHED_AT + MISSING_GRACE_S
    assert at_state(TaskStatus.FAILED).wake_at is None


@pytest.mark.parametrize("status", TaskStatus)
def test_only_final_state_messages_expire(status: TaskStatus) -> None:
    """A task may run for longer than the retention period."""
    kept = state_message(at_state(status), LAUNCHED_AT, NO_STEPS).expiry_s
    assert kept == (STATE_RETENTION_S if status.final else None)


def test_resent_start_carries_the_remaining_time() -> None:
    """Otherwise a device that receives it late would run past the deadline."""
    task = at_state(TaskStatus.DISPATCHED)
    assert StartTask.decode(start_request(task, LAUNCHED_AT + 40).payload).remaining_s == 60


@pytest.mark.parametrize(
    ("wall_s", "dispatched_s", "running_s"), [(0.5, 2, 1), (1.125, 1.875, 1.125), (9, 1.75, 1.25)]
)
def test_run_time_includes_the_delay_of_the_first_report(
    wall_s: float, dispatched_s: float, running_s: float
) -> None:
    """A guest may have started before its proplet reported it (TASK-034)."""
    task = at_state(TaskStatus.DISPATCHED)
    task = apply_event(task, AttemptReported(LAUNCHED_AT + 2, "p", report("running"))).task
    outcome = report("succeeded", usage=Usage(wall_s=wall_s))
    task = apply_event(task, AttemptReported(LAUNCHED_AT + 3, "p", outcome)).task
    assert (task.dispatched_s, task.running_s) == (dispatched_s, running_s)


@pytest.mark.parametrize("retries", ["request", "launch"])
def test_run_time_of_a_failed_attempt_includes_the_delay(retries: str) -> None:
    """A retried or held failure adds its run time to that of earlier attempts (TASK-034)."""
    task = replace(at_state(TaskStatus.DISPATCHED), running_s=5.0)
    if retries == "request":
        task = replace(task, request=task.request.model_copy(update={"retries": 1}))
    else:
        pinned = task.request.model_copy(update={"proplet": "p"})
        task = replace(task, request=pinned, launch=Launch.model_construct(retries=1))
    task = apply_event(task, AttemptReported(LAUNCHED_AT + 2, "p", report("running"))).task
    outcome = report("failed", reason=FailureReason.EXIT_CODE, usage=Usage(wall_s=0.125))
    task = apply_event(task, AttemptReported(LAUNCHED_AT + 2, "p", outcome)).task
    assert (task.status, task.dispatched_s, task.running_s) == (TaskStatus.QUEUED, 1.875, 5.125)
