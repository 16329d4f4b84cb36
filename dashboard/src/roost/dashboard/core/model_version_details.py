"""Details of a model version: its quality, origin and lineage."""

from collections.abc import Iterator, Mapping
from itertools import groupby
from typing import Final, NamedTuple

from pydantic import Field
from roost.client.state.accuracy_trend import describe_metrics, describe_quality, describe_samples
from roost.client.state.entity_summaries import RoundResult, natural_sort_key, spent_epsilon
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.stragglers import ACCEPTED
from roost.dashboard.core.majority_class_baseline import describe_baseline_accuracy
from roost.dashboard.core.model_version_history import (
    model_name_from_topic,
    version_number_from_topic,
)
from roost.dashboard.core.response_builders import experiment_id_of_round
from roost.dashboard.core.response_models import Epsilon, ResponseModel
from roost.protocol.round.messages import ModelLine, ModelVersion, RoundComplete
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.objective import applicable_objective
from roost.protocol.round.privacy import explain_epsilon
from roost.protocol.round.publish_ids import is_rollback_publish_id
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.wire.ids import DERIVED_SEPARATOR, derive_id
from roost.wire.quantities import format_count

MAX_DEVICES_LISTED: Final = 100


class Ancestors(ResponseModel):
    """Consecutive ancestor versions from one experiment, or a single ancestor."""

    text: str
    version: int = Field(description="the newest version in the group")
    experiment_id: str | None


class VersionDetails(ResponseModel):
    """One version of a model."""

    model: str
    version: int
    size: int = Field(description="file size in bytes")
    accuracy: float | None
    loss: float | None
    is_best: bool
    quality: str = Field(description="its evaluation result, as text")
    epsilon: Epsilon
    promise: str | None = Field(description="the privacy guarantee of that epsilon, as text")
    made: str = Field(description="its origin, as text")
    round_id: str | None = Field(
        description="null if no round produced it, or the round is no longer retained"
    )
    experiment_id: str | None
    devices: tuple[str, ...] = Field(
        description=f"the first {MAX_DEVICES_LISTED} contributing devices, while its round is "
        "retained"
    )
    ancestors: tuple[Ancestors, ...] = Field(description="nearest first")


class _Origin(NamedTuple):
    """The publish id of a model version, such as a round's or a rollback's, and its parent.

    `result` is set while the round's metrics are known.
    """

    publish_id: str
    parent: int | None
    result: RoundResult | None = None

    @property
    def is_rollback(self) -> bool:
        return is_rollback_publish_id(self.publish_id)

    @property
    def experiment(self) -> str | None:
        return None if self.is_rollback else experiment_id_of_round(self.publish_id)


def describe_version(site: ReadModel, name: str, number: int) -> VersionDetails | None:
    """Return a version's details, or None if it is not stored."""
    line = site.index.models.get(name)
    version = (
        next((entry for entry in line.versions if entry.version == number), None) if line else None
    )
    if line is None or version is None:
        return None
    origins = _origins(site, name, line)
    outcome = site.read(ROUND_COMPLETE, RoundComplete, version.publish_id)
    verdicts = outcome.verdicts if outcome else {}
    devices = sorted(
        (device for device, verdict in verdicts.items() if verdict == ACCEPTED),
        key=natural_sort_key,
    )
    metrics = version.test or version.evaluation
    unit = "sample" if type_of_version(version).takes_samples else "row"
    return VersionDetails(
        model=name,
        version=number,
        size=version.size,
        accuracy=metrics.get("accuracy"),
        loss=metrics.get("loss"),
        is_best=line.best is version,
        quality=_quality(version, line),
        epsilon=spent_epsilon(version.privacy),
        promise=version.privacy and explain_epsilon(version.privacy.epsilon, unit),
        made=_origin_text(origins[number])
        + (f" Code: {version.code.describe()}." if version.code else ""),
        round_id=outcome and outcome.round_id,
        experiment_id=origins[number].experiment,
        devices=tuple(devices[:MAX_DEVICES_LISTED]),
        ancestors=tuple(_ancestors(origins, number)),
    )


def _origins(site: ReadModel, name: str, line: ModelLine) -> dict[int, _Origin]:
    """Return the publisher and parent of each version of a model, by version number.

    Versions that are no longer stored are looked up in learning curves and rounds.
    """
    rounds = [(row.id, row.result) for row in site.summaries(EntityKind.ROUND).values()]
    for experiment in site.summaries(EntityKind.EXPERIMENT):
        rounds += [
            (derive_id(experiment, f"{n:04d}"), point) for n, point in site.curve_points(experiment)
        ]
    results = {
        id_: result
        for id_, result in rounds
        if result and model_name_from_topic(result.made) == name
    }
    origins = {
        version_number_from_topic(result.made) or 0: _Origin(
            id_, version_number_from_topic(result.base), result
        )
        for id_, result in results.items()
    }
    for entry in line.versions:
        origins[entry.version] = _Origin(
            entry.publish_id, entry.parent, results.get(entry.publish_id)
        )
    return origins


def _quality(version: ModelVersion, line: ModelLine) -> str:
    metrics = version.test or version.evaluation
    measure = applicable_objective(line.objective, metrics)
    quality = describe_quality(metrics, measure) if measure else describe_metrics(metrics)
    if not quality:
        return "not evaluated on held-out samples"
    text = f"{quality} on {describe_samples(metrics, is_test=bool(version.test))}"
    if not version.test and line.has_noisy_evaluation(version):
        text += ", with noise"
    return f"{text}.{describe_baseline_accuracy(metrics)}".removesuffix(".")


def _origin_text(origin: _Origin) -> str:
    if origin.parent is None:
        return "Published directly, not produced by a round."
    if origin.is_rollback:
        return f"A rollback to version {origin.parent}, by a user or an experiment."
    number = origin.publish_id.rpartition(DERIVED_SEPARATOR)[2].lstrip("0")
    round_name = f"{number} of {origin.experiment}" if origin.experiment else origin.publish_id
    if origin.result is None:
        return f"Produced by round {round_name}."
    devices, samples = origin.result.updates, origin.result.samples
    training_data = f"{format_count(samples, 'sample')} on {format_count(devices, 'device')}"
    return f"Produced by round {round_name} from {training_data}."


def _ancestors(origins: Mapping[int, _Origin], number: int) -> Iterator[Ancestors]:
    chain = []
    while number in origins and (parent := origins[number].parent) is not None and parent < number:
        chain.append(number := parent)

    def maker(version: int) -> str | int:
        return (origins[version].experiment if version in origins else None) or version

    for by, group in groupby(chain, maker):
        newest, *older = group
        which = f"versions {older[-1]} to {newest}" if older else f"version {newest}"
        experiment = by if isinstance(by, str) else None
        text = f"{which}, {_ancestor_text(origins.get(newest))}"
        yield Ancestors(text=text, version=newest, experiment_id=experiment)


def _ancestor_text(origin: _Origin | None) -> str:
    if origin is None:
        return "of unknown origin"
    if origin.parent is None:
        return "the initial version"
    if origin.is_rollback:
        return f"a rollback to version {origin.parent}"
    experiment = origin.experiment
    return f"from experiment {experiment}" if experiment else f"from round {origin.publish_id}"
