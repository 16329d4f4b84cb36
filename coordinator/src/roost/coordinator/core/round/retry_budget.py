"""The check that a retry leaves a device enough privacy budget to finish (DP-020)."""

import math

from roost.coordinator.core import kinds
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.objective import experiment_of
from roost.protocol.round.budget_limits import BudgetLimits
from roost.protocol.round.dp_calibration import privacy_cost
from roost.protocol.round.dp_planning import build_target
from roost.protocol.round.evaluation_rounds import has_holdout
from roost.protocol.round.messages import RoundStart
from roost.protocol.round.quorum import dataset_name


def can_afford_retry(context: RoundContext, proplet_id: str) -> bool:
    """Return whether a device's budget covers this round again, and the rounds that follow.

    The device has already charged its ledger for the failed attempt, and reported that.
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
    rest = request.model_copy(update={"rounds": left})
    target = build_target(rest, math.inf, BudgetLimits(rest, {}), None, ())
    planned = target.rounds + target.measurings + (target.measures_last and has_holdout(rest))
    later = planned if context.round.is_evaluation else planned - 1
    devices = len(request.participants)
    return math.ceil(later * min(devices, request.participants_per_round or devices) / devices)
