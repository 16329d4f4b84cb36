"""Application of one event to a task, using the transition table.

An event is first classified as a trigger, which depends mainly on whether it concerns the task's
current attempt. A trigger without a row in the table changes nothing.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from roost.manager.core.task import group
from roost.manager.core.task.group import GroupExpanded, MemberEnded, TooFewPropletsMatched
from roost.manager.core.task.guest_fallback import is_refused_before_start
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
)
from roost.manager.core.task.retries import (
    may_hold_failure,
    may_retry,
    prepare_retry,
    retry_held_failure,
)
from roost.protocol.task.reason_codes import PROPLET_REMOVED, MessageCode
from roost.protocol.task.report import FailureReason, ReportStatus, Usage
from roost.protocol.task.secure_sum.sums import ABANDON_SUM
from roost.protocol.task.services import output_rules
from roost.protocol.task.services.health import CRASH_LOOP_WINDOW_S, ServiceStatus
from roost.protocol.task.state import Tally, TaskStatus
from roost.protocol.task.timeouts import REPORT_DELAY_S

LEASE_S: Final = 30.0
MISSING_GRACE_S: Final = 5.0
MAX_ATTEMPTS: Final = 5
_REPORT_JITTER_S: Final = 1.0

_TARGETS: Final = {(row.source, row.trigger): row.target for row in TRANSITIONS}
_PLAIN: Final = {
    ImageDigestResolved: TransitionTrigger.IMAGE_KNOWN,
    ImageMissing: TransitionTrigger.IMAGE_MISSING,
    PropletAssigned: TransitionTrigger.ASSIGNED,
    StartResendDue: TransitionTrigger.START_DUE,
    LeaseRenewed: TransitionTrigger.LEASE_KEPT,
    CancelRequested: TransitionTrigger.CANCELLED,
    PropletRemoved: TransitionTrigger.PROPLET_REMOVED,
    ServiceVersionReplaced: TransitionTrigger.REPLACED,
    DeadlinePassed: TransitionTrigger.DEADLINE,
    RetryRequested: TransitionTrigger.STALE,
    GroupExpanded: TransitionTrigger.SPREAD,
    TooFewPropletsMatched: TransitionTrigger.UNMATCHED,
}


@dataclass(frozen=True, slots=True)
class TransitionResult:
    """The result of applying an event to a task.

    Attributes:
        task: The resulting task.
        trigger: The trigger that the event was classified as.
        moved: Whether the table has a matching row; if not, nothing changed.
    """

    task: Task
    trigger: TransitionTrigger
    moved: bool


def apply_event(task: Task, event: TaskEvent) -> TransitionResult:
    """Apply an event to a task."""
    trigger = classify_event(task, event)
    target = _TARGETS.get((task.status, trigger))
    if target is None:
        return TransitionResult(task, trigger, moved=False)
    return TransitionResult(_apply_transition(task, event, trigger, target), trigger, moved=True)


def classify_event(task: Task, event: TaskEvent) -> TransitionTrigger:
    """Return which trigger of the task transition table an event represents for this task."""
    if task.is_failure_held and not isinstance(event, PropletRemoved):
        return _classify_during_hold(task, event)
    return _classify_ordinary(task, event)


def _classify_during_hold(task: Task, event: TaskEvent) -> TransitionTrigger:
    """Classify an event for a held failure, which can only be retried or become final."""
    if isinstance(event, CancelRequested) and event.reason == ABANDON_SUM:
        return TransitionTrigger.CANCELLED  # A failure would close the sum without this device.
    if isinstance(event, CancelRequested | DeadlinePassed):
        return TransitionTrigger.FAILURE_STANDS
    if isinstance(event, RetryRequested) and event.attempt == task.attempt:
        return TransitionTrigger.RETRY_REQUESTED
    if isinstance(event, ImageDigestResolved):
        return TransitionTrigger.IMAGE_KNOWN
    return TransitionTrigger.STALE


def _classify_ordinary(task: Task, event: TaskEvent) -> TransitionTrigger:
    match event:
        case AttemptReported():
            return _classify_report(task, event)
        case ListedInPresence(proplet=proplet, attempt=attempt):
            return _classify_listing(task, proplet, attempt)
        case AttemptLost():
            again = task.request.is_service or _times_lost(task) < MAX_ATTEMPTS
            return TransitionTrigger.LOST if again else TransitionTrigger.GIVEN_UP
        case MemberEnded():
            return _classify_end(task, event)
        case StartResendDue() if task.accepted:
            return TransitionTrigger.STALE
        case _:
            return _PLAIN[type(event)]


def is_current_attempt(task: Task, proplet: str, attempt: int) -> bool:
    """Return whether the proplet and attempt number are those of the task's current attempt."""
    is_assigned = task.status is not TaskStatus.QUEUED or task.is_failure_held
    return is_assigned and task.proplet == proplet and task.number == attempt


