"""The coordinator's side of the noisy row count: its round and its stored state (EXP-064)."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from roost.coordinator.core import kinds
from roost.coordinator.core.status import STATUS
from roost.coordinator.core.submission.context import SubmissionContext
from roost.protocol.round.messages import EvaluationStart, RoundComplete
from roost.protocol.round.planning.base_version import restarts_accounting
from roost.protocol.round.planning.budget_limits import BudgetLimits
from roost.protocol.round.planning.dp_planning import TOO_FEW_ROWS
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.planning.request_validation import find_promotion_error
from roost.protocol.round.planning.row_count import RowCount
from roost.protocol.round.preparation import PreparationError, WaitReason
from roost.protocol.round.privacy import DP_SGD, dp_sgd_of
from roost.protocol.round.topics import ROUND_EVALUATE
from roost.protocol.task.privacy_budgets import Budget
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import WARNING


def start_row_count(context: SubmissionContext) -> None:
    """Check the budgets as they are now, and request the noisy row count.

    Raises:
        PreparationError: If the model or the devices have too little privacy budget left, or the
            noise would leave a promotion without scores.
    """
    request, known, devices = context.request, context.fleet.proplets, context.devices
    if problem := find_promotion_error(request):
        raise PreparationError(problem)
    mount = dataset_name(request)
    budgets = {
        name: known[name].capabilities.budget_details[mount]
        for name in (*devices, *(request.reserve or ()))
        if name in known and mount in known[name].capabilities.budget_details
    }
    count = _build_row_count(context, devices, budgets)
    if not count.is_fresh:
        spent_beside = context.changes.require(STATUS, "").spent_beside
        count = replace(count, carried=spent_beside.get(context.experiment.model_uri, ()))
    count = count.check(context.notify)
    start = count.build_request(context.derive_request_id("rows-"))
    context.update(row_count=start.encode().decode(), budgets=count.limits.budgets)
    message = f"waiting for noisy row counts from {abbreviate_names(devices)}"
    context.wait(WaitReason.ROW_COUNT, dict.fromkeys(devices, "working"), message)
    context.send(ROUND_EVALUATE.template, start.encode())


def await_row_count(context: SubmissionContext, payload: str) -> bool:
    """Give the request its calibrated DP-SGD settings; return False while the count runs.

    Raises:
        PreparationError: If the devices reported no row counts, or no noise is strong enough.
    """
    start = EvaluationStart.decode(payload.encode())
    stored = context.changes.get(kinds.OUTCOME, start.round_id)
    if stored is None:
        if context.changes.get(kinds.ROUND, start.round_id) is None:
            context.send(ROUND_EVALUATE.template, payload.encode())
        return False
    count = _build_row_count(context, start.participants, context.submission.budgets)
    calibration = count.calibrate(start, RoundComplete.decode(stored.payload.encode()))
    for notice in calibration.notices:
        code = TOO_FEW_ROWS if notice.level == WARNING else notice.code
        context.notify(notice.text, notice.level, code)
    context.update_request(epsilon=None, hyperparams=calibration.hyperparams)
    context.store_request()
    return True


def _build_row_count(
    context: SubmissionContext, devices: Sequence[str], budgets: Mapping[str, Budget]
) -> RowCount:
    """Describe the count on the current devices, even if the request selects them for each round.

    A resumed experiment retains its epsilon, delta and clipping norm. Its stored request keeps the
    earlier noise until the count has ended, so that it stays private if the count fails.
    """
    experiment, request = context.experiment, context.request
    epsilon, hyperparams, skipped = request.epsilon, request.hyperparams, 0
    if epsilon is None:
        dp_sgd = dp_sgd_of(hyperparams)
        assert dp_sgd is not None
        epsilon = dp_sgd.epsilon
        hyperparams = {**hyperparams, DP_SGD: {"clip": dp_sgd.clip, "delta": dp_sgd.delta}}
        # The rounds since the last periodic evaluation count toward the next one.
        skipped = experiment.rounds_ended % (request.evaluate_every or 1)
    assert epsilon is not None
    current = {
        "participants": tuple(devices),
        "k_of_n": min(request.k_of_n, len(devices)),
        "rounds": experiment.rounds - experiment.rounds_ended + skipped,
        "hyperparams": hyperparams,
        "model_uri": experiment.model_uri,
    }
    request = request.model_copy(update=current)
    is_start = not experiment.is_resuming
    return RowCount(
        request,
        epsilon,
        BudgetLimits(request, budgets),
        context.index.find(experiment.model_uri),
        is_fresh=is_start and restarts_accounting(experiment.model_uri, context.preparation.base),
        skipped_rounds=skipped,
    )
