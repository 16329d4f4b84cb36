"""Scheduled tasks: setting, pausing and removing schedules, and launching their runs.

A run is launched and the schedule is advanced in a single atomic decision, so the run is launched
exactly once even if the manager is killed.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from roost.chassis.effects import ClearTimer, Publish, SetTimer, note
from roost.manager.core.authorization import check_may_run
from roost.manager.core.bindings.model import ScheduleRule
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.dispatcher import add_task
from roost.manager.core.dispatch.images import resolve_digests
from roost.manager.core.dispatch.secure_sums import check_total_topic
from roost.manager.core.events import RequestReceived
from roost.manager.core.handlers.ignored_fields import decode_request
from roost.manager.core.placement.proplet import is_offline
from roost.manager.core.schedule_planning import (
    ClockReading,
    FailedRuns,
    LastScheduledRun,
    Schedule,
    due_run_time,
    plan_next_run,
    read_schedule,
)
from roost.manager.core.states import CLOCK, KNOWN_PROPLET, SCHEDULE, SINGLETON_ID, TASK
from roost.manager.core.task.model import CancelRequested, Task
from roost.protocol.task import cron
from roost.protocol.task.failure_remedies import describe_failure
from roost.protocol.task.refusals import SCHEDULE_INVALID, UNKNOWN_SCHEDULE
from roost.protocol.task.schedule import PauseSchedule, SetSchedule
from roost.protocol.task.state import Launch, TaskStatus
from roost.protocol.task.topics import (
    SCHEDULE_PAUSE,
    SCHEDULE_REMOVE,
    SCHEDULE_RUN,
    SCHEDULE_SET,
    SCHEDULE_STATE,
)
from roost.wire.ids import derive_id
from roost.wire.refusal import RejectedError
from roost.wire.requester import name_of, require_owner

TIMER: Final = "schedules"
MAX_SCHEDULES: Final = 1000
CHECK_INTERVAL_S: Final = 60.0
"""The longest interval between clock readings, and so the delay in noticing a jump."""
JUMP_S: Final = 1.0
MOMENT_S: Final = 1.0
_SOON_S: Final = 0.05


def is_schedule_request(topic: str) -> bool:
    """Return whether a topic carries requests to set, pause or remove a schedule."""
    return any(pattern.match(topic) is not None for pattern in _ORDERS)


def on_request(changes: ManagerChanges, order: RequestReceived) -> None:
    """Execute a request to set, pause or remove a schedule.

    Raises:
        RejectedError: If it is invalid (malformed, launch_task, schedule_invalid or
            unknown_schedule), or the requester may not make it (forbidden).
    """
    for topic, handler in _ORDERS.items():
        if ids := topic.match(order.topic):
            handler(changes, order, ids["schedule_id"])


def _set(changes: ManagerChanges, order: RequestReceived, schedule_id: str) -> None:
    decode_request(changes, SetSchedule, order.payload)
    schedule = replace(read_schedule(schedule_id, order.payload), requester=order.requester)
    if changes.get(SCHEDULE, schedule_id) is not None:
        require_own(changes, order, schedule_id)
    check_may_run(order.requester, (schedule.request,))
    check_total_topic(changes, schedule_id, schedule.request)
    _store(changes, schedule, order.at)


def _store(changes: ManagerChanges, schedule: Schedule, at: float) -> None:
    id_ = schedule.id
    before = changes.get(SCHEDULE, id_)
    if before is not None and before.sha256 == schedule.sha256:
        same = replace(before, file=schedule.file, requester=schedule.requester)
        changes.put(SCHEDULE, id_, same)
        changes.emit(_state(same))
        return
    if before is None and changes.count(SCHEDULE) >= MAX_SCHEDULES:
        text = f"the limit of {MAX_SCHEDULES} schedules is reached; remove one to set '{id_}'"
        raise RejectedError(SCHEDULE_INVALID, text)
    if before is not None:
        schedule = replace(schedule, paused=before.paused, paused_at=before.paused_at)
        schedule = replace(schedule, last=before.last, skipped=before.skipped)
        schedule = replace(schedule, failed_runs=before.failed_runs)
    changes.put(SCHEDULE, id_, schedule)
    changes.emit(note("schedule.set", schedule_id=id_, cron=schedule.cron, zone=schedule.zone))
    _publish(changes, schedule, at)


def sync_with_bindings(changes: ManagerChanges, rules: Iterable[ScheduleRule], at: float) -> None:
    """Create, update and remove file-defined schedules to match the binding files."""
    wanted = {rule.name: rule for rule in rules}
    for schedule in list(changes.all(SCHEDULE).values()):
        if schedule.file is not None and schedule.id not in wanted:
            _forget(changes, schedule.id)
    for rule in wanted.values():
        try:
            _store(changes, rule.schedule, at)
        except RejectedError as error:  # the schedule limit is reached
            changes.emit(note("schedule.refused", "error", error.refusal.name, why=str(error)))


def _pause(changes: ManagerChanges, order: RequestReceived, schedule_id: str) -> None:
    schedule = require_own(changes, order, schedule_id)
    request = decode_request(changes, PauseSchedule, order.payload or b"{}")
    if request.pause != schedule.paused:
        since = changes.clock_steps.wall_time(order.at) if request.pause else None
        schedule = replace(schedule, paused=request.pause, paused_at=since, planned=None)
        changes.put(SCHEDULE, schedule_id, schedule)
        event = "schedule.paused" if request.pause else "schedule.resumed"
        changes.emit(note(event, schedule_id=schedule_id))
    _publish(changes, schedule, order.at)


def _remove(changes: ManagerChanges, order: RequestReceived, schedule_id: str) -> None:
    require_own(changes, order, schedule_id)
    _forget(changes, schedule_id)


def _forget(changes: ManagerChanges, schedule_id: str) -> None:
    changes.put(SCHEDULE, schedule_id, None)
    topic = SCHEDULE_STATE.format(schedule_id=schedule_id)
    changes.emit(Publish(topic, retain=True), note("schedule.removed", schedule_id=schedule_id))


def require_own(changes: ManagerChanges, order: RequestReceived, schedule_id: str) -> Schedule:
    """Return a schedule that the sender of a request may manage.

    Raises:
        RejectedError: If it does not exist (unknown_schedule), or an analyst does not own it
            (forbidden).
    """
    schedule = changes.get(SCHEDULE, schedule_id)
    if schedule is None:
        raise RejectedError(UNKNOWN_SCHEDULE, f"no schedule '{schedule_id}'")
    owner = name_of(schedule.requester)
    require_owner(order.requester, owner, f"change or run schedule '{schedule_id}'")
    return schedule


_ORDERS: Final = {SCHEDULE_SET: _set, SCHEDULE_PAUSE: _pause, SCHEDULE_REMOVE: _remove}


def _state(schedule: Schedule) -> Publish:
    topic = SCHEDULE_STATE.format(schedule_id=schedule.id)
    return Publish(topic, schedule.state().encode(), retain=True)


def _publish(changes: ManagerChanges, schedule: Schedule, at: float) -> None:
    """Publish a schedule's state, or first have its next run planned."""
    if schedule.paused or schedule.planned is not None:
        changes.emit(_state(schedule))
    else:
        check_soon(changes, at)