def _classify_report(task: Task, event: AttemptReported) -> TransitionTrigger:
    if not is_current_attempt(task, event.proplet, event.report.attempt):
        return TransitionTrigger.STALE
    if not task.status.final and may_retry(task, event):
        return TransitionTrigger.RETRIED
    if not task.status.final and may_hold_failure(task, event):
        return TransitionTrigger.FAILURE_HELD
    return TransitionTrigger(event.report.status.value)


def _classify_listing(task: Task, proplet: str, attempt: int | None) -> TransitionTrigger:
    """Classify a proplet's list of running tasks as confirming, missing or irrelevant to a task.

    A task can be missing only after the proplet accepted it.
    """
    if task.proplet != proplet or not task.accepted:
        return TransitionTrigger.STALE
    if attempt == task.number:
        return TransitionTrigger.SIGHTED
    return TransitionTrigger.MISSING


def _classify_end(task: Task, event: MemberEnded) -> TransitionTrigger:
    if task.tally is None:
        return TransitionTrigger.STALE
    tally = group.count_member_result(task.tally, event)
    if tally.left:
        return TransitionTrigger.MEMBER_ENDED
    return TransitionTrigger.MEMBERS_FAILED if tally.failed else TransitionTrigger.MEMBERS_SUCCEEDED


def _apply_transition(
    task: Task, event: TaskEvent, trigger: TransitionTrigger, target: TaskStatus
) -> Task:
    changed = _CHANGES[trigger](task, event)
    if target is not task.status:
        changed = replace(_with_elapsed_time(changed, event.at), status=target, since=event.at)
        if isinstance(event, AttemptReported) and event.report.status.final:
            observed_s = event.at - task.since if task.status is TaskStatus.RUNNING else 0.0
            changed = _with_reported_run_time(changed, event.report.usage, observed_s)
    if target.final:
        changed = replace(changed, lease_at=None, missing_at=None)
    return changed


def _with_reported_run_time(task: Task, usage: Usage | None, observed_s: float) -> Task:
    """Move the time that a guest ran before its delayed first report into `running_s`.

    Args:
        task: The task, with the time of the ended attempt added to its totals.
        usage: The usage in the attempt's final report, or None if it has none.
        observed_s: How long the task was `running` during that attempt.
    """
    ran_s = (usage and usage.wall_s) or 0.0
    unreported_s = min(ran_s - observed_s, task.dispatched_s, REPORT_DELAY_S)
    if unreported_s <= 0:
        return task
    return replace(
        task, dispatched_s=task.dispatched_s - unreported_s, running_s=task.running_s + unreported_s
    )


def _image_known(task: Task, event: ImageDigestResolved) -> Task:
    images = (event.image if image == event.reference else image for image in task.request.images)
    resolved = " ".join(image for image in images if image is not None)
    return replace(task, request=task.request.model_copy(update={"image": resolved}))


def _image_missing(task: Task, event: ImageMissing) -> Task:
    return replace(task, reason=event.reason.value, message=event.message, message_code=None)


def _assigned(task: Task, event: PropletAssigned) -> Task:
    return replace(
        task,
        proplet=event.proplet,
        image=event.image,
        attempt=task.attempt + 1,
        counted_from=max(task.counted_from, event.counted_from),
        accepted=False,
        preparing=False,
        compiling=False,
        lease_at=None if task.pinned else event.at + LEASE_S,
        missing_at=None,
        again_at=None,
        message=None,
        message_code=None,
        progress=None,
        usage=None,
        service=None,
    )


def _started_again(task: Task, event: StartResendDue) -> Task:
    if event.message is None or task.message is not None:
        return task  # pending start requests are tracked separately
    return replace(task, message=event.message, message_code=MessageCode.START_UNANSWERED)


def _is_unanswered(task: Task) -> bool:
    return task.message_code == MessageCode.START_UNANSWERED


def _with_unanswered_cause(task: Task, text: str) -> str:
    """Extend a task's final message with the possible cause, if its device never answered."""
    return f"{text}; {task.message}" if _is_unanswered(task) else text


