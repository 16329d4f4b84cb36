"""The steps from a request's epsilon to its DP-SGD settings, for clients and the coordinator."""

import math
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.messages import (
    EvaluationStart,
    ExperimentStart,
    MeasureOn,
    OnTimeout,
    RoundComplete,
    RoundPolicy,
    RoundStart,
    UpdateType,
)
from roost.protocol.round.notices import Notice
from roost.protocol.round.planning import dp_calibration
from roost.protocol.round.planning.budget_limits import BudgetLimits
from roost.protocol.round.planning.quorum import TrainingRequest
from roost.protocol.round.privacy import (
    DEFAULT_DELTA,
    DP_SGD,
    DpSgd,
    Mechanisms,
    Spent,
    format_epsilon,
)
from roost.protocol.round.timeouts import default_timeout_s
from roost.protocol.round.topics import unquantized_topic
from roost.protocol.task.runtimes import PROGRAM_SCHEME

MIN_EPSILON: Final = 0.1
SCRIPT_HINT: Final = "A script must use `fl.private`, with roost.train from this release."
TOO_FEW_ROWS: Final = "too_few_rows"
"""The code of the coordinator's notice that the noise will cost much accuracy."""
_COUNT_TIMEOUT_S: Final = 120.0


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


def build_row_count_request(
    order: TrainingRequest, name: str, counting: DpSgd, size: int, *, is_fresh: bool
) -> EvaluationStart:
    """Build the round in which devices download a model of `size` bytes and count their rows."""
    is_summed = order.update_type is UpdateType.SUM
    count_timeout_s = default_timeout_s(size, _COUNT_TIMEOUT_S)
    return EvaluationStart(
        round_id=name,
        model_uri=unquantized_topic(order.model_uri),
        task_wasm_image=order.task_wasm_image,
        participants=order.participants,
        hyperparams={**order.hyperparams, DP_SGD: counting.model_dump()},
        k_of_n=min(order.k_of_n, len(order.participants)),
        timeout_s=min(order.timeout_s, count_timeout_s),
        deadline_s=order.deadline_s,
        timeout_is_default=order.timeout_is_default,
        on_timeout=OnTimeout.AGGREGATE,
        max_samples=order.max_samples,
        update_type=UpdateType.SUM if is_summed else None,
        sum_of=order.sum_of,
        measure_on=MeasureOn.ALL,
        restart_accounting=is_fresh or None,
    )


def plan_training(
    target: dp_calibration.PrivacyTarget,
    limits: BudgetLimits,
    counting: DpSgd,
    rows: float,
    devices: int,
    spent: Mechanisms,
) -> tuple[dp_calibration.PrivacyTarget, dp_calibration.DpPlan]:
    """Return the final target and its settings, after `devices` reported `rows` on average.

    Raises:
        BudgetExhaustedError: If no noise is strong enough after the releases in `spent`.
    """
    # With delta = 1 / rows, revealing one entire row would still satisfy the guarantee.
    default_delta = min(target.delta, 10.0 ** -math.ceil(math.log10(rows * devices)))
    delta = target.hyperparams.get(DP_SGD, {}).get("delta") or default_delta
    target = replace(target, before=spent, delta=delta)
    plan = limits.fit_plan_to_budgets(target, rows, counting.mechanisms())
    if _needs_held_out_rows(limits.request) and "holdout" not in target.hyperparams:
        kept = {name: value for name, value in plan.hyperparams.items() if name != "holdout"}
        plan = replace(plan, hyperparams=kept)
    return target, plan


def mean_row_count(outcome: RoundComplete) -> float:
    """Return the rows per device from a completed row count. Noise may have made it negative."""
    return max(1.0, outcome.base_evaluation[NUM_SAMPLES] / outcome.updates)


def _needs_held_out_rows(order: TrainingRequest) -> bool:
    """Return whether a request asks for held-out scores, however noisy they are."""
    return isinstance(order, ExperimentStart) and bool(
        order.evaluate_every or (order.promote and not order.test_on)
    )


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
