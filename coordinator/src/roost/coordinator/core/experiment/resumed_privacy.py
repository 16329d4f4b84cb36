"""The rounds and the noise with which a private experiment resumes (EXP-083)."""

from bisect import bisect_left
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from roost.coordinator.core import kinds
from roost.coordinator.core.errors import ResumeError
from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.round.privacy_accounting import add_spend, total_spend
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import ExperimentStart, ModelVersion
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.planning import dp_planning
from roost.protocol.round.planning.budget_limits import BudgetLimits, OverBudgetError
from roost.protocol.round.planning.dp_calibration import BudgetExhaustedError, PrivacyTarget
from roost.protocol.round.planning.dp_planning import count_remaining_releases
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.planning.steps import Occasion, PlanRequest
from roost.protocol.round.privacy import (
    DP_SGD,
    DpSgd,
    Mechanisms,
    dp_sgd_of,
    format_epsilon,
    subtract_mechanisms,
)
from roost.wire.notes import INFO, WARNING

_MUCH_NOISIER: Final = 1.5
"""The growth of the noise multiplier above which the resumed rounds may harm the model."""


@dataclass(frozen=True, slots=True)
class ResumedRounds:
    """The plan for the rest of an experiment.

    Attributes:
        rounds: The number of training rounds.
        hyperparams: Their hyperparameters.
        notices: The explanations of what privacy has changed.
        unrecorded: The experiment's spend that its base version does not carry yet.
    """

    rounds: int
    hyperparams: Mapping[str, Any]
    notices: tuple[Notice, ...] = ()
    unrecorded: Mechanisms = ()


def plan_rounds(
    changes: StateChanges,
    experiment: Experiment,
    base: ModelVersion,
    rounds: int,
    epsilon: float | None,
    *,
    is_extended: bool,
    earlier: ExperimentStart,
) -> ResumedRounds:
    """Fit `rounds` more rounds into the experiment's epsilon, or into the new total `epsilon`.

    `earlier` is the experiment's request before the resume changed its devices.

    Raises:
        ResumeError: If no round fits, or the request and `epsilon` contradict each other.
    """
    request = experiment.request
    dp_sgd = dp_sgd_of(request.hyperparams)
    if dp_sgd is None or base.mechanisms is None:
        if epsilon is not None:
            raise ResumeError(f"{base.topic} was not trained with privacy, so omit --epsilon")
        return ResumedRounds(rounds, request.hyperparams)
    recorded = total_spend(changes, base)
    own = experiment.privacy.gaussian if experiment.privacy else ()
    unrecorded = subtract_mechanisms(own, recorded)
    target = PrivacyTarget(epsilon or dp_sgd.epsilon or 0.0, dp_sgd.delta, (*recorded, *unrecorded))
    spent = f"it has spent epsilon {format_epsilon(target.epsilon_spent())}"
    if epsilon is not None:
        plan = _recalibrate(changes, experiment, dp_sgd, target, rounds, earlier)
    elif is_extended:
        raise ResumeError(f"{spent}, and more rounds need a larger total: add --epsilon")
    elif dp_sgd.epsilon is None:  # The user chose the noise, and declared no total.
        plan = ResumedRounds(rounds, request.hyperparams)
    else:
        plan = _keep_noise(experiment, dp_sgd, target, rounds)
    if not plan.rounds:
        raise ResumeError(
            f"{spent}, so a total of {target.epsilon:g} leaves too little for another round; pass "
            "a larger --epsilon"
        )
    return replace(plan, unrecorded=unrecorded)


def carry_spend(changes: StateChanges, experiment: Experiment, plan: ResumedRounds) -> None:
    """Make the next version inherit everything that the experiment has spent."""
    add_spend(changes, experiment.restored_uri or experiment.model_uri, plan.unrecorded)


def _keep_noise(
    experiment: Experiment, dp_sgd: DpSgd, target: PrivacyTarget, rounds: int
) -> ResumedRounds:
    """Plan as many of the rounds as fit: a failed round and its evaluation have spent a share."""

    def exceeds(count: int) -> bool:
        releases = count_remaining_releases(experiment.request, experiment.rounds_ended, count)
        return target.epsilon_spent(dp_sgd.mechanisms(releases)) > target.epsilon

    fitting = bisect_left(range(1, rounds + 1), 1, key=exceeds)
    text = (
        f"epsilon {target.epsilon:g} covers only {fitting} of the {rounds} remaining rounds, "
        "because the interruption spent part of it; resume with a larger --epsilon for the rest"
    )
    notices = (Notice.of(NoticeCode.RESUMED, text, level=WARNING),) if fitting < rounds else ()
    return ResumedRounds(fitting, experiment.request.hyperparams, notices)


def _recalibrate(
    changes: StateChanges,
    experiment: Experiment,
    dp_sgd: DpSgd,
    target: PrivacyTarget,
    rounds: int,
    earlier: ExperimentStart,
) -> ResumedRounds:
    """Plan the rounds with the noise that uses up a new total; no rounds if none is enough."""
    request = experiment.request
    releases = count_remaining_releases(request, experiment.rounds_ended, rounds)
    warnings: list[str] = []
    try:
        noise = target.min_noise_multiplier(
            lambda value: dp_sgd.model_copy(update={"noise": value}).mechanisms(releases)
        )
        limits = _budget_limits(changes, experiment, request)
        limits.select_affordable(target, dp_planning.MIN_EPSILON, warnings.append)
    except BudgetExhaustedError:
        return ResumedRounds(0, request.hyperparams)
    except OverBudgetError as error:
        raise ResumeError(str(error)) from None
    text = (
        f"with a total epsilon of {target.epsilon:g}, the noise multiplier is now {noise:g} "
        f"instead of {dp_sgd.noise:g}"
    )
    settings = dp_sgd.model_copy(update={"noise": noise, "epsilon": target.epsilon})
    hyperparams = {**request.hyperparams, DP_SGD: settings.model_dump()}
    fields = {**dict(request), "hyperparams": hyperparams}
    if PlanRequest.of(Occasion.RESUME, fields, earlier=earlier).needs_calibration:
        text = (
            f"the total epsilon is now {target.epsilon:g}; the noise follows from a new row count"
        )
    elif noise > _MUCH_NOISIER * dp_sgd.noise:
        warnings.append(f"{text}, which may make the model worse; a larger --epsilon adds less")
    notices = [Notice.of(NoticeCode.RESUMED, line, level=WARNING) for line in warnings]
    return ResumedRounds(
        rounds, hyperparams, tuple(notices) or (Notice.of(NoticeCode.RESUMED, text, level=INFO),)
    )


def _budget_limits(
    changes: StateChanges, experiment: Experiment, request: ExperimentStart
) -> BudgetLimits:
    """Return the check against the owners' budgets on the devices that last took part."""
    devices, mount = request.participants or experiment.devices.ready, dataset_name(request)
    known = (
        (name, changes.get(kinds.PROPLET, name)) for name in (*devices, *(request.reserve or ()))
    )
    budgets = {
        name: info.capabilities.budget_details[mount]
        for name, info in known
        if info and mount in info.capabilities.budget_details
    }
    update = {"participants": devices, "k_of_n": min(request.k_of_n, len(devices))}
    return BudgetLimits(request.model_copy(update=update), budgets)
