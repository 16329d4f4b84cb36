"""The effects of task transitions: requests to the proplet, retained state and timers."""

from dataclasses import replace
from math import ceil
from typing import Final

from roost.chassis.effects import ClearTimer, Effect, Level, Note, Publish, SetTimer, note
from roost.chassis.wall_time import ClockSteps
from roost.manager.core.task.model import (
    AttemptReported,
    PropletAssigned,
    Task,
    TaskEvent,
    TransitionTrigger,
)
from roost.manager.core.task.service_faults import current_message, service_fault
from roost.manager.core.task.transitions import TransitionResult, apply_event, is_current_attempt
from roost.protocol.task.cron import format_time
from roost.protocol.task.outcome import MAX_TEXT_CHARS
from roost.protocol.task.proplet_requests import FollowUp, StartTask, StopReason, StopTask
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.report import Report
from roost.protocol.task.state import Durations, TaskState, TaskStatus
from roost.protocol.task.topics import RESEND_OUTPUTS, START, STATE, STOP

STATE_RETENTION_S: Final = 7 * 86_400.0
MAX_SECONDS: Final = 604_800.0
# Start requests expire, so that a returning proplet does not receive every repetition.
START_EXPIRY_S: Final = 60.0
STOP_EXPIRY_S: Final = 3600.0
TIMER_PREFIX: Final = "task "

_PUBLISHED_TRIGGERS: Final = frozenset(
    {
        TransitionTrigger.IMAGE_MISSING,
        TransitionTrigger.ASSIGNED,
        TransitionTrigger.RUNNING,
        TransitionTrigger.PROGRESS,
        TransitionTrigger.SUCCEEDED,
        TransitionTrigger.FAILED,
        TransitionTrigger.RETRIED,
        TransitionTrigger.FAILURE_HELD,
        TransitionTrigger.FAILURE_STANDS,
        TransitionTrigger.LOST,
        TransitionTrigger.GIVEN_UP,
        TransitionTrigger.PROPLET_REMOVED,
        TransitionTrigger.CANCELLED,
        TransitionTrigger.DEADLINE,
        TransitionTrigger.SPREAD,
        TransitionTrigger.UNMATCHED,
        TransitionTrigger.MEMBER_ENDED,
        TransitionTrigger.MEMBERS_SUCCEEDED,
        TransitionTrigger.MEMBERS_FAILED,
    }
)
_STOPS: Final = {
    TransitionTrigger.SUCCEEDED: StopReason.RECORDED,
    TransitionTrigger.FAILED: StopReason.RECORDED,
    TransitionTrigger.RETRIED: StopReason.RECORDED,
    TransitionTrigger.FAILURE_HELD: StopReason.RECORDED,
    TransitionTrigger.LOST: StopReason.STALE,
    TransitionTrigger.GIVEN_UP: StopReason.STALE,
    TransitionTrigger.PROPLET_REMOVED: StopReason.STALE,
    TransitionTrigger.CANCELLED: StopReason.CANCELLED,
    TransitionTrigger.DEADLINE: StopReason.EXPIRED,
}
_STOP_OF: Final = {
    TaskStatus.CANCELLED: StopReason.CANCELLED,
    TaskStatus.EXPIRED: StopReason.EXPIRED,
    TaskStatus.FAILED: StopReason.STALE,
}


def advance_task(
    task: Task, event: TaskEvent, steps: ClockSteps
) -> tuple[Task, tuple[Effect, ...]]:
    """Apply an event to a task; return the new task and the effects to perform."""
    result = apply_event(task, event)
    if not result.moved:
        return task, _ignored_event_effects(task, event, result.trigger)
    after = result.task
    effects: list[Effect] = [*_proplet_requests(task, result, event)]
    if _ends_retries(result):
        effects.append(discard_request(after))  # Its device stores a checkpoint for a retry.
    if result.trigger in _PUBLISHED_TRIGGERS or after.message != task.message:
        # A fast device's output must not overtake the news that its task was dispatched.
        position = 0 if result.trigger is TransitionTrigger.ASSIGNED else len(effects)
        effects.insert(position, state_message(after, event.at, steps))
    effects += timer_effects(after, task.wake_at)
    effects.append(_log_event(after, result.trigger))
    return after, tuple(effects)


