"""Learning curves over the rounds of an experiment or the versions of a model."""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import pairwise
from typing import Final, TypeVar

from pydantic import Field
from roost.client.state.entity_summaries import PLOTTED_METRICS
from roost.client.state.read_model import EntityKind, ReadModel
from roost.dashboard.core import experiment_results
from roost.dashboard.core.model_version_history import (
    Metrics,
    VersionRecord,
    experiment_version_history,
    model_name_from_topic,
    trained_version_history,
)
from roost.dashboard.core.rankings import experiment_ranking, index_ranking, model_ranking
from roost.dashboard.core.response_models import Epsilon, ResponseModel, Verdict
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.metric_aggregation import SPREAD, WORST_TENTH
from roost.protocol.round.metric_limits import MAX_METRICS
from roost.protocol.round.topics import EXPERIMENT_STATE

DEFAULT_MAX_POINTS: Final = 500
_DATA_STATISTICS: Final = set(PLOTTED_METRICS) - {"accuracy", "loss"}

Point = TypeVar("Point")


class Curve(ResponseModel):
    """A learning curve as columns of equal length, with a row per round that produced a model."""

    rounds: tuple[int, ...] = Field(
        description="round numbers for an experiment; version numbers for a model"
    )
    round_ids: tuple[str | None, ...] = Field(description="null if the round is no longer retained")
    accuracy: tuple[float | None, ...] = Field(
        description="on held-out samples, evaluated during the following round"
    )
    loss: tuple[float | None, ...] = Field(description="on the same samples as accuracy")
    samples: tuple[int | None, ...] = Field(description="number of samples evaluated")
    training_accuracy: tuple[float | None, ...] = Field(
        description="mean over the participants during training"
    )
    training_loss: tuple[float | None, ...]
    metrics: dict[str, tuple[float | None, ...]] = Field(
        description="a column for every metric on held-out samples, up to 256"
    )
    training_metrics: dict[str, tuple[float | None, ...]] = Field(
        description="a column for every training metric, up to 256"
    )
    test_metrics: dict[str, tuple[float | None, ...]] = Field(
        description="a column for every metric on the test set, up to 256"
    )
    objective: str | None = Field(description="not a column: such as max:val/dice")
    models: tuple[str | None, ...] = Field(description="model topics")
    traffic: tuple[int | None, ...] = Field(description="bytes transferred in the round")
    epsilon: tuple[Epsilon, ...]
    breaks: tuple[int, ...] = Field(
        description="not a column: zero-based indexes of rows whose version does not descend "
        "from that of the previous row, so no line should connect them"
    )
    verdict: Verdict


def experiment_curve(
    site: ReadModel, experiment_id: str, points: int = DEFAULT_MAX_POINTS
) -> Curve:
    """Return an experiment's learning curve.

    Args:
        site: The site's read model.
        experiment_id: The experiment's id.
        points: The maximum number of rounds. Longer curves are downsampled, keeping both ends.
    """
    steps = experiment_version_history(site, experiment_id)
    state = site.read(EXPERIMENT_STATE, ExperimentState, experiment_id)
    ranking = experiment_ranking(site, state) if state else index_ranking(steps)
    verdict = (
        experiment_results.assess_experiment(site, state)
        if state
        else experiment_results.assess_trend(steps, ranking, "after round")
    )
    return _build_curve(steps, points, verdict, ranking.objective)


def model_curve(site: ReadModel, name: str, points: int = DEFAULT_MAX_POINTS) -> Curve:
    """Return a model's learning curve across all experiments and rounds.

    Args:
        site: The site's read model.
        name: The model's name.
        points: The maximum number of versions.
    """
    steps = trained_version_history(site, name)
    if _is_in_training(site, name):
        unbroken = steps[max(_breaks(steps), default=0) :]
        ranking = model_ranking(site, name, unbroken)
        verdict = experiment_results.assess_trend(unbroken, ranking, "at version")
    else:
        ranking = model_ranking(site, name, steps)
        verdict = experiment_results.assess_result(site, steps, ranking, "version")
    return _build_curve(steps, points, verdict, ranking.objective)


def downsample(points: Sequence[Point], max_points: int) -> Sequence[Point]:
    """Downsample a learning curve to evenly spaced points, keeping the first and the last.

    The result has at most `max_points` points.
    """
    if len(points) <= max_points:
        return points
    if max_points == 1:
        return points[-1:]
    step = (len(points) - 1) / (max_points - 1)
    return [points[round(n * step)] for n in range(max_points)]


def _is_in_training(site: ReadModel, name: str) -> bool:
    """Return whether a round or an experiment is currently using a model."""
    bases = [site.round(line.id).fields["model_uri"] for line in site.unfinished(EntityKind.ROUND)]
    running = (line.id for line in site.unfinished(EntityKind.EXPERIMENT))
    bases += [
        site.require_message(EXPERIMENT_STATE, ExperimentState, id_).model_topic for id_ in running
    ]
    return name in map(model_name_from_topic, bases)


def _breaks(steps: Sequence[VersionRecord]) -> list[int]:
    """Return the indexes at which a learning curve resumes from an older model version."""
    return [
        index
        for index, (before, step) in enumerate(pairwise(steps), 1)
        if step.parent is not None and step.parent < before.version
    ]


def _metric_columns(rows: Sequence[Metrics]) -> dict[str, tuple[float | None, ...]]:
    """Return a column for each metric that measures the model and is not derived."""
    names = {name for row in rows for name in row if not name.endswith((SPREAD, WORST_TENTH))}
    shown = sorted(names - _DATA_STATISTICS)[:MAX_METRICS]
    return {name: tuple(row.get(name) for row in rows) for name in shown}


def _build_curve(
    steps: Sequence[VersionRecord], points: int, verdict: Verdict, objective: str | None
) -> Curve:
    """Build a learning curve from a model's version history, downsampled to at most `points`."""
    indexes = downsample(range(len(steps)), points)
    shown = [steps[index] for index in indexes]
    samples = (step.evaluation.get("num_samples") for step in shown)
    return Curve(
        rounds=tuple(step.number for step in shown),
        round_ids=tuple(step.round_id for step in shown),
        accuracy=tuple(step.evaluation.get("accuracy") for step in shown),
        loss=tuple(step.evaluation.get("loss") for step in shown),
        samples=tuple(None if count is None else round(count) for count in samples),
        training_accuracy=tuple(step.trained.get("accuracy") for step in shown),
        training_loss=tuple(step.trained.get("loss") for step in shown),
        metrics=_metric_columns([step.evaluation for step in shown]),
        training_metrics=_metric_columns([step.trained for step in shown]),
        test_metrics=_metric_columns([step.test for step in shown]),
        objective=objective,
        models=tuple(step.topic for step in shown),
        traffic=tuple(None if step.result is None else step.result.traffic for step in shown),
        epsilon=tuple(step.epsilon for step in shown),
        breaks=tuple(sorted({bisect_left(indexes, index) for index in _breaks(steps)} - {0})),
        verdict=verdict,
    )
