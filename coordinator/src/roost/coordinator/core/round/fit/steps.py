"""The course of a fit: it opens, takes one step per sum, and ends with a model (FIT-001 ff.)."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final

from roost.chassis.core import Connected, TimerFired
from roost.chassis.effects import ClearTimer, note
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import DropSpools
from roost.coordinator.core.events import PropletPresenceCleared
from roost.coordinator.core.external_state import TaskInfo
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.fit import attempts, lingering, supervision
from roost.coordinator.core.round.fit.effects import (
    AnswerArrived,
    AnswerOffered,
    FetchAnswer,
    FitAdvanced,
    FitEvent,
    FitStepFailed,
    SumFailed,
    SumLaunched,
    SumTaskChanged,
    WithdrawQuery,
)
from roost.coordinator.core.round.fit.state import FIT, SUM_REPORTS, TOTAL, FitRun
from roost.coordinator.core.round.participants import AcceptedUpdate
from roost.coordinator.core.round.task_tracking import (
    FIRST_CHECK_S,
    REMOVED_FAILURE,
    build_cancel_request,
    record_failure,
)
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.notices import Notice, NoticeCode, merge_notices
from roost.protocol.round.topics import model_name, unquantized_topic
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.report import FailureReason
from roost.protocol.task.secure_sum.sums import ABANDON_SUM
from roost.protocol.task.state import TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR, derive_id
from roost.wire.notes import INFO, WARNING
from roost.wire.quantities import format_count

MAX_RESTARTS: Final = 3
_REFUSALS: Final = frozenset(
    {
        FailureReason.DATA_REFUSED,
        FailureReason.IMAGE_REFUSED,
        FailureReason.OUTPUT_REFUSED,
        FailureReason.OUTPUT_TOO_LARGE,
        FailureReason.MOUNT_UNKNOWN,
    }
)


def open_fit(context: RoundContext) -> None:
    """Start a fit, or continue the one that ended the experiment before it was resumed."""
    round_id = context.round.round_id
    context.emit(ClearTimer(f"deadline/{round_id}"))  # Each sum has its own limit.
    if (run := _take_unfinished_fit(context)) is None:
        context.changes.put(FIT, round_id, FitRun(context.invited, context.at))
        attempts.begin_attempt(context)
        return
    # The last attempt may have been unmasked, so its total gets time to arrive.
    retry_at = context.at + FIRST_CHECK_S
    run = replace(run, waits_since=context.at, retry_at=retry_at, retries=1, strikes=0, restarts=0)
    context.changes.put(FIT, round_id, replace(run, failure=None))
    _notify(context, NoticeCode.RESUMED, "the fit continues from its checkpoint", INFO)
    context.emit(attempts.request_total(context))
    attempts.check_at(context, retry_at)


def _take_unfinished_fit(context: RoundContext) -> FitRun | None:
    """Remove the experiment's unfinished fit, and return it if this round can continue it."""
    changes, round_ = context.changes, context.round
    prefix = derive_id(round_.round_id.rpartition(DERIVED_SEPARATOR)[0], "")
    earlier_id = next((id_ for id_ in changes.all(FIT) if id_.startswith(prefix)), None)
    if earlier_id is None:
        return None
    run, earlier = changes.require(FIT, earlier_id), changes.require(kinds.ROUND, earlier_id)
    changes.put(FIT, earlier_id, None)
    if sorted(run.devices) != sorted(context.invited) or earlier.base != round_.base:
        context.emit(DropSpools(run.spools))
        return None
    context.update_round(fit=earlier.fit)
    return run


def close_fit(context: RoundContext) -> None:
    """Release an ended fit's resources. An unfinished one stays, unless it runs on a schedule."""
    changes, round_ = context.changes, context.round
    if (run := changes.get(FIT, round_.round_id)) is None:
        return
    attempts.cancel_tasks(context)
    context.emit(ClearTimer(f"{attempts.TIMER}/{round_.round_id}"), WithdrawQuery(round_.round_id))
    changes.put(SUM_REPORTS, round_.round_id, None)
    attempts.update_run(context, lingering=None)
    if run.checkpoint is None or run.is_done or attempts.request_of(context).cron is not None:
        context.emit(DropSpools(run.spools))
        changes.put(FIT, round_.round_id, None)