def check_soon(changes: ManagerChanges, at: float) -> None:
    """Have the schedules, if any, checked after the current event."""
    if changes.all(SCHEDULE):
        changes.emit(SetTimer(TIMER, at, durable=False))


def run_due(changes: ManagerChanges, at: float) -> None:
    """Launch due runs, plan the next ones, and set a timer for the next check."""
    now = ClockReading(at, changes.clock_steps.wall_time(at))
    before = changes.get(CLOCK, SINGLETON_ID)
    changes.put(CLOCK, SINGLETON_ID, now)
    drift_s = 0.0 if before is None else (now.wall - before.wall) - (now.at - before.at)
    jumped = before is None or abs(drift_s) > JUMP_S
    active: list[Schedule] = [
        schedule for schedule in changes.all(SCHEDULE).values() if not schedule.paused
    ]
    times = [_advance(changes, schedule, now, jumped=jumped) for schedule in active]
    if not times:
        changes.emit(ClearTimer(TIMER))
        return
    next_at = min(
        (due_at for due_at in times if due_at is not None), default=now.wall + CHECK_INTERVAL_S
    )
    wait = min(max(next_at - now.wall, _SOON_S), CHECK_INTERVAL_S)
    changes.emit(SetTimer(TIMER, now.at + wait, durable=False))


def _advance(
    changes: ManagerChanges, schedule: Schedule, now: ClockReading, *, jumped: bool
) -> float | None:
    """Run a schedule if due, replan it if needed, and return its next planned time."""
    is_due = schedule.planned is not None and schedule.planned <= now.wall
    if not (is_due or jumped or schedule.planned is None) or (
        is_due and _ends_now(changes, schedule, now)
    ):
        return schedule.planned
    try:
        after = _plan(changes, schedule, now, came=is_due)
    except RejectedError as error:
        after = replace(schedule, planned=None, problem=str(error))
    if after != schedule:
        changes.put(SCHEDULE, schedule.id, after)
        changes.emit(_state(after))
    return after.planned


def _ends_now(changes: ManagerChanges, schedule: Schedule, now: ClockReading) -> bool:
    """Return whether a schedule's previous run is just expiring, so the next one can start."""
    last: Task | None = changes.get(TASK, schedule.last.task_id) if schedule.last else None
    return last is not None and abs(last.deadline_at - now.at) < MOMENT_S


def _plan(
    changes: ManagerChanges, schedule: Schedule, now: ClockReading, *, came: bool
) -> Schedule:
    if now.wall < cron.MIN_VALID_TIME:
        # Keep the plan: the clock will probably be corrected to a time close to it.
        text = "this machine's clock shows a date before 2025; runs wait until it is set"
        return replace(schedule, problem=text)
    if came:
        schedule = _run(changes, schedule, now)
    return plan_next_run(schedule, now)


