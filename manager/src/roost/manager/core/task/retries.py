"""Retry policy: which failures are transient, and when and where a task is retried."""

from dataclasses import replace
from typing import Final

from roost.manager.core.task.guest_fallback import may_try_another_guest
from roost.manager.core.task.model import AttemptReported, RetryRequested, Task
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.report import FailureReason, ReportStatus
from roost.protocol.task.state import FailedAttempt
from roost.wire.backoff import backoff

RETRY_BACKOFF_S: Final = (2.0, 60.0)
_TRANSIENT_REASONS: Final = frozenset(
    {FailureReason.EXIT_CODE, FailureReason.TIME_LIMIT, FailureReason.IMAGE_UNAVAILABLE,
     FailureReason.INPUT_UNAVAILABLE, FailureReason.INTERNAL}
)  # fmt: skip
_HELD_REASONS: Final = frozenset(
    {FailureReason.EXIT_CODE, FailureReason.TRAP, FailureReason.MEMORY_LIMIT,
     FailureReason.IMAGE_UNAVAILABLE, FailureReason.INPUT_UNAVAILABLE, FailureReason.INTERNAL}
)  # fmt: skip
_DEVICE_SPECIFIC_REASONS: Final = frozenset(
    {FailureReason.MOUNT_UNKNOWN, FailureReason.DATA_REFUSED}
)
_MAX_MESSAGE_CHARS: Final = 200


def may_retry(task: Task, event: AttemptReported) -> bool:
    """Return whether a reported failure should be retried before the task's deadline."""
    report = event.report
    if may_try_another_guest(task, event):
        return True
    if report.status is not ReportStatus.FAILED or len(task.failures) >= task.request.retries:
        return False
    reason = report.reason or FailureReason.INTERNAL
    is_transient = reason in _TRANSIENT_REASONS or (
        reason in _DEVICE_SPECIFIC_REASONS and not task.pinned
    )
    return is_transient and event.at + _pause_s(task) < task.deadline_at


def may_hold_failure(task: Task, event: AttemptReported) -> bool:
    """Return whether a reported failure awaits a retry decision by the launch's consumer."""
    retries = (task.launch and task.launch.retries) or 0
    is_single_run = task.pinned and task.group is None and not task.request.is_service
    return (
        event.report.status is ReportStatus.FAILED
        and event.report.reason in _HELD_REASONS
        and is_single_run
        and len(task.failures) < retries
    )


def retry_held_failure(task: Task, _event: RetryRequested) -> Task:
    """Record a held failure as a failed attempt, and return the task, ready for the next one."""
    assert task.proplet is not None  # it failed there
    assert task.reason is not None
    failure = FailedAttempt(
        attempt=task.attempt,
        proplet=task.proplet,
        reason=FailureReason(task.reason),
        message=task.message and task.message[:_MAX_MESSAGE_CHARS],
    )
    return replace(
        task,
        is_failure_held=False,
        failures=(*task.failures, failure),
        reason=None,
        message=f"failed on {task.proplet} ({task.reason}); retrying",
        message_code=MessageCode.AWAITING_RETRY,
        exit_code=None,
        stderr_tail=None,
        stdout_tail=None,
    )


def _pause_s(task: Task) -> float:
    return backoff(len(task.failures) + 1, *RETRY_BACKOFF_S)


def _with_next_guest(task: Task, event: AttemptReported) -> Task:
    """Requeue a task to try its next guest image after its device refused the current one.

    The task is queued immediately, and this does not count as a retry.
    """
    assert task.image is not None
    return replace(
        task,
        refused_images=(*task.refused_images, task.image),
        first_refusal=task.first_refusal or event.report.message,
        first_refusal_code=(
            task.first_refusal_code if task.first_refusal else event.report.message_code
        ),
        again_at=event.at,
        message=f"{event.proplet} refused that guest; trying the next one",
        message_code=MessageCode.AWAITING_RETRY,
        accepted=False,
        missing_at=None,
    )


def prepare_retry(task: Task, event: AttemptReported) -> Task:
    """Record a failed attempt and return the task, prepared for its retry."""
    if may_try_another_guest(task, event):
        return _with_next_guest(task, event)
    report, pause_s = event.report, _pause_s(task)
    reason = report.reason or FailureReason.INTERNAL
    detail = None if report.message is None else report.message[:_MAX_MESSAGE_CHARS]
    failure = FailedAttempt(
        attempt=task.attempt, proplet=event.proplet, reason=reason, message=detail
    )
    left = task.request.retries - len(task.failures)
    text = (
        f"failed on {event.proplet} ({reason.value}); retrying in {pause_s:g} s (retries left: "
        f"{left})"
    )
    return replace(
        task,
        failures=(*task.failures, failure),
        again_at=event.at + pause_s,
        message=text,
        message_code=MessageCode.AWAITING_RETRY,
        accepted=False,
        lease_at=None,
        missing_at=None,
    )
