"""The versions that an experiment or a model went through, each with what is known of it."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from typing import NamedTuple

from roost.client.evaluations import evaluations
from roost.client.lines import Result, epsilon_of
from roost.client.read_model import Kind, Site
from roost.protocol.round.messages import ModelIndex
from roost.wire.ids import DERIVED_SEPARATOR

Numbers = Mapping[str, float]


class Step(NamedTuple):
    """A version, and the round that made it.

    Attributes:
        number: Of the round in its experiment; in a model's row, of the version.
        topic: The version's.
        version: Its number.
        parent: The number of the one that it was made from.
        round_id: None: the round is forgotten.
        evaluation: How good it is on samples that nobody trains on.
        test: How good it is on a test set.
        trained: What its participants saw while they trained.
        epsilon: What was spent for it under differential privacy.
        result: What came of the round; None: only the index knows the version.
    """

    number: int
    topic: str
    version: int
    parent: int | None
    round_id: str | None
    evaluation: Numbers
    test: Numbers
    trained: Numbers
    epsilon: float | None
    result: Result | None


def model_of(topic: str | None) -> str:
    """Return the name of the model that a version's topic is of."""
    return (topic or "").rpartition("/")[2].rpartition("_v")[0]


def version_of(topic: str | None) -> int | None:
    """Return the number in a version's topic."""
    number = (topic or "").rpartition("_v")[2]
    return int(number) if number.isdecimal() else None


def of_experiment(site: Site, experiment_id: str) -> list[Step]:
    """Return the versions that an experiment made, in order."""
    return site.derived(experiment_id, "steps", lambda: _made_by(site, experiment_id))


def _made_by(site: Site, experiment_id: str) -> list[Step]:
    """Its curve outlives its rounds; a coordinator of before has no curves."""
    rounds = dict(_results(site, site.parts(Kind.ROUND, experiment_id)))
    numbers = ((round_id.rpartition(DERIVED_SEPARATOR)[2], round_id) for round_id in rounds)
    ids = {int(number): round_id for number, round_id in numbers if number.isdecimal()}
    points = dict(site.points(experiment_id))
    told = {number: rounds[round_id] for number, round_id in ids.items()} | points
    made = sorted((number, each) for number, each in told.items() if each.made)
    if not made:
        return []
    index = _only(site.index, model_of(made[-1][1].made))
    pairs = chain(
        ((each.base, each.measured) for each in chain(rounds.values(), points.values())),
        ((each.made, each.evaluation) for each in points.values()),
    )
    measured = evaluations(pairs, index)
    return [_step(number, ids.get(number), each, measured) for number, each in made]


def of_model(site: Site, name: str) -> list[Step]:
    """Return the versions of a model that were trained or measured, whoever started the rounds."""
    rounds = dict(_results(site, site.lines(Kind.ROUND)))
    index = _only(site.index, name)
    measured = evaluations(((each.base, each.measured) for each in rounds.values()), index)
    found = {
        each.version: Step(
            each.version, each.topic, each.version, each.parent, None, each.evaluation, each.test,
            each.metrics, epsilon_of(each.privacy), None,
        )
        for line in index.models.values()
        for each in line.versions
        if each.metrics or each.evaluation
    }  # fmt: skip
    for round_id, result in rounds.items():
        if model_of(result.made) == name and (number := version_of(result.made)) is not None:
            step = _step(number, round_id, result, measured)
            found[number] = step._replace(test=found[number].test) if number in found else step
    return [found[number] for number in sorted(found)]


def _only(index: ModelIndex, name: str) -> ModelIndex:
    return ModelIndex(models={name: index.models[name]} if name in index.models else {})


def _results(site: Site, round_ids: Iterable[str]) -> Iterator[tuple[str, Result]]:
    """Yield those of the rounds that have ended."""
    lines = site.lines(Kind.ROUND)
    return ((each, result) for each in round_ids if (result := lines[each].result) is not None)


def _step(
    number: int, round_id: str | None, result: Result, measured: Mapping[str | None, Numbers]
) -> Step:
    topic = result.made or ""
    return Step(
        number, topic, version_of(topic) or 0, version_of(result.base), round_id,
        measured.get(topic, {}), result.test, result.trained, result.epsilon, result,
    )  # fmt: skip