def _run(changes: ManagerChanges, schedule: Schedule, now: ClockReading) -> Schedule:
    planned, last = due_run_time(schedule, now), schedule.last
    if planned is None:
        return _skip(
            changes, schedule, "the manager was not running at that time, or its clock was changed"
        )
    if last is not None and not _clear_previous_run(changes, last.task_id, now.at):
        return _skip(changes, schedule, f"the previous run, task '{last.task_id}', had not ended")
    task_id = _new_id(changes, derive_id(schedule.id, cron.format_id_timestamp(planned)))
    request = schedule.request.model_copy(update={"task_id": task_id})
    topic = SCHEDULE_SET.format(schedule_id=schedule.id)
    changes.emit(note("schedule.due", schedule_id=schedule.id, task_id=task_id))
    resolve_digests(changes, task_id, (request,))
    owner = name_of(schedule.requester)
    launch = Launch(topic=topic, sha256=schedule.sha256, key=task_id, requested_by=owner)
    add_task(changes, request, launch, now.at)
    return replace(schedule, last=LastScheduledRun(planned, now.at, task_id))


def _clear_previous_run(changes: ManagerChanges, task_id: str, at: float) -> bool:
    """Return whether a schedule's last run is over; cancel it if only unavailable devices remain.

    Otherwise one device that is off for a week would block the runs on all other devices.
    """
    run = changes.get(TASK, task_id)
    if run is None:
        return True
    parts = [run] if run.tally is None else changes.open_group_members(run)
    if not all(_is_blocked(changes, part, at) for part in parts):
        return False
    for part in parts:
        changes.advance_task(
            part,
            CancelRequested(
                at, "its device was still offline or draining when the next run was due"
            ),
        )
    return True


def _is_blocked(changes: ManagerChanges, task: Task, at: float) -> bool:
    """Return whether a task is pinned to a device that is offline or draining."""
    name = task.request.proplet
    if name is None or not changes.link.up:
        return False
    proplet = changes.proplet(name)
    drained = proplet is not None and proplet.draining and task.status is TaskStatus.QUEUED
    return drained or is_offline(proplet, changes.link, at)


def _skip(changes: ManagerChanges, schedule: Schedule, why: str) -> Schedule:
    assert schedule.planned is not None  # the schedule is due
    changes.emit(note("schedule.skipped", "warning", schedule_id=schedule.id, why=why))
    return replace(schedule, skipped=(schedule.planned, why))


def _new_id(changes: ManagerChanges, wanted: str) -> str:
    """Return an unused task id for a scheduled run, adding a suffix if its time repeats."""
    task_id, suffix = wanted, 1
    while changes.task(task_id) is not None:
        suffix += 1
        task_id = f"{wanted}-{suffix}"
    return task_id


def on_task_ended(changes: ManagerChanges, task: Task) -> None:
    """Count the outcome of a schedule's run, and publish it if that was the latest planned one."""
    topic = task.launch.topic if task.launch is not None and task.group is None else ""
    ids = SCHEDULE_SET.match(topic) or SCHEDULE_RUN.match(topic)
    schedule = changes.get(SCHEDULE, ids["schedule_id"]) if ids else None
    if schedule is None:
        return
    status = _status_without_drained(changes, task)
    schedule = replace(schedule, failed_runs=_count_failure(schedule.failed_runs, task, status))
    if schedule.last is not None and schedule.last.task_id == task.id:
        ended = replace(schedule.last, outcome=task.status, reason=task.reason)
        schedule = replace(schedule, last=ended)
        changes.emit(_state(schedule))
    changes.put(SCHEDULE, schedule.id, schedule)


def _status_without_drained(changes: ManagerChanges, run: Task) -> TaskStatus:
    """Return a run's outcome, ignoring the drained devices on which it never got its turn."""
    if run.status is TaskStatus.SUCCEEDED:
        return run.status

    def is_excused(task: Task) -> bool:
        known = changes.get(KNOWN_PROPLET, task.request.proplet or "")
        has_waited = task.status in (TaskStatus.CANCELLED, TaskStatus.EXPIRED)
        return has_waited and not task.running_s and known is not None and known.card.draining

    parts = changes.ended_members(run) or [run]
    outcomes = {task.status for task in parts if not is_excused(task)}
    if not outcomes:
        return TaskStatus.CANCELLED
    is_complete = len(parts) == (run.tally.proplets if run.tally else 0)
    return (
        TaskStatus.SUCCEEDED if is_complete and outcomes == {TaskStatus.SUCCEEDED} else run.status
    )


def _count_failure(before: FailedRuns | None, run: Task, status: TaskStatus) -> FailedRuns | None:
    """Add a failed run to a schedule's failures. A success clears them, on whichever device."""
    if status is TaskStatus.CANCELLED:
        return before
    if status is TaskStatus.SUCCEEDED:
        return FailedRuns(since=run.since)
    count, since = (before.count, before.since) if before and before.count else (0, run.since)
    cause = describe_failure(run.reason, run.message)
    return FailedRuns(count + 1, since, run.id, cause, run.proplet)