def _ends_retries(result: TransitionResult) -> bool:
    """Return whether the failure of a task that its consumer could retry has become final."""
    task = result.task
    is_final = result.trigger in (TransitionTrigger.FAILED, TransitionTrigger.FAILURE_STANDS)
    is_retriable = bool(task.launch and task.launch.retries) and not task.request.is_service
    return is_final and is_retriable and task.proplet is not None


def _proplet_requests(
    before: Task, result: TransitionResult, event: TaskEvent
) -> tuple[Effect, ...]:
    after = result.task
    if result.trigger in (TransitionTrigger.ASSIGNED, TransitionTrigger.START_DUE):
        may_delay = isinstance(event, PropletAssigned) and event.may_delay_reports
        return (start_request(after, event.at, may_delay_reports=may_delay),)
    if result.trigger in _STOPS and before.status is not TaskStatus.QUEUED:
        if before.proplet is None:
            return ()  # a group task; its members are stopped individually
        reason = _STOPS[result.trigger]
        return (stop_request(before.proplet, before.id, before.number, reason),)
    return ()


def _ignored_event_effects(
    task: Task, event: TaskEvent, trigger: TransitionTrigger
) -> tuple[Effect, ...]:
    """Log an event that leaves a task unchanged, and answer a proplet's report to stop repeats."""
    if not isinstance(event, AttemptReported):
        return (note("task.event_ignored", "debug", trigger.value, task_id=task.id),)
    reason = _answer(task, event.proplet, event.report)
    ignored = note(
        "report.ignored", "debug", trigger.value, task_id=task.id, proplet=event.proplet,
        attempt=event.report.attempt, status=event.report.status.value,
    )  # fmt: skip
    if reason is None:
        return (ignored,)
    return (stop_request(event.proplet, task.id, event.report.attempt, reason), ignored)


def _answer(task: Task, proplet: str, report: Report) -> StopReason | None:
    if not is_current_attempt(task, proplet, report.attempt):
        return StopReason.STALE
    if not (task.status.final or task.is_failure_held):
        return None
    if report.status.final:
        return StopReason.RECORDED
    return _STOP_OF.get(task.status)


def start_request(
    task: Task, at: float, follow_up: FollowUp | None = None, *, may_delay_reports: bool = False
) -> Publish:
    """Build the start request for the current attempt or its follow-up, with its remaining time."""
    assert task.proplet is not None  # it was assigned
    remaining = min(max(0.0, task.deadline_at - at), MAX_SECONDS)
    user = task.launch and task.launch.requested_by
    overrides = {
        "inputs": task.inputs,
        "outputs": task.outputs,
        "stream": task.stream,
        "requested_by": user,
    }
    spec = task.request.spec(task.image).model_copy(update=overrides)
    message = StartTask(
        attempt=task.number,
        remaining_s=remaining,
        task=spec,
        follow_up=follow_up,
        may_delay_reports=may_delay_reports or None,
    )
    return Publish(
        START.format(proplet_id=task.proplet, task_id=task.id),
        message.encode(),
        expiry_s=ceil(max(1.0, min(remaining, START_EXPIRY_S))),
        durable=False,  # it is repeated until it is accepted
        tell=None if follow_up else f"{task.attempt} {task.id}",
    )


def stop_request(proplet: str, task_id: str, attempt: int, reason: StopReason) -> Publish:
    """Build the request that tells a proplet to stop a task attempt, or acknowledges its end."""
    return Publish(
        STOP.format(proplet_id=proplet, task_id=task_id),
        StopTask(attempt=attempt, reason=reason).encode(),
        expiry_s=STOP_EXPIRY_S,
        # A repeated report triggers its reply again, but a cancellation is sent only once.
        durable=reason in (StopReason.CANCELLED, StopReason.EXPIRED),
    )


def discard_request(task: Task) -> Publish:
    """Build the request that deletes a task's stored files before its deadline."""
    assert task.proplet is not None  # it ran somewhere
    order = stop_request(task.proplet, task.id, task.number, StopReason.EXPIRED)
    return replace(order, durable=False)


