"""Retries of failed tasks inside an open round, if it would otherwise fail (ROUND-150 ff.).

The manager holds a failure that may be transient: the task stays queued, so a secure sum stays open
for it. The participant counts as failed until the round needs it. A resend request then retries the
task, whereas a cancellation makes the failure final.
"""

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from roost.chassis.effects import Publish, note
from roost.coordinator.core import kinds
from roost.coordinator.core.events import TaskStateChanged
from roost.coordinator.core.external_state import TaskInfo
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.dropouts import has_dropped_out
from roost.coordinator.core.round.failure_phrases import mentions_divergence
from roost.coordinator.core.round.feature_state import TaskRetry
from roost.coordinator.core.round.objective import experiment_of
from roost.coordinator.core.round.participants import Participant
from roost.coordinator.core.round.reports import count_needed_updates
from roost.coordinator.core.round.retry_limits import MAX_RETRIES
from roost.coordinator.core.round.task_tracking import (
    MAX_DETAILED_FAILURES,
    build_cancel_request,
    record_failure,
    record_task_failure,
    schedule_missing_data_check_by,
)
from roost.protocol.round.messages import RoundStart, RoundStatus
from roost.protocol.round.notices import Notice, NoticeCode, merge_notices
from roost.protocol.round.planning.dp_calibration import privacy_cost
from roost.protocol.round.planning.dp_planning import count_remaining_releases
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import RetryTask
from roost.protocol.task.topics import RESEND
from roost.wire.notes import INFO, WARNING

SLOW_CRASH_S: Final = 15.0
"""The run time above which two more runs and their pauses would take over a minute."""
_PAUSE_GROWTH: Final = 4
_MAX_UNDECIDED: Final = MAX_DETAILED_FAILURES
_BATCH_S: Final = 0.2
"""The delay of a check, which reads every participant, so that it serves a burst of failures."""
_REQUEST_EXPIRY_S: Final = 60.0
_CRASHES: Final = frozenset({FailureReason.EXIT_CODE, FailureReason.TRAP})
_BEFORE_OUTPUT: Final = _CRASHES | {
    FailureReason.MEMORY_LIMIT,
    FailureReason.IMAGE_UNAVAILABLE,
    FailureReason.INPUT_UNAVAILABLE,
}
"""The failures after which a device has certainly sent no output."""


def on_task_changed(context: RoundContext, event: TaskStateChanged) -> None:
    """Record a failure that awaits a retry decision, or withdraw one that has become final."""
    proplet_id, task, round_ = event.participant, event.task, context.round
    participant = context.participant(proplet_id)
    is_foreign = task.start_sha256 != context.launched_by(proplet_id).start_sha256
    if participant is None or is_foreign:
        return
    if task.held_attempt is None:
        if task.status.final:
            _withdraw(context, proplet_id)
    elif (
        round_.is_collecting_updates or round_.stragglers.max_staleness
    ):  # Otherwise it was just cancelled.
        _on_failure_held(context, proplet_id, participant, task)


def _on_failure_held(
    context: RoundContext, proplet_id: str, participant: Participant, task: TaskInfo
) -> None:
    attempt = task.held_attempt or 0
    earlier = participant.retry
    if earlier is not None and attempt <= earlier.attempt:  # Redelivered, as after a reconnect.
        schedule_missing_data_check_by(context, context.at + _BATCH_S)
        return
    may_retry = _may_retry(context, participant, task)
    if participant.accepted is None:
        record_task_failure(context, proplet_id, task)
    if not may_retry:
        _give_up(context, [proplet_id])
        return
    retry = TaskRetry(attempt, task.failure_text, earlier.count if earlier else 0)
    context.update_participant(proplet_id, retry=retry)
    is_slow_crash = (
        earlier is None and task.reason in _CRASHES and (task.run_time_s or 0.0) > SLOW_CRASH_S
    )
    retries = context.round.retries
    context.update_round(
        retries=replace(
            retries,
            undecided=(*retries.undecided, proplet_id),
            slow_crashes=retries.slow_crashes + is_slow_crash,
        )
    )
    _give_up(context, context.round.retries.undecided[:-_MAX_UNDECIDED])
    if not _can_afford_retry(context, proplet_id):
        text = "a failed task was not retried, because the remaining rounds would then exceed its "
        _notify(context, text + "device's privacy budget", proplet_id, WARNING)
        _give_up(context, [proplet_id])
    schedule_missing_data_check_by(context, context.at + _BATCH_S)


