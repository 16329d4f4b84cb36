"""The privacy target of a request, and the explanation of the DP-SGD settings that meet it."""

import math
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from roost.protocol.round.messages import ExperimentStart, RoundPolicy, RoundStart
from roost.protocol.round.notices import Notice
from roost.protocol.round.planning import dp_calibration
from roost.protocol.round.planning.budget_limits import BudgetLimits
from roost.protocol.round.planning.evaluation_rounds import has_holdout
from roost.protocol.round.planning.quorum import TrainingRequest
from roost.protocol.round.privacy import (
    DEFAULT_DELTA,
    DP_SGD,
    DpSgd,
    Mechanisms,
    Spent,
    format_epsilon,
)
from roost.protocol.task.runtimes import PROGRAM_SCHEME

MIN_EPSILON: Final = 0.1
TOO_FEW_ROWS: Final = "too_few_rows"
"""The code of the coordinator's notice that the noise will cost much accuracy."""


def build_target(
    order: TrainingRequest,
    epsilon: float,
    limits: BudgetLimits,
    base: Spent | None,
    carried: Mechanisms,
) -> dp_calibration.PrivacyTarget:
    """Return a script's target, given the spend of its base version and of other rounds on it."""
    deltas = [limit.delta for limit in (base, *limits.budgets.values()) if limit is not None]
    return dp_calibration.PrivacyTarget(
        epsilon,
        order.hyperparams.get(DP_SGD, {}).get("delta") or min([DEFAULT_DELTA, *deltas]),
        (*(base.gaussian if base else ()), *carried),
        *_count_rounds(order),
        measures_last=_evaluates_last(order),
        devices=order.k_of_n,
        hyperparams=order.hyperparams,
    )


def plan_row_count(target: dp_calibration.PrivacyTarget) -> DpSgd:
    """Return the settings of the noisy row count.

    Raises:
        BudgetExhaustedError: If the count would leave nothing for training.
    """
    counting = dp_calibration.noisy_row_count_settings(target)
    dp_calibration.calibrate(replace(target, before=(*target.before, *counting.mechanisms())), 1)
    return counting


def count_remaining_releases(request: ExperimentStart, rounds_ended: int, rounds: int) -> int:
    """Return the number of noisy training and evaluation rounds that `rounds` more rounds need."""
    # The rounds since the last periodic evaluation count toward the next one.
    skipped = rounds_ended % (request.evaluate_every or 1)
    _, evaluations = _count_rounds(request.model_copy(update={"rounds": rounds + skipped}))
    return rounds + evaluations + (_evaluates_last(request) and has_holdout(request))


def _count_rounds(order: RoundStart | ExperimentStart) -> tuple[int, int]:
    """Return the number of training rounds, and of evaluation rounds on participants' rows."""
    if not isinstance(order, ExperimentStart):
        return 1, 0
    planned = math.ceil(order.rounds / (order.evaluate_every or 1))
    held_out = planned if order.evaluate_every else 0
    tests = planned if order.test_on in order.participants else 0
    comparisons = 0
    if order.promote and (tests or order.test_on is None):
        comparisons = planned if order.cron else 1
    return order.rounds, held_out + tests + 2 * comparisons


def _evaluates_last(order: RoundStart | ExperimentStart) -> bool:
    """Return whether the final model may be evaluated by default; scripts cannot under DP."""
    has_guest = any(not image.startswith(PROGRAM_SCHEME) for image in order.task_wasm_image.split())
    return isinstance(order, ExperimentStart) and not order.evaluate_every and has_guest


def describe_plan(
    order: RoundPolicy, plan: dp_calibration.DpPlan, rows: float, unit: str, *, is_table: bool
) -> Iterator[Notice]:
    """Yield notices that describe the chosen DP-SGD settings and their cost in accuracy."""
    dp_sgd, lr = plan.dp_sgd, plan.hyperparams.get("lr")
    yield Notice.info(
        f"each round has {dp_sgd.steps} steps of about {dp_sgd.rate * rows:,.0f} {unit}s, with "
        f"gradients clipped to {dp_sgd.clip:g}, noise multiplier {dp_sgd.noise:g}"
        f"{f' and lr {lr}' if lr else ''}; delta is {dp_sgd.delta:g}"
    )
    cost = describe_accuracy_cost(plan, rows, unit, is_table=is_table)
    if plan.is_too_noisy:
        yield Notice.warning(cost)
    elif not is_table:
        yield Notice.info(cost)
    is_too_noisy = plan.hyperparams.get("holdout") == 0 and "holdout" not in order.hyperparams
    if is_too_noisy and not getattr(order, "test_on", None):
        yield Notice.info(
            "accuracy is not evaluated, as it would be mostly noise; use a test set (--test-on)"
        )


def describe_evaluation_cost(
    target: dp_calibration.PrivacyTarget, plan: dp_calibration.DpPlan
) -> Iterator[Notice]:
    """Yield a notice that breaks down the epsilon, if evaluation rounds consume part of it."""
    is_automatic = target.measures_last and plan.hyperparams.get("holdout") != 0
    if not (evaluations := target.measurings + is_automatic):
        return
    training, total = (
        format_epsilon(target.epsilon_spent(plan.dp_sgd.mechanisms(target.rounds + extra)))
        for extra in (0, evaluations)
    )
    text = (
        f"training brings epsilon to {training}, and "
        f"{evaluations:,} evaluation round{'s' * (evaluations != 1)} to {total}"
    )
    if is_automatic:
        text += (
            ". The last version is evaluated even if the experiment fails or is stopped; "
            "`--set holdout=0` turns that off"
        )
    yield Notice.info(text)


def describe_accuracy_cost(
    plan: dp_calibration.DpPlan, rows: float, unit: str, *, is_table: bool
) -> str:
    """Describe the accuracy that the noise costs, given the mean rows per device."""
    about = f"about {float(f'{rows:.2g}'):,.0f} {unit}s per device"
    if is_table:
        return (
            f"{about} are too few for this epsilon: predictions will be noisy, and probabilities "
            "may be poorly calibrated. More devices would help"
        )
    lost = (
        f"MNIST loses about {plan.accuracy_points_lost} points of accuracy (simpler tasks lose "
        "less)"
    )
    if not plan.is_too_noisy:
        return f"with {about} and this noise, {lost}"
    return f"{about} are too few for this epsilon: at this size {lost}. More devices would help"
