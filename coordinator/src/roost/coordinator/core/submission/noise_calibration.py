"""Calibration of a submitted experiment's DP noise, once its devices can count rows (EXP-064)."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from roost.coordinator.core import kinds
from roost.coordinator.core.status import STATUS
from roost.coordinator.core.submission.context import (
    MAX_NAMES_SHOWN,
    PreparationError,
    SubmissionContext,
)
from roost.protocol.round.messages import (
    EvaluationStart,
    ExperimentStart,
    ModelVersion,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.notices import WARNING
from roost.protocol.round.planning import dp_planning
from roost.protocol.round.planning.base_version import restarts_accounting
from roost.protocol.round.planning.budget_limits import BudgetLimits, OverBudgetError
from roost.protocol.round.planning.dp_calibration import BudgetExhaustedError
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.planning.request_validation import find_promotion_error
from roost.protocol.round.preparation import WaitReason
from roost.protocol.round.privacy import dp_sgd_of
from roost.protocol.round.topics import ROUND_EVALUATE
from roost.wire.name_lists import abbreviate_names


def start_row_count(
    context: SubmissionContext, base: ModelVersion, devices: list[str], epsilon: float
) -> None:
    """Check the budgets as they are now, and request the noisy row count.

    Raises:
        PreparationError: If the model or the devices have too little privacy budget left, or the
            noise would leave a promotion without scores.
    """
    if problem := find_promotion_error(context.request):
        raise PreparationError(problem)
    if base.mechanisms is None:
        raise PreparationError(
            f"{base.topic} was trained without differential privacy, so no epsilon holds for "
            "models derived from it: restart with --fresh"
        )
    request, known = _with_devices(context.request, tuple(devices)), context.fleet.proplets
    mount = dataset_name(request)
    budgets = {
        name: known[name].capabilities.budget_details[mount]
        for name in (*devices, *(request.reserve or ()))
        if name in known and mount in known[name].capabilities.budget_details
    }
    is_fresh = restarts_accounting(base.topic, context.preparation.base)
    status = context.changes.require(STATUS, "")
    carried = () if is_fresh else status.spent_beside.get(base.topic, ())
    limits = BudgetLimits(request, budgets)
    target = dp_planning.build_target(request, epsilon, limits, base.privacy, carried)
    with _explain_budget_errors(context):
        counting = dp_planning.plan_row_count(target)
        limits = limits.select_affordable(target, dp_planning.MIN_EPSILON, context.notify)
    start = dp_planning.build_row_count_request(
        request, context.derive_request_id("rows-"), counting, base.size, is_fresh=is_fresh
    )
    context.update(row_count=start.encode().decode(), budgets=limits.budgets)
    message = f"waiting for noisy row counts from {abbreviate_names(devices, MAX_NAMES_SHOWN)}"
    context.wait(WaitReason.ROW_COUNT, dict.fromkeys(devices, "working"), message)
    context.send(ROUND_EVALUATE.template, start.encode())


def await_row_count(context: SubmissionContext, payload: str) -> bool:
    """Replace the request's epsilon with DP-SGD settings; return False while the count runs.

    Raises:
        PreparationError: If the devices reported no row counts, or no noise is strong enough.
    """
    start = EvaluationStart.decode(payload.encode())
    stored = context.changes.get(kinds.OUTCOME, start.round_id)
    if stored is None:
        if context.changes.get(kinds.ROUND, start.round_id) is None:
            context.send(ROUND_EVALUATE.template, payload.encode())
        return False
    outcome = RoundComplete.decode(stored.payload.encode())
    if outcome.outcome is not RoundStatus.COMPLETED or outcome.privacy is None:
        raise PreparationError(
            f"the devices did not report their noisy row counts: {outcome.message}. "
            f"{dp_planning.SCRIPT_HINT} `roost round show {start.round_id}` has the details"
        )
    request, counting = (
        _with_devices(context.request, start.participants),
        dp_sgd_of(start.hyperparams),
    )
    assert counting is not None
    assert request.epsilon is not None
    limits = BudgetLimits(request, context.submission.budgets)
    target = replace(
        dp_planning.build_target(request, request.epsilon, limits, None, ()), delta=counting.delta
    )
    rows = dp_planning.mean_row_count(outcome)
    with _explain_budget_errors(context):
        target, plan = dp_planning.plan_training(
            target, limits, counting, rows, outcome.updates, outcome.privacy.gaussian
        )
    for notice in (
        *dp_planning.describe_plan(request, plan, rows, "row", is_table=False),
        *dp_planning.describe_evaluation_cost(target, plan),
    ):
        code = dp_planning.TOO_FEW_ROWS if notice.level == WARNING else notice.code
        context.notify(notice.text, notice.level, code)
    context.update_request(epsilon=None, hyperparams=plan.hyperparams)
    context.store_request()
    return True


def _with_devices(request: ExperimentStart, devices: tuple[str, ...]) -> ExperimentStart:
    """Return a request that names the current devices, even if it selects them for each round."""
    return request.model_copy(
        update={"participants": devices, "k_of_n": min(request.k_of_n, len(devices))}
    )


@contextmanager
def _explain_budget_errors(context: SubmissionContext) -> Iterator[None]:
    try:
        yield
    except OverBudgetError as error:
        raise PreparationError(str(error)) from None
    except BudgetExhaustedError:
        raise PreparationError(
            f"earlier rounds on {context.experiment.model_uri} leave nothing of epsilon "
            f"{context.request.epsilon:g}: use a larger one, or restart with --fresh"
        ) from None