def find_round_id(changes: StateChanges, event: FitEvent) -> str | None:
    """Return the id of the open round whose current attempt an event is about, or None."""
    for round_id, run in changes.all(FIT).items():
        is_open = changes.require(kinds.ROUND, round_id).status is RoundStatus.OPEN
        current_id = run.launch_id if isinstance(event, SumTaskChanged) else run.sum_id
        if current_id == event.sum_id and is_open:
            return round_id
    return None


def ignore(changes: StateChanges, event: FitEvent) -> None:
    """Clean up after an event that no fit waits for."""
    match event:
        case AnswerArrived():
            changes.emit(DropSpools((event.spool,)))
        case FitAdvanced():
            changes.emit(DropSpools((event.checkpoint.spool,)))
        case SumTaskChanged() if not event.task.status.final:
            changes.emit(build_cancel_request(event.task, ABANDON_SUM))


def _advanced(context: RoundContext, event: FitAdvanced) -> None:
    before = attempts.get_run(context)
    attempts.discard_attempt(context)
    if before.checkpoint is not None:
        context.emit(DropSpools((before.checkpoint.spool,)))
    if before.retries > 1:
        _notify(context, NoticeCode.RETRY, f"a sum was retried after {before.last_error}", INFO)
    run = FitRun(
        before.devices,
        context.at,
        event.checkpoint,
        attempts=before.attempts,
        attempted_at=before.attempted_at,
        lingering=before.lingering,
        lost_follow_ups=lingering.count_remaining_losses(before),
        cache_misses=before.cache_misses if before.is_full else 0,
        restarts=before.restarts,
        upload_bytes=before.upload_bytes + _answer_bytes(before),
    )
    context.changes.put(FIT, context.round.round_id, run)
    context.update_group("timing", wait_status=None)
    shown = context.round.fit or FitStatus()
    counters = {"sums": shown.sums, "trees": shown.trees}
    if run.is_done or event.status.model_copy(update=counters) != shown:
        context.update_round(fit=event.status)  # The losses change once per tree.
    if run.is_done:
        attempts.forget_tasks(context)
        assert context.round.base is not None
        context.update_round(base=replace(context.round.base, new_classes=event.new_classes))
        _finish(context, event.status)
    else:
        attempts.begin_attempt(context)


def _answer_bytes(run: FitRun) -> int:
    return run.checkpoint.answer_bytes if run.checkpoint else 0


def _finish(context: RoundContext, status: FitStatus) -> None:
    """Count every device as having contributed, which closes the round."""
    accepted = AcceptedUpdate("", 0, {}, size=attempts.get_run(context).upload_bytes)
    for name in context.invited:
        context.update_participant(name, accepted=accepted)
    skipped = f"the fit skipped {format_count(status.skipped_rows, 'row')}"
    if status.skipped_rows and status.variance_power is not None:
        text = f"{skipped} whose exposure is blank, zero or negative"
        _notify(context, NoticeCode.SKIPPED_ROWS, text, WARNING)
    elif status.skipped_rows:
        model = model_name(unquantized_topic(context.round.model_uri))
        text = (
            f"{skipped} whose class the model lacks; to include "
            f"them in the next fit, add the class with `roost model extend {model} --class CLASS`"
        )
        _notify(context, NoticeCode.SKIPPED_ROWS, text, WARNING)


def _step_failed(context: RoundContext, event: FitStepFailed) -> None:
    attempts.cancel_tasks(context)
    attempts.discard_attempt(context)
    attempts.forget_tasks(context)
    run = attempts.get_run(context)
    context.emit(DropSpools(run.spools))
    fresh = FitRun(run.devices, context.at, attempts=run.attempts, restarts=run.restarts + 1)
    context.changes.put(FIT, context.round.round_id, fresh)
    if not event.can_restart:
        attempts.update_run(context, failure=event.detail)
    elif fresh.restarts > MAX_RESTARTS:
        attempts.update_run(context, failure=f"after {MAX_RESTARTS} restarts, {event.detail}")
    else:
        _notify(context, NoticeCode.RETRY, f"the fit restarted, because {event.detail}", WARNING)
        context.emit(note("fit.restarted", "warning", sum=event.sum_id, why=event.detail))
        attempts.begin_attempt(context)


