"""Curves: how good models got, over the rounds of an experiment or the versions of a model."""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import pairwise
from typing import Final, TypeVar

from pydantic import Field
from roost.client.read_model import Kind, Site
from roost.dashboard.core import results
from roost.dashboard.core.items import Epsilon, Item, Verdict
from roost.dashboard.core.steps import Step, model_of, of_experiment, of_model
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.topics import EXPERIMENT_STATE

POINTS: Final = 500

Point = TypeVar("Point")


class Curve(Item):
    """Columns of equal length, a row for each round that made a model."""

    rounds: tuple[int, ...] = Field(
        description="numbers of an experiment's rounds; of a model, the numbers of its versions"
    )
    round_ids: tuple[str | None, ...] = Field(description="null: the round is forgotten")
    accuracy: tuple[float | None, ...] = Field(
        description="on samples that nobody trains on; the round that follows measures it"
    )
    loss: tuple[float | None, ...] = Field(description="as accuracy")
    samples: tuple[int | None, ...] = Field(description="on how many these were measured")
    training_accuracy: tuple[float | None, ...] = Field(
        description="average over the participants while they trained"
    )
    training_loss: tuple[float | None, ...]
    models: tuple[str | None, ...] = Field(description="topics")
    traffic: tuple[int | None, ...] = Field(description="bytes that travelled in the round")
    epsilon: tuple[Epsilon, ...]
    breaks: tuple[int, ...] = Field(
        description="no column: the places of rows, from 0, whose version does not descend from "
        "that of the row before; no line joins the two"
    )
    verdict: Verdict


def curve(site: Site, experiment_id: str, points: int = POINTS) -> Curve:
    """Return the curve of an experiment.

    Args:
        site: What there is.
        experiment_id: Which experiment.
        points: How many rounds at most: more are thinned, the first and the last stay.
    """
    steps = of_experiment(site, experiment_id)
    state = site.read(EXPERIMENT_STATE, ExperimentState, experiment_id)
    verdict = results.verdict_on(site, state) if state else results.going(steps, "after round")
    return _drawn(steps, points, verdict)


def curve_of_model(site: Site, name: str, points: int = POINTS) -> Curve:
    """Return the curve of a model, whoever started the rounds that made its versions.

    Args:
        site: What there is.
        name: Which model.
        points: How many versions at most.
    """
    steps = of_model(site, name)
    if not _is_trained(site, name):
        return _drawn(steps, points, results.result(site, steps, "version"))
    unbroken = steps[max(_breaks(steps), default=0) :]
    return _drawn(steps, points, results.going(unbroken, "with version"))


def thin(points: Sequence[Point], most: int) -> Sequence[Point]:
    """Return at most so many points, evenly spread, the first and the last among them."""
    if len(points) <= most:
        return points
    if most == 1:
        return points[-1:]
    step = (len(points) - 1) / (most - 1)
    return [points[round(n * step)] for n in range(most)]


def _is_trained(site: Site, name: str) -> bool:
    """Tell whether a round or an experiment works on a model now."""
    bases = [site.round(line.id).fields["model_uri"] for line in site.unfinished(Kind.ROUND)]
    running = (line.id for line in site.unfinished(Kind.EXPERIMENT))
    bases += [site.existing(EXPERIMENT_STATE, ExperimentState, id_).model_topic for id_ in running]
    return name in map(model_of, bases)


def _breaks(steps: Sequence[Step]) -> list[int]:
    """Return the places of versions that were made from an older one than the one before them."""
    return [
        place
        for place, (before, step) in enumerate(pairwise(steps), 1)
        if step.parent is not None and step.parent < before.version
    ]


def _drawn(steps: Sequence[Step], points: int, verdict: Verdict) -> Curve:
    """Put the columns together."""
    places = thin(range(len(steps)), points)
    shown = [steps[place] for place in places]
    samples = (each.evaluation.get("num_samples") for each in shown)
    return Curve(
        rounds=tuple(each.number for each in shown),
        round_ids=tuple(each.round_id for each in shown),
        accuracy=tuple(each.evaluation.get("accuracy") for each in shown),
        loss=tuple(each.evaluation.get("loss") for each in shown),
        samples=tuple(None if count is None else round(count) for count in samples),
        training_accuracy=tuple(each.trained.get("accuracy") for each in shown),
        training_loss=tuple(each.trained.get("loss") for each in shown),
        models=tuple(each.topic for each in shown),
        traffic=tuple(None if each.result is None else each.result.traffic for each in shown),
        epsilon=tuple(each.epsilon for each in shown),
        breaks=tuple(sorted({bisect_left(places, place) for place in _breaks(steps)} - {0})),
        verdict=verdict,
    )