def _crash_loop_times(task: Task, event: AttemptReported) -> tuple[float, float] | None:
    """Return the times of the first and last exit of a service's crash loop, if any."""
    before, now = (
        0 if status is None else status.restarts for status in (task.service, event.report.service)
    )
    if now <= before:
        return task.ends
    is_next = task.ends is not None and before > 0 and event.at - task.ends[1] < CRASH_LOOP_WINDOW_S
    return task.ends[0] if task.ends is not None and is_next else event.at, event.at


def _service_status(task: Task, event: AttemptReported) -> ServiceStatus | None:
    """Return a service's status after a report.

    A device that omits `restarting` repeats its report when the restart succeeds.
    """
    before, now = task.service, event.report.service
    if before is None or now is None or task.ends is None or now.restarting is not None:
        return now or before
    is_due = event.at + _REPORT_JITTER_S >= task.ends[1] + (now.pause_s or 0.0)
    has_restarted = is_due and 0 < now.restarts == before.restarts
    return now.model_copy(update={"restarting": False}) if has_restarted else now


def _reported(task: Task, event: AttemptReported) -> Task:
    report = event.report
    # A new status report supersedes a message from preparation, from a service, or about silence.
    is_superseded = task.preparing or task.compiling or _is_unanswered(task)
    previous = None if is_superseded or report.service is not None else task.message
    kept_code = None if previous is None else task.message_code
    counts = report.progress if task.request.stream else None
    changed = replace(
        task,
        accepted=True,
        preparing=bool(report.preparing),
        compiling=bool(report.compiling),
        missing_at=None,
        progress=report.progress if report.progress is not None else task.progress,
        usage=report.usage or task.usage,
        message=report.message or previous,
        message_code=report.message_code if report.message else kept_code,
        service=_service_status(task, event),
        ends=_crash_loop_times(task, event),
        error_rate=output_rules.ERRORS.judge(task.error_rate, counts, event.at),
        incomplete_rate=output_rules.MISSING_INPUTS.judge(task.incomplete_rate, counts, event.at),
        flagged_rate=output_rules.FLAGS.judge(task.flagged_rate, counts, event.at),
        warning_rate=output_rules.WARNINGS.judge(task.warning_rate, counts, event.at),
        has_handled=task.has_handled or bool(report.service and report.service.has_handled),
    )
    if not report.status.final:
        return changed
    failed = report.status is ReportStatus.FAILED
    reason = (report.reason or FailureReason.INTERNAL).value if failed else None
    first_refusal = task.first_refusal if is_refused_before_start(task, event) else None
    return replace(
        changed,
        reason=reason,
        message=first_refusal or report.message,
        message_code=task.first_refusal_code if first_refusal else report.message_code,
        exit_code=report.exit_code,
        stderr_tail=report.stderr_tail,
        stdout_tail=report.stdout_tail,
    )


def _failure_held(task: Task, event: AttemptReported) -> Task:
    return replace(_reported(task, event), is_failure_held=True, accepted=False)


def _failure_stands(task: Task, _event: CancelRequested | DeadlinePassed) -> Task:
    return replace(task, is_failure_held=False)


def _missing(task: Task, event: ListedInPresence) -> Task:
    # An outdated retained presence is replaced when its proplet has reconnected.
    due_at = event.at + MISSING_GRACE_S + (LEASE_S if event.is_retained else 0.0)
    return replace(task, missing_at=min(task.missing_at or due_at, due_at))


def _sighted(task: Task, _event: ListedInPresence) -> Task:
    return replace(task, missing_at=None)


def _lease_kept(task: Task, event: LeaseRenewed) -> Task:
    return replace(task, lease_at=event.until)


def _times_lost(task: Task) -> int:
    """Count a task's lost attempts (dropped, timed out or reclaimed), including this one.

    Attempts that the proplet reported as failed or refused do not count.
    """
    return task.attempt - len(task.failures) - len(task.refused_images)


def _lost(task: Task, event: AttemptLost) -> Task:
    return replace(
        task,
        accepted=False,
        lease_at=None,
        missing_at=None,
        message=event.why,
        message_code=MessageCode.AWAITING_RETRY,
    )


def _given_up(task: Task, event: AttemptLost) -> Task:
    text = f"{event.why}; that was attempt {_times_lost(task)} of {MAX_ATTEMPTS}"
    return replace(
        _lost(task, event), reason=FailureReason.LOST.value, message=text, message_code=None
    )


def _spread(task: Task, event: GroupExpanded) -> Task:
    return replace(
        task, tally=Tally(proplets=event.proplets), again_at=None, message=None, message_code=None
    )


def _unmatched(task: Task, event: TooFewPropletsMatched) -> Task:
    return replace(task, reason=group.UNMATCHED, message=event.message, message_code=None)


