"""The attempts at a fit's current sum: their launch, failure and retry (FIT-010 ff.)."""

from dataclasses import replace
from typing import Any, Final

from roost.chassis.effects import Publish, SetTimer, note
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import DropSpools
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.fit import lingering
from roost.coordinator.core.round.fit.effects import LaunchSum, StartFit
from roost.coordinator.core.round.fit.state import FIT, SUM_REPORTS, FitRun, SumReports
from roost.coordinator.core.round.objective import experiment_of
from roost.coordinator.core.round.task_tracking import (
    FIRST_CHECK_S,
    build_cancel_request,
    build_secure_total_request,
)
from roost.protocol.round.fit_sums import FitSumStart
from roost.protocol.round.messages import ExperimentStart
from roost.protocol.round.model_types.trees import fit_hyperparams
from roost.protocol.round.planning.base_version import find_last_fit
from roost.protocol.round.topics import model_name, unquantized_topic
from roost.protocol.task.secure_sum.sums import ABANDON_SUM
from roost.protocol.task.topics import SUM_DISCARD, SUM_RESEND
from roost.wire.backoff import backoff
from roost.wire.ids import derive_id

TIMER: Final = "fit"
MAX_STRIKES: Final = 5
"""The number of failed attempts at one sum, with all devices online, that fails the fit."""
_MAX_CACHE_MISSES: Final = 3
_PAUSE_S: Final = (2.0, 60.0)


def get_run(context: RoundContext) -> FitRun:
    """Return the progress of an open round's fit."""
    return context.changes.require(FIT, context.round.round_id)


def update_run(context: RoundContext, **fields: Any) -> FitRun:
    """Update fields of a fit's progress, and return it."""
    run = replace(get_run(context), **fields)
    context.changes.put(FIT, context.round.round_id, run)
    return run


def get_reports(context: RoundContext) -> SumReports:
    """Return the reports about the current attempt."""
    return context.changes.get(SUM_REPORTS, context.round.round_id) or SumReports()


def request_of(context: RoundContext) -> ExperimentStart:
    """Return the request of the experiment that runs a fit."""
    experiment = experiment_of(context)
    assert experiment is not None
    return experiment.request


def sum_limit_s(context: RoundContext) -> float:
    """Return the seconds that one sum may take, including its retries and offline devices."""
    policy = context.round.policy
    return policy.deadline_s or policy.timeout_s


def attempt_timeout_s(context: RoundContext) -> float:
    """Return the deadline of an attempt's tasks, which grows in case a device is slow."""
    timeout_s: float = context.round.policy.timeout_s * 2 ** get_run(context).strikes
    return min(timeout_s, sum_limit_s(context))


def offline_devices(context: RoundContext) -> list[str]:
    """Return the fit's devices that are offline."""
    return [name for name in context.invited if context.is_offline(name)]


def check_at(context: RoundContext, at: float) -> None:
    """Schedule the fit's next check."""
    context.emit(SetTimer(f"{TIMER}/{context.round.round_id}", at))


def begin_attempt(context: RoundContext) -> None:
    """Sum the checkpoint's query under a new id or, without a checkpoint, create one."""
    round_id, before = context.round.round_id, get_run(context)
    discard_attempt(context)
    # The time keeps ids unique after a restore from backup.
    sum_id = derive_id(round_id, f"s{before.attempts + 1}-{int(context.at):x}")
    tasks = lingering.choose_tasks(context, before, get_reports(context), sum_id)
    if tasks is None or tasks != before.lingering:
        forget_tasks(context)
    update_run(
        context,
        sum_id=sum_id,
        attempts=before.attempts + 1,
        attempted_at=context.at,
        retry_at=None,
        lingering=tasks,
        is_full=bool(before.retries) or before.cache_misses >= _MAX_CACHE_MISSES,
    )
    send_attempt(context)
    check_at(context, context.at + FIRST_CHECK_S)


