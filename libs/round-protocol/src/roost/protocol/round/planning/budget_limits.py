"""Checks that a private request fits into its devices' privacy budgets (BUDGET-024)."""

import math
from bisect import bisect_left
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Final, Self

from roost.protocol.round.messages import ExperimentStart
from roost.protocol.round.planning import dp_calibration
from roost.protocol.round.planning.quorum import TrainingRequest, dataset_name, has_quorum
from roost.protocol.round.preparation import PreparationError
from roost.protocol.round.privacy import DP_SGD, Mechanisms, merge_mechanisms
from roost.protocol.task.accounting import Renyi
from roost.protocol.task.privacy_budgets import Budget
from roost.wire.name_lists import abbreviate_names

_STEPS: Final = 10_000
"""Spreading the estimate over many steps keeps its noise in the range that calibration searches."""
_REDUCTION: Final = 0.99
"""The factor by which epsilon is lowered until a plan fits."""


class OverBudgetError(PreparationError):
    """Too few devices have enough privacy budget for a request."""


@dataclass(frozen=True)
class BudgetLimits:
    """A check of a training request against the privacy budgets of its devices.

    Attributes:
        request: The request, complete except for its noise.
        budgets: The budget of its data on each participant and reserve device that has one.
    """

    request: TrainingRequest
    budgets: Mapping[str, Budget]

    def select_affordable(
        self, wish: dp_calibration.PrivacyTarget, least: float, warn: Callable[[str], None]
    ) -> Self:
        """Reject a request that would exhaust too many devices' privacy budgets, before it runs.

        The noise is calibrated so that the row count, the training rounds and the evaluations
        together spend the whole epsilon. Their cost is therefore known before the rows are counted.

        Args:
            wish: The target.
            least: The smallest epsilon that may be recommended.
            warn: Receives warnings.

        Returns:
            The check for the devices that can afford the request.

        Raises:
            OverBudgetError: If too few can. The message states the largest epsilon that fits.
        """
        if not self.budgets:
            return self
        cost = _estimate_cost(wish)
        short = self._devices_over_budget(cost)
        if not self._can_finish(short):
            raise OverBudgetError(self._explain(wish, short, self._largest_epsilon(wish, least)))
        # A device may be sampled more often than the average.
        if at_risk := [name for name, budget in self.budgets.items() if not budget.allows(cost)]:
            warn(
                f"the privacy budget on {abbreviate_names(at_risk)} may run out "
                "before the last round"
            )
        able = {name: budget for name, budget in self.budgets.items() if name not in short}
        return replace(self, budgets=able)

    def fit_plan_to_budgets(
        self, wish: dp_calibration.PrivacyTarget, rows: float, counted: Mechanisms
    ) -> dp_calibration.DpPlan:
        """Return a request's DP-SGD settings, with slightly more noise if a budget needs it.

        Subsampling makes the exact cost differ a little from the estimate that was accepted.

        Args:
            wish: The target, with the row count among what was spent before.
            rows: The average number of rows on a device.
            counted: The cost of the row count, which `budgets` does not include yet.

        Raises:
            BudgetExhaustedError: If no noise is strong enough.
        """
        plan, lowered = dp_calibration.calibrate(wish, rows), wish
        while self.budgets and self._devices_over_budget(
            dp_calibration.privacy_cost((*counted, *_planned_releases(wish, plan)))
        ):
            lowered = replace(lowered, epsilon=lowered.epsilon * _REDUCTION)
            plan = dp_calibration.calibrate(lowered, rows)
        # A repeated command is recognized by the epsilon that it asked for.
        dp_sgd = plan.dp_sgd.model_copy(update={"epsilon": wish.epsilon})
        hyperparams = {**plan.hyperparams, DP_SGD: dp_sgd.model_dump()}
        return replace(plan, dp_sgd=dp_sgd, hyperparams=hyperparams)

    def _devices_over_budget(self, cost: Renyi) -> set[str]:
        """Return the devices whose privacy budget cannot cover their expected share of a cost."""
        request, share = self.request, 1.0
        if isinstance(request, ExperimentStart) and request.participants_per_round:
            turns = request.rounds * request.participants_per_round / len(request.participants)
            share = min(1.0, math.ceil(turns) / request.rounds)
        cost = tuple(share * value for value in cost)
        return {name for name, budget in self.budgets.items() if not budget.allows(cost)}

    def _can_finish(self, short: set[str]) -> bool:
        request = self.request
        if isinstance(request, ExperimentStart):
            if request.test_on in short:
                return False
            if request.at_least is not None:
                # A device with an exhausted budget is still invited, so nobody waits for others.
                at_least = min(request.at_least, len(request.participants))
                request = request.model_copy(update={"among": None, "at_least": at_least})
        return has_quorum(request, short)

    def _largest_epsilon(self, target: dp_calibration.PrivacyTarget, least: float) -> float | None:
        """Return the largest two-decimal epsilon that enough devices can afford, or None."""

        def fits(hundredths: int) -> bool | None:
            try:
                cost = _estimate_cost(replace(target, epsilon=hundredths / 100))
            except dp_calibration.BudgetExhaustedError:
                return None  # The model has already spent this much.
            return self._can_finish(self._devices_over_budget(cost))

        candidates = range(round(100 * least), math.ceil(100 * target.epsilon))
        count = bisect_left(candidates, 1, key=lambda value: fits(value) is False)
        return candidates[count - 1] / 100 if count and fits(candidates[count - 1]) else None

    def _explain(
        self, target: dp_calibration.PrivacyTarget, short: set[str], largest: float | None
    ) -> str:
        names, mount = sorted(short), dataset_name(self.request)
        spent = abbreviate_names([f"{name}: {self.budgets[name].describe()}" for name in names])
        advice = (
            "No epsilon fits: choose other devices with --on (`participants`)"
            if largest is None
            else f"The largest epsilon that fits is {largest:g}: use --epsilon {largest:g}"
        )
        return (
            f"epsilon {target.epsilon:g} exceeds the remaining privacy budget of {mount!r} "
            f"({spent}); nothing was spent. {advice}, or ask the owners for a larger budget"
        )


def _estimate_cost(target: dp_calibration.PrivacyTarget) -> Renyi:
    """Return the Rényi privacy cost of using up a target's remaining epsilon, without subsampling.

    Raises:
        BudgetExhaustedError: If nothing remains.
    """
    multiplier = target.min_noise_multiplier(
        lambda candidate: merge_mechanisms((candidate, 1.0, _STEPS))
    )
    return dp_calibration.privacy_cost(merge_mechanisms((multiplier, 1.0, _STEPS)))


def _planned_releases(
    target: dp_calibration.PrivacyTarget, plan: dp_calibration.DpPlan
) -> Mechanisms:
    """Return the DP mechanisms (noisy sums) of all planned training and evaluation rounds."""
    evaluates_last = target.measures_last and plan.hyperparams.get("holdout") != 0
    return plan.dp_sgd.mechanisms(target.rounds + target.measurings + evaluates_last)
