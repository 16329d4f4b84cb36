"""The causes and remedies of candidates that have no score (EXP-098).

The reason for every `unscored` decision is a cause, then a semicolon and a remedy.
"""

from typing import NamedTuple

from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.planning.removed_devices import list_removed
from roost.coordinator.core.round.context import RoundContext
from roost.protocol.round.objective import metric_of
from roost.protocol.round.promotion import PromotionOutcome
from roost.protocol.round.refusals import NOT_MEASURED


class Explanation(NamedTuple):
    """The reason why an experiment's last candidate has no score, and what to do about it."""

    cause: str
    remedy: str


def has_more_candidates(experiment: Experiment) -> bool:
    """Return whether an experiment continues after the comparison that it is running."""
    is_reached = experiment.comparison is not None and experiment.comparison.reached is not None
    return not (
        experiment.is_stopping or is_reached or experiment.rounds_ended == experiment.rounds
    )


def describe_missing_score(
    experiment: Experiment, context: RoundContext, objective: str | None
) -> str:
    """Return why an evaluation round of a comparison has no score, and the remedy."""
    round_, request = context.round, experiment.request
    restart = "start a new experiment"
    if has_more_candidates(experiment):
        restart = f"run `roost experiment stop {experiment.experiment_id}`, and {restart}"
    device = request.test_on
    if device in list_removed(context.changes):
        return f"the test device {device} was removed; {restart} with another `--test-on` device"
    if round_.outcome.reason != NOT_MEASURED.name:
        return (
            f"not every device reported {metric_of(objective or 'accuracy or loss')} for "
            f"{round_.model_uri}; run `roost round show {round_.round_id}`"
        )
    if device is not None:
        return (
            f"the test device {device} has no samples; add samples there, or {restart} with "
            "another `--test-on` device"
        )
    if "holdout" in request.hyperparams:
        holdout = "a larger `holdout`"
    else:
        holdout = "`--set holdout=0.1`, because a device with under 200 samples holds out none"
        restart = (
            f"wait for more rows, or {restart}" if has_more_candidates(experiment) else restart
        )
    return f"no participant has evaluation samples; {restart} with `--test-on DEVICE` or {holdout}"


def explain_open_problem(experiment: Experiment) -> Explanation | None:
    """Explain a running schedule's last decision if it is `unscored`; otherwise return None."""
    decision = experiment.promotion.decision
    if decision is None or decision.outcome != PromotionOutcome.UNSCORED:
        return None
    if experiment.status.final or experiment.request.cron is None:
        return None
    cause, _, remedy = decision.text.partition("; ")
    remedy = remedy or f"run `roost experiment show {experiment.experiment_id}`"
    return Explanation(cause, remedy[0].upper() + remedy[1:])