def _last_fit_topic(context: RoundContext) -> str | None:
    """Return the topic of the model's last fitted version, or None if it has none."""
    index, round_ = context.changes.require(kinds.MODEL_INDEX, ""), context.round
    line = index.models.get(model_name(unquantized_topic(round_.model_uri)))
    last_fit = find_last_fit(line, round_.origin.requester) if line and line.versions else None
    return last_fit.topic if last_fit and last_fit.version else None


def send_attempt(context: RoundContext) -> None:
    """Send the current attempt's request. A repeat has the same bytes, so it launches nothing."""
    round_, run, request = context.round, get_run(context), request_of(context)
    if run.checkpoint is None:
        if context.changes.get(kinds.MODEL_INDEX, "") is None:
            return  # The next check repeats the attempt.
        hyperparams, last_fit = fit_hyperparams(request.hyperparams), _last_fit_topic(context)
        context.emit(StartFit(round_.round_id, run.sum_id, round_.model_uri, hyperparams, last_fit))
        return
    start = FitSumStart(
        round_id=round_.round_id,
        sum_id=run.sum_id,
        image=request.histogram_image or "",
        dataset="",
        devices=run.devices,
        masked=round_.policy.is_summed,
        timeout_s=attempt_timeout_s(context),
        linger_s=lingering.LINGER_S if run.lingering else None,
        continues=run.launch_id if run.is_follow_up else None,
    )
    spool = run.checkpoint.spool
    context.emit(LaunchSum(round_.round_id, start, spool, run.is_full, round_.origin.requester))


def discard_attempt(context: RoundContext) -> None:
    """Delete the current attempt's answers here and its total at the sum server."""
    run = get_run(context)
    if run.answers:
        context.emit(DropSpools(tuple(run.answers.values())))
        update_run(context, answers={})
    if run.sum_id and context.round.policy.is_summed:
        context.emit(build_secure_total_request(SUM_DISCARD, run.sum_id))


def forget_tasks(context: RoundContext) -> None:
    """Stop following the current attempt's tasks, and let them end if they linger."""
    lingering.release_tasks(context, get_run(context))
    update_run(context, lingering=None)
    context.changes.put(SUM_REPORTS, context.round.round_id, None)


def request_total(context: RoundContext) -> Publish:
    """Build the request to resend the current attempt's total, if the sum server has it."""
    return build_secure_total_request(SUM_RESEND, get_run(context).sum_id)


def cancel_tasks(context: RoundContext) -> None:
    """Cancel the current attempt's unfinished tasks, and with them its secure sum."""
    tasks = get_reports(context).tasks.values()
    context.emit(*(build_cancel_request(t, ABANDON_SUM) for t in tasks if not t.status.final))


def retry(
    context: RoundContext, error: str, *, may_be_cache_miss: bool = False, is_lost: bool = False
) -> None:
    """Give up the current attempt, and replace it after a pause or fail the fit.

    A follow-up that `is_lost` does not count as a failure, because nothing resends its messages.
    """
    run = get_run(context)
    if run.retry_at is not None or run.is_answered:
        return
    cancel_tasks(context)
    is_cache_miss = may_be_cache_miss and not run.is_full
    run = update_run(
        context,
        retry_at=context.at + backoff(run.retries + 1, *_PAUSE_S),
        retries=run.retries + 1,
        strikes=run.strikes + (not (is_cache_miss or is_lost or offline_devices(context))),
        lost_follow_ups=run.lost_follow_ups + is_lost,
        cache_misses=run.cache_misses + is_cache_miss,
        last_error=error,
    )
    context.emit(note("fit.sum_failed", "info", sum=run.sum_id, why=error))
    if run.strikes >= MAX_STRIKES:
        update_run(context, failure=f"a sum failed {MAX_STRIKES} times; the last error: {error}")
    elif is_cache_miss:
        begin_attempt(context)
    else:
        check_at(context, run.retry_at or context.at)