def _may_retry(context: RoundContext, participant: Participant, task: TaskInfo) -> bool:
    round_ = context.round
    has_sent_update = participant.accepted or participant.held or participant.refused
    return (
        round_.status is RoundStatus.OPEN
        and participant.failed is None
        and not has_sent_update
        and not mentions_divergence(task.failure_text)
        and (round_.policy.dp_sgd is None or task.reason in _BEFORE_OUTPUT)
    )


def _can_afford_retry(context: RoundContext, proplet_id: str) -> bool:
    """Return whether a device's budget covers this round again, and the rounds that follow.

    The device has already charged its ledger for the failed attempt, and reported that (DP-020).
    """
    dp_sgd, info = context.round.policy.dp_sgd, context.changes.get(kinds.PROPLET, proplet_id)
    if dp_sgd is None or info is None:
        return True
    mount = dataset_name(RoundStart.decode(context.start_payload.encode()))
    budget = info.capabilities.budget_details.get(mount)
    return budget is None or budget.allows(
        privacy_cost(dp_sgd.mechanisms(1 + _count_later_rounds(context)))
    )


def _count_later_rounds(context: RoundContext) -> int:
    """Return the expected number of a device's noisy rounds after this one."""
    experiment = experiment_of(context)
    if experiment is None:
        return 0
    request, left = experiment.request, experiment.rounds - experiment.rounds_ended
    if left <= 0:
        return 0
    planned = count_remaining_releases(request, experiment.rounds_ended, left)
    later = planned if context.round.is_evaluation else planned - 1
    devices = len(request.participants or experiment.devices.ready)
    return math.ceil(later * min(devices, request.participants_per_round or devices) / devices)


def save_quorum(context: RoundContext) -> None:
    """Retry the held failures of a round whose quorum is unreachable, if that can save it.

    Otherwise count the retries in progress as failed, so that the outcome gives their errors.
    """
    round_ = context.round
    possible, needed = round_.tally.possible, count_needed_updates(context)
    if possible >= needed:
        return
    if possible + len(round_.retries.undecided) >= needed:
        _grant_retries(context)
    is_lost = context.round.tally.possible < needed
    if is_lost and round_.retries.granted and round_.tally.unreachable_since is None:
        for proplet_id, participant in context.participants_without_update():
            if (retry := participant.retry) and not _may_still_release(context, participant, retry):
                record_failure(context, proplet_id, retry.failure)


def _may_still_release(context: RoundContext, participant: Participant, retry: TaskRetry) -> bool:
    """Return whether a retry has succeeded, or may be spending privacy that must be accounted."""
    is_private = context.round.policy.dp_sgd is not None
    return participant.succeeded or (is_private and retry.due_at is None)


def advance_retries(context: RoundContext) -> None:
    """Decide on an open round's held failures, and request the retries whose pause has ended.

    A request is repeated at each check until the task's state shows its effect.
    """
    if context.connection is None:
        return  # The next connection starts with a check.
    if context.round.retries.undecided:
        _decide(context)
    for proplet_id, participant in context.participants_without_update():
        retry, task = participant.retry, context.task(proplet_id)
        if retry is None or task is None or task.held_attempt is None:
            continue
        if participant.failed is not None:
            if proplet_id not in context.round.retries.undecided:
                _give_up(context, [proplet_id])
        elif retry.due_at is not None and context.at < retry.due_at:
            schedule_missing_data_check_by(context, max(retry.due_at, context.at + _BATCH_S))
        else:
            context.update_participant(proplet_id, retry=replace(retry, due_at=None))
            topic, request = RESEND.format(task_id=task.task_id), RetryTask(attempt=retry.attempt)
            context.emit(
                Publish(topic, request.encode(), expiry_s=_REQUEST_EXPIRY_S, durable=False)
            )