def resend_request(task: Task) -> Publish:
    """Build the request that republishes a task's stored outputs."""
    assert task.proplet is not None  # it succeeded somewhere
    topic = RESEND_OUTPUTS.format(proplet_id=task.proplet, task_id=task.id)
    return Publish(topic, expiry_s=START_EXPIRY_S, durable=False)


def state_message(task: Task, at: float, steps: ClockSteps) -> Publish:
    """Build a task's retained state message. A final state expires after a week."""
    return Publish(
        STATE.format(task_id=task.id),
        _state_message(task, at, steps).encode(),
        retain=True,
        expiry_s=STATE_RETENTION_S if task.status.final else None,
    )


def _state_message(task: Task, at: float, steps: ClockSteps) -> TaskState:
    spent = {
        TaskStatus.QUEUED: task.queued_s,
        TaskStatus.DISPATCHED: task.dispatched_s,
        TaskStatus.RUNNING: task.running_s,
    }
    if task.status in spent:
        spent[task.status] += max(0.0, at - task.since)
    rounded = {f"{name.value}_s": min(round(s, 6), MAX_SECONDS) for name, s in spent.items()}
    is_starting = task.status in (TaskStatus.QUEUED, TaskStatus.DISPATCHED)
    message = current_message(task, at)
    return TaskState(
        task_id=task.id,
        state=task.status,
        image=task.image or task.request.image,
        proplet=task.proplet or task.request.proplet,
        attempt=task.attempt,
        failures=task.failures or None,
        reason=task.reason,
        message=None if message is None else message[:MAX_TEXT_CHARS],
        message_code=MessageCode.AWAITING_RETRY_DECISION
        if task.is_failure_held
        else task.message_code,
        exit_code=task.exit_code,
        stderr_tail=task.stderr_tail,
        stdout_tail=task.stdout_tail,
        progress=task.progress,
        usage=task.usage,
        restart=task.request.restart if task.request.is_service else None,
        service=task.service,
        fault=service_fault(task, at),
        ends=_moments(task.ends, steps) if task.service and task.ends else None,
        update=task.update,
        deployment=None if task.status.final else task.deployment,
        durations=Durations(**rounded),
        since=format_time(steps.wall_time(task.since), "UTC"),
        launch=task.launch,
        group=task.group,
        tally=task.tally,
        outputs=(task.outputs or None) if task.status is TaskStatus.SUCCEEDED else None,
        stream=None if task.status.final else task.stream,
        followed_inputs=task.request.followed_inputs or None,
        replaced_inputs=(task.replaced_inputs or None) if is_starting else None,
    )


def _moments(times: tuple[float, float], steps: ClockSteps) -> tuple[str, str]:
    first, last = (format_time(steps.wall_time(at), "UTC") for at in times)
    return first, last


def timer_effects(task: Task, before: float | None) -> tuple[Effect, ...]:
    """Return the effects that move the task's single timer to its next due time."""
    key = TIMER_PREFIX + task.id
    if task.wake_at is None:
        return (ClearTimer(key),)
    return () if task.wake_at == before else (SetTimer(key, task.wake_at),)


def _log_event(task: Task, trigger: TransitionTrigger) -> Note:
    """Return a detailed log event for an ended task, or a brief debug event otherwise."""
    if not task.status.final:
        return note(
            f"task.{trigger.value}", "debug", task_id=task.id, proplet=task.proplet,
            attempt=task.attempt,
        )  # fmt: skip
    details = {"proplet": task.proplet, "message": task.message, "exit_code": task.exit_code}
    success: Level = "debug" if task.launch and task.launch.transient else "info"
    return note(
        f"task.{task.status.value}",
        success if task.status is TaskStatus.SUCCEEDED else "warning",
        task.reason,
        task_id=task.id,
        attempt=task.attempt,
        **{name: value for name, value in details.items() if value not in (None, "")},
        queued_s=round(task.queued_s, 3),
        dispatched_s=round(task.dispatched_s, 3),
        running_s=round(task.running_s, 3),
    )
