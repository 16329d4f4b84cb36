"""The sequence of versions of an experiment or a model, with their metrics."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from typing import NamedTuple

from roost.client.state.entity_summaries import RoundResult, spent_epsilon
from roost.client.state.evaluations import metrics_by_version
from roost.client.state.read_model import EntityKind, ReadModel
from roost.protocol.round.messages import ExperimentState, ModelIndex
from roost.protocol.round.topics import EXPERIMENT_STATE
from roost.wire.ids import DERIVED_SEPARATOR

Metrics = Mapping[str, float]


class VersionRecord(NamedTuple):
    """A model version and the round that produced it.

    Attributes:
        number: The round's number in its experiment, or the version number in a model's sequence.
        topic: The version's topic.
        version: The version number.
        parent: The number of the version that it was derived from.
        round_id: The round's id, or None if the round has been evicted.
        evaluation: Metrics on held-out samples.
        test: Metrics on a test set.
        trained: The participants' training metrics.
        epsilon: The differential privacy budget spent on it.
        result: The round's result, or None if the version is known only from the index.
    """

    number: int
    topic: str
    version: int
    parent: int | None
    round_id: str | None
    evaluation: Metrics
    test: Metrics
    trained: Metrics
    epsilon: float | None
    result: RoundResult | None


def model_name_from_topic(topic: str | None) -> str:
    """Return the model name in a version's topic."""
    return (topic or "").rpartition("/")[2].rpartition("_v")[0]


def version_number_from_topic(topic: str | None) -> int | None:
    """Return the version number in a model version's MQTT topic."""
    number = (topic or "").rpartition("_v")[2]
    return int(number) if number.isdecimal() else None


def experiment_version_history(site: ReadModel, experiment_id: str) -> list[VersionRecord]:
    """Return the versions that an experiment produced, in order."""
    return site.cached_experiment_value(
        experiment_id, "steps", lambda: _compute_experiment_steps(site, experiment_id)
    )


# Stored: 0.1.0, for experiments without a curve.
def _compute_experiment_steps(site: ReadModel, experiment_id: str) -> list[VersionRecord]:
    """Build an experiment's version history from its rounds and its learning curve.

    The curve outlives the rounds but may be absent.

    Older coordinators do not publish curves.
    """
    rounds = dict(_results(site, site.child_ids(EntityKind.ROUND, experiment_id)))
    numbers = ((round_id.rpartition(DERIVED_SEPARATOR)[2], round_id) for round_id in rounds)
    ids = {int(number): round_id for number, round_id in numbers if number.isdecimal()}
    points = dict(site.curve_points(experiment_id))
    results = {number: rounds[round_id] for number, round_id in ids.items()} | points
    produced = sorted((number, res) for number, res in results.items() if res.made)
    if not produced:
        return []
    index = _index_of_model(site.index, model_name_from_topic(produced[-1][1].made))
    pairs = chain(
        ((res.base, res.measured) for res in chain(rounds.values(), points.values())),
        ((res.made, res.evaluation) for res in points.values()),
    )
    # Stored: 0.3.0
    # The index also has other runs' scores, possibly on other data. Only earlier releases need it.
    state = site.read(EXPERIMENT_STATE, ExperimentState, experiment_id)
    measured = metrics_by_version(pairs, None if state and state.result else index)
    return [_step(number, ids.get(number), res, measured) for number, res in produced]


def trained_version_history(site: ReadModel, name: str) -> list[VersionRecord]:
    """Return a model's trained or evaluated versions, from all experiments and rounds."""
    index = _index_of_model(site.index, name)
    rounds = _without_predecessor(dict(_results(site, site.summaries(EntityKind.ROUND))), index)
    measured = metrics_by_version(((res.base, res.measured) for res in rounds.values()), index)
    steps = {
        v.version: VersionRecord(
            v.version, v.topic, v.version, v.parent, None, v.evaluation, v.test,
            v.metrics, spent_epsilon(v.privacy), None,
        )
        for line in index.models.values()
        for v in line.versions
        if v.metrics or v.evaluation
    }  # fmt: skip
    for round_id, result in rounds.items():
        if (
            model_name_from_topic(result.made) == name
            and (number := version_number_from_topic(result.made)) is not None
        ):
            step = _step(number, round_id, result, measured)
            steps[number] = step._replace(test=steps[number].test) if number in steps else step
    return [steps[number] for number in sorted(steps)]


def _without_predecessor(
    rounds: dict[str, RoundResult], index: ModelIndex
) -> dict[str, RoundResult]:
    """Omit the rounds of a deleted model that had the same name as the only one in `index`.

    Such a round produced a version that the index lists with other tensors, or has not reached.
    Evaluation rounds cannot be told apart, but the index has the current model's evaluations.
    """
    foreign: set[str] = set()
    for name, line in index.models.items():
        digests = {version.version: version.digest for version in line.versions}
        for round_id, result in rounds.items():
            number = version_number_from_topic(result.made)
            if (
                number is None
                or result.digest is None
                or model_name_from_topic(result.made) != name
            ):
                continue
            if number > line.latest or digests.get(number, result.digest) != result.digest:
                foreign.add(round_id.partition(DERIVED_SEPARATOR)[0])
    return {
        round_id: result
        for round_id, result in rounds.items()
        if not foreign or (result.made and round_id.partition(DERIVED_SEPARATOR)[0] not in foreign)
    }


def _index_of_model(index: ModelIndex, name: str) -> ModelIndex:
    return ModelIndex(models={name: index.models[name]} if name in index.models else {})


def _results(site: ReadModel, round_ids: Iterable[str]) -> Iterator[tuple[str, RoundResult]]:
    """Yield the id and result of each finished round in `round_ids`."""
    lines = site.summaries(EntityKind.ROUND)
    return ((id_, result) for id_ in round_ids if (result := lines[id_].result) is not None)


def _step(
    number: int, round_id: str | None, result: RoundResult, measured: Mapping[str | None, Metrics]
) -> VersionRecord:
    topic = result.made or ""
    return VersionRecord(
        number, topic, version_number_from_topic(topic) or 0,
        version_number_from_topic(result.base), round_id, measured.get(topic, {}), result.test,
        result.trained, result.epsilon, result,
    )  # fmt: skip