def _decide(context: RoundContext) -> None:
    """Give up the held failures if they cannot matter, or retry them if too few others remain."""
    round_, needed = context.round, count_needed_updates(context)
    delivered = expected = round_.tally.updates
    for proplet_id, participant in context.participants_without_update():
        has_delivered = round_.policy.is_summed and participant.succeeded
        delivered += has_delivered
        expected += has_delivered or not (
            participant.cannot_contribute or has_dropped_out(context, proplet_id)
        )
    undecided = round_.retries.undecided
    if delivered >= needed or round_.tally.possible + len(undecided) < needed:
        _give_up(context, undecided)
    elif expected < needed:
        _grant_retries(context)


def _grant_retries(context: RoundContext) -> None:
    """Schedule a retry of each held failure, unless it is too late or the program has a bug."""
    round_ = context.round
    is_bug = round_.retries.slow_crashes >= max(2, round_.tally.invited)
    for proplet_id in round_.retries.undecided:
        participant = context.participant(proplet_id)
        assert participant is not None
        assert participant.retry is not None
        retry = participant.retry
        due_at = context.at + context.changes.retry_pause_s * _PAUSE_GROWTH**retry.count
        if is_bug or due_at >= round_.deadline:
            _give_up(context, [proplet_id])
            continue
        retry = replace(retry, count=retry.count + 1, due_at=due_at)
        context.update_participant(proplet_id, failed=None, retry=retry)
        others = tuple(
            name for name in context.round.diagnostics.first_failed if name != proplet_id
        )
        retries = replace(context.round.retries, granted=context.round.retries.granted + 1)
        context.update_group("diagnostics", first_failed=others)
        context.update_round(retries=retries)
        schedule_missing_data_check_by(context, due_at)
        reason = retry.failure.partition(":")[0]
        text = f"retrying a task that failed ({reason}), at most {MAX_RETRIES} times"
        _notify(context, text, proplet_id, INFO)
        fields = {"round_id": round_.round_id, "proplet": proplet_id, "retry": retry.count}
        context.emit(note("task.retried", "info", reason, **fields))
    context.update_round(retries=replace(context.round.retries, undecided=()))


def close(context: RoundContext) -> None:
    """Record the errors that retries overcame, and give up a closing round's held failures."""
    if context.round.stragglers.max_staleness:  # Any other round cancels all its unfinished tasks.
        _give_up(context, context.round.retries.undecided)
    context.update_round(retries=replace(context.round.retries, undecided=()))
    if not context.round.retries.granted:
        return
    for proplet_id, participant in context.participants():
        if participant.accepted and participant.retry:
            text = f"a task succeeded on a retry, after {participant.retry.failure}"
            _notify(context, text, proplet_id, WARNING)


def _give_up(context: RoundContext, proplet_ids: Iterable[str]) -> None:
    """Make the held failures of these participants final."""
    for proplet_id in proplet_ids:
        _withdraw(context, proplet_id)
        if (task := context.task(proplet_id)) is not None:  # Unknown just after a restart.
            context.emit(build_cancel_request(task, "not retried"))


def _withdraw(context: RoundContext, proplet_id: str) -> None:
    retries = context.round.retries
    others = tuple(name for name in retries.undecided if name != proplet_id)
    context.update_round(retries=replace(retries, undecided=others))


def _notify(context: RoundContext, text: str, proplet_id: str, level: str) -> None:
    notice = Notice.of(NoticeCode.RETRY, text, [proplet_id], level)
    context.update_group(
        "diagnostics", notices=merge_notices(context.round.diagnostics.notices, [notice])
    )