def _launched(context: RoundContext, event: SumLaunched) -> None:
    reports = replace(attempts.get_reports(context), sha256=event.sha256)
    context.changes.put(SUM_REPORTS, context.round.round_id, reports)


def _task_changed(context: RoundContext, event: SumTaskChanged) -> None:
    reports, name, task = attempts.get_reports(context), event.device, event.task
    reports = replace(reports, tasks={**reports.tasks, name: task})
    context.changes.put(SUM_REPORTS, context.round.round_id, reports)
    run = attempts.get_run(context)
    if not run.has_summed and len(reports.tasks) == len(run.devices):
        has_summed = all(task.status is TaskStatus.SUCCEEDED for task in reports.tasks.values())
        attempts.update_run(context, has_summed=has_summed)
    if task.reason in _REFUSALS and task.status is TaskStatus.FAILED:
        record_failure(context, name, task.failure_text)
        attempts.update_run(context, failure=_describe_refusal(name, task))
    elif task.status.final and task.status is not TaskStatus.SUCCEEDED:
        is_exit = task.reason == FailureReason.EXIT_CODE
        attempts.retry(context, f"{name}: {task.failure_text}", may_be_cache_miss=is_exit)
    elif task.status.final and run.is_follow_up:
        attempts.retry(context, f"{name}: its task ended before the sum did", is_lost=True)


def _device_removed(context: RoundContext, event: PropletPresenceCleared) -> None:
    """Fail a fit that has lost a device, because all its sums must be over the same devices."""
    if context.participant(event.proplet_id) is not None:
        record_failure(context, event.proplet_id, REMOVED_FAILURE)
        attempts.update_run(context, failure=f"{event.proplet_id} was removed")


def _describe_refusal(device: str, task: TaskInfo) -> str:
    """Explain a refusal. A device that lacks consent names the cause and its owner's command."""
    if task.message_code in (MessageCode.NEEDS_CONSENT, MessageCode.CONSENT_WITHDRAWN):
        return f"{device} cannot fit trees: {task.detail}"
    return f"{device} refused: {task.failure_text}"


def _sum_failed(context: RoundContext, event: SumFailed) -> None:
    attempts.retry(context, event.detail)


def _accepts(context: RoundContext, sender: str, size: int) -> bool:
    """Return whether a fit needs an answer. One of the wrong size fails the fit."""
    run = attempts.get_run(context)
    senders = (TOTAL,) if context.round.policy.is_summed else run.devices
    if sender not in senders or sender in run.answers:
        return False
    if size != (expected := _answer_bytes(run)):
        culprit = f"the answer of {sender}" if sender else "a total"
        failure = f"{culprit} has {size} bytes instead of {expected}; check the statistics guest"
        attempts.update_run(context, failure=failure)
    return size == expected


def _offered(context: RoundContext, event: AnswerOffered) -> None:
    if _accepts(context, event.sender, event.manifest.size):
        round_id = context.round.round_id
        context.emit(FetchAnswer(round_id, event.sum_id, event.sender, event.manifest))


def _arrived(context: RoundContext, event: AnswerArrived) -> None:
    if not _accepts(context, event.sender, event.size):
        context.emit(DropSpools((event.spool,)))
        return
    answers = {**attempts.get_run(context).answers, event.sender: event.spool}
    if attempts.update_run(context, answers=answers).is_answered:
        supervision.apply_answers(context)


def _connected(context: RoundContext, _event: Connected) -> None:
    attempts.check_at(context, context.at + FIRST_CHECK_S)


def _timer_fired(context: RoundContext, _event: TimerFired) -> None:
    supervision.check(context)


def _notify(context: RoundContext, code: NoticeCode, text: str, level: str) -> None:
    notice = Notice.of(code, text, level=level)
    context.update_group(
        "diagnostics", notices=merge_notices(context.round.diagnostics.notices, [notice])
    )


HANDLERS: Final[Mapping[type[Any], Callable[[RoundContext, Any], None]]] = {
    FitAdvanced: _advanced,
    FitStepFailed: _step_failed,
    SumLaunched: _launched,
    SumTaskChanged: _task_changed,
    SumFailed: _sum_failed,
    AnswerOffered: _offered,
    AnswerArrived: _arrived,
    Connected: _connected,
    PropletPresenceCleared: _device_removed,
    TimerFired: _timer_fired,
}
"""The handlers of an open round that is a fit."""
