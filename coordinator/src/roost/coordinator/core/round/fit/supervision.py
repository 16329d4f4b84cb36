"""The periodic check of a fit whose sum is late: it recovers lost messages and reports waits."""

from typing import Final

from roost.chassis.effects import Publish
from roost.coordinator.core import kinds
from roost.coordinator.core.planning.device_readiness import has_all_device_states
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.fit import attempts
from roost.coordinator.core.round.fit.effects import AdvanceFit
from roost.coordinator.core.round.fit.lingering import LINGER_S, MAX_LOST_FOLLOW_UPS
from roost.coordinator.core.round.task_tracking import FIRST_CHECK_S, MAX_CHECK_INTERVAL_S
from roost.coordinator.core.round.waiting import REPORT_AFTER_S
from roost.protocol.round.topics import FIT_START
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import RESEND
from roost.wire.name_lists import abbreviate_names

_MARGIN_S: Final = 80.0
"""The time after its tasks' deadline in which an attempt is unmasked or reported as failed."""
_UNBOUND: Final = (
    f"no workload binding handles {FIT_START.template}. Copy Roost's "
    "workloads/trees.toml into its folder of bindings, and run `roost workload reload`"
)


def apply_answers(context: RoundContext) -> None:
    """Advance the fit by the current attempt's complete answers."""
    run = attempts.get_run(context)
    assert run.checkpoint is not None
    answers = tuple(run.answers.values())
    context.emit(AdvanceFit(context.round.round_id, run.sum_id, run.checkpoint, answers))


def check(context: RoundContext) -> None:
    """Repeat what may have been lost, retry a failed sum, or fail the fit at the sum's limit."""
    run, limit_s = attempts.get_run(context), attempts.sum_limit_s(context)
    waited_s = context.at - run.waits_since
    attempts.check_at(
        context, context.at + min(MAX_CHECK_INTERVAL_S, max(FIRST_CHECK_S, waited_s / 4))
    )
    if not has_all_device_states(context.changes):
        return  # Without a connection, requests would only queue up. A total may be waiting.
    is_overdue = waited_s >= limit_s + _MARGIN_S
    if is_overdue and context.at >= _connected_at(context) + _MARGIN_S:
        hint = "; allow more time with --round-time (`timeout_s`)"
        failure = f"a sum timed out after {limit_s:g} s, {describe_wait(context)}{hint}"
        attempts.update_run(context, failure=failure)
        return
    if run.is_answered:
        apply_answers(context)
    elif run.retry_at is None:
        _check_attempt(context)
    elif not attempts.offline_devices(context):
        if context.at >= run.retry_at:
            attempts.begin_attempt(context)
        else:
            attempts.check_at(context, run.retry_at)
    is_notable = attempts.offline_devices(context) or waited_s >= REPORT_AFTER_S
    context.update_group("timing", wait_status=describe_wait(context) if is_notable else None)


def _connected_at(context: RoundContext) -> float:
    assert context.connection is not None
    return context.connection.connected_at


def _check_attempt(context: RoundContext) -> None:
    run, reports = attempts.get_run(context), attempts.get_reports(context)
    rejection = context.changes.get(kinds.REJECTED_START, reports.sha256)
    ends_at = run.attempted_at + attempts.attempt_timeout_s(context) + _MARGIN_S
    if run.is_follow_up and rejection is not None:
        attempts.retry(context, f"the manager rejected it: {rejection.reason}", is_lost=True)
        attempts.update_run(context, lost_follow_ups=MAX_LOST_FOLLOW_UPS)
    elif run.is_follow_up:
        _request_answers(context)
        if context.at >= run.attempted_at + LINGER_S:
            attempts.retry(context, f"no total came within {LINGER_S:g} s", is_lost=True)
    elif not reports.tasks and context.changes.get(kinds.UNBOUND, FIT_START.template):
        attempts.update_run(context, failure=_UNBOUND)
    elif not reports.tasks and rejection is not None:
        attempts.update_run(context, failure=f"the manager rejected a sum: {rejection.reason}")
    elif run.checkpoint is None or not reports.tasks:
        attempts.send_attempt(context)
    elif context.at >= ends_at:
        _request_answers(context)
        attempts.retry(context, f"timed out {describe_wait(context)}")
    else:
        _request_answers(context)


def _request_answers(context: RoundContext) -> None:
    """Request a total that was unmasked, or the answers that were sent, but have not arrived."""
    if context.round.policy.is_summed:
        context.emit(attempts.request_total(context))
        return
    run = attempts.get_run(context)
    context.emit(
        *(
            Publish(RESEND.format(task_id=task.task_id), expiry_s=_MARGIN_S, durable=False)
            for name, task in attempts.get_reports(context).tasks.items()
            if task.status is TaskStatus.SUCCEEDED and name not in run.answers
        )
    )


def describe_wait(context: RoundContext) -> str:
    """Name the devices or the service that a fit waits for."""
    run, tasks = attempts.get_run(context), attempts.get_reports(context).tasks
    culprits = [f"{name} (offline)" for name in attempts.offline_devices(context)] or [
        f"{name} ({task.activity})" for name, task in tasks.items() if not task.status.final
    ]
    if not (culprits or context.round.policy.is_summed or run.retry_at is not None):
        culprits = [f"{name} (answer not received)" for name in tasks if name not in run.answers]
    whom = abbreviate_names(culprits)
    if not whom and run.retry_at is not None:
        return f"waiting to retry a sum after {run.last_error}"
    if run.checkpoint is None:
        whom = "the base model; is the model server running?"
    elif not whom:
        total = "the total; is the sum server running?"
        total = total if context.round.policy.is_summed else "the coordinator to add the answers"
        whom = total if tasks else "the manager; is it running?"
    return f"waiting for {whom}"