def _member_ended(task: Task, event: MemberEnded) -> Task:
    assert task.tally is not None  # its proplets were chosen
    tally = group.count_member_result(task.tally, event)
    reason = group.FAILED if tally.failed else None
    return replace(
        task,
        tally=tally,
        reason=reason,
        message=group.append_failure(task.message, tally, event),
        message_code=None,
    )


def _cancelled(task: Task, event: CancelRequested) -> Task:
    return replace(
        task,
        is_failure_held=False,
        reason=TaskStatus.CANCELLED.value,
        message=_with_unanswered_cause(task, event.reason),
        message_code=event.message_code,
    )


def _proplet_removed(task: Task, _event: PropletRemoved) -> Task:
    text = f"proplet '{task.request.proplet}' was removed from the fleet"
    return replace(
        task, is_failure_held=False, reason=PROPLET_REMOVED, message=text, message_code=None
    )


def _replaced(task: Task, event: ServiceVersionReplaced) -> Task:
    """Switch a long-running task to a new version, to be started as its next attempt.

    The proplet runs the old version until it receives that attempt.
    """
    replaced_inputs = task.replaced_inputs
    if task.service is not None:
        replaced_inputs = () if task.service.restarting else task.request.followed_inputs
    return replace(
        task,
        request=event.request,
        replaced_inputs=replaced_inputs,
        has_handled=False,
        launch=event.launch,
        proplet=None,
        image=None,
        accepted=False,
        missing_at=None,
        message=None,
        message_code=None,
        failures=(),
        refused_images=(),
        first_refusal=None,
        first_refusal_code=None,
        service=None,
    )


def _expired(task: Task, _event: DeadlinePassed) -> Task:
    message = _with_unanswered_cause(task, _why_expired(task))
    code = MessageCode.START_UNANSWERED if _is_unanswered(task) else None
    return replace(task, reason=TaskStatus.EXPIRED.value, message=message, message_code=code)


def _why_expired(task: Task) -> str:
    limit = f"{task.request.deadline_s:g} s"
    if task.status is TaskStatus.QUEUED:
        return f"not started within {limit}: {task.message or 'no proplet could take it'}"
    if not task.accepted:
        return f"proplet '{task.proplet}' did not accept it within {limit}"
    if task.compiling:
        return (
            f"proplet '{task.proplet}' was still compiling the image after {limit}: set a later "
            "deadline, or compile it ahead of time with `roost image push --compile`"
        )
    return f"not finished within {limit} on proplet '{task.proplet}'"


def _with_elapsed_time(task: Task, at: float) -> Task:
    """Add the time that a task spent in its current status to its total for that status."""
    name = f"{task.status.value}_s"
    return replace(task, **{name: getattr(task, name) + max(0.0, at - task.since)})


_CHANGES: Final[Mapping[TransitionTrigger, Callable[[Task, Any], Task]]] = {
    TransitionTrigger.IMAGE_KNOWN: _image_known,
    TransitionTrigger.IMAGE_MISSING: _image_missing,
    TransitionTrigger.ASSIGNED: _assigned,
    TransitionTrigger.START_DUE: _started_again,
    TransitionTrigger.ACCEPTED: _reported,
    TransitionTrigger.RUNNING: _reported,
    TransitionTrigger.PROGRESS: _reported,
    TransitionTrigger.SUCCEEDED: _reported,
    TransitionTrigger.FAILED: _reported,
    TransitionTrigger.RETRIED: prepare_retry,
    TransitionTrigger.FAILURE_HELD: _failure_held,
    TransitionTrigger.RETRY_REQUESTED: retry_held_failure,
    TransitionTrigger.FAILURE_STANDS: _failure_stands,
    TransitionTrigger.MISSING: _missing,
    TransitionTrigger.SIGHTED: _sighted,
    TransitionTrigger.LEASE_KEPT: _lease_kept,
    TransitionTrigger.LOST: _lost,
    TransitionTrigger.GIVEN_UP: _given_up,
    TransitionTrigger.CANCELLED: _cancelled,
    TransitionTrigger.PROPLET_REMOVED: _proplet_removed,
    TransitionTrigger.REPLACED: _replaced,
    TransitionTrigger.DEADLINE: _expired,
    TransitionTrigger.SPREAD: _spread,
    TransitionTrigger.UNMATCHED: _unmatched,
    TransitionTrigger.MEMBER_ENDED: _member_ended,
    TransitionTrigger.MEMBERS_SUCCEEDED: _member_ended,
    TransitionTrigger.MEMBERS_FAILED: _member_ended,
}
