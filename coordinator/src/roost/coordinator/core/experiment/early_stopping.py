"""Early stopping: whether an experiment has met a stopping criterion (EXP-008)."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from roost.coordinator.core.experiment.state import Experiment, Patience
from roost.coordinator.core.model.scores import Score, improvement
from roost.protocol.round.messages import Until
from roost.protocol.round.objective import metric_of, sign_of


def check_stopping_criteria(
    experiment: Experiment, metrics: Mapping[str, float], at: float
) -> tuple[Experiment, str | None]:
    """Track an experiment's best score, and check whether it should stop early.

    Return the experiment with the reason to stop, if there is one.

    Args:
        experiment: The experiment after a completed round.
        metrics: The metrics of the most recently evaluated version.
        at: The current time in epoch seconds.
    """
    until = experiment.request.until
    if until is None:
        return experiment, None
    if metrics and (score := experiment.results.latest):
        experiment = _track_patience(experiment, score)
    return experiment, next(
        (text for _, text in _criteria_met(experiment, until, metrics, at)), None
    )


def find_lasting_criteria(experiment: Experiment) -> list[str]:
    """Return the fields of `until` that are met, and would be even with new time and patience."""
    until, score = experiment.request.until or Until(), experiment.results.latest
    met = _criteria_met(experiment, until, score.metrics if score else {}, 0.0)
    return [name for name, _ in met if name in ("target", "accuracy", "loss", "megabytes")]


def _track_patience(experiment: Experiment, score: Score) -> Experiment:
    """Count a round without improvement, or restart the count. Ignore an incomparable score."""
    results, signed = experiment.results, sign_of(score.objective) * score.value
    # Stored: 0.3.0
    if (
        experiment.patience.best is not None and results.last_gain is None
    ):  # from an earlier release
        gain: float | None = signed - experiment.patience.best
    else:
        gain = improvement(None if experiment.patience.best is None else results.last_gain, score)
    if gain is None or gain <= 0:
        count = experiment.patience.rounds_without_gain + (gain is not None)
        return replace(experiment, patience=Patience(experiment.patience.best, count))
    return replace(experiment, patience=Patience(signed), results=replace(results, last_gain=score))


def _criteria_met(
    experiment: Experiment, until: Until, metrics: Mapping[str, float], at: float
) -> Iterator[tuple[str, str]]:
    """Yield the field and a description of each stopping criterion that is met."""
    score, target = experiment.results.latest if metrics else None, until.target
    is_leading = (
        not experiment.patience.rounds_without_gain and score == experiment.results.last_gain
    )
    if (
        score
        and is_leading
        and target is not None
        and sign_of(score.objective) * (score.value - target) >= 0
    ):
        yield (
            "target",
            f"{metric_of(score.objective)} {score.value:.4g} reached the target of {target:g}",
        )
    if score and score.has_gaps and not is_leading:
        metrics = {}  # A mean must not reach its target by omitting a NaN.
    accuracy, loss = metrics.get("accuracy"), metrics.get("loss")
    if accuracy is not None and until.accuracy is not None and accuracy >= until.accuracy:
        yield "accuracy", f"accuracy {accuracy:.4g} reached the target of {until.accuracy:g}"
    if loss is not None and until.loss is not None and loss <= until.loss:
        yield "loss", f"loss {loss:.4g} reached the target of {until.loss:g}"
    if until.patience is not None and experiment.patience.rounds_without_gain >= until.patience:
        yield (
            "patience",
            f"no improvement in {experiment.patience.rounds_without_gain} consecutive rounds",
        )
    if until.seconds is not None and at - experiment.timing.started_at >= until.seconds:
        yield "seconds", f"reached the time limit of {until.seconds:g} s"
    if until.megabytes is not None and experiment.traffic >= until.megabytes * 1e6:
        yield "megabytes", f"reached the traffic limit of {until.megabytes:g} MB"
    if experiment.patience.best is None and experiment.completed == experiment.rounds:
        objective = experiment.results.objective
        metric = metric_of(objective) if objective else "accuracy or loss"
        yield "", f"no participant reported {metric}"
