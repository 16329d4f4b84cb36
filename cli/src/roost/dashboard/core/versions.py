"""One version of a model: how good it is, who made it, and what it descends from."""

from collections.abc import Iterator, Mapping
from itertools import groupby
from typing import Final, NamedTuple

from pydantic import Field
from roost.client.lateness import ACCEPTED
from roost.client.lines import Result, epsilon_of, natural
from roost.client.read_model import Kind, Site
from roost.client.trend import measure_of, said, samples_of
from roost.client.words import counted
from roost.dashboard.core.baseline import baseline_sentence
from roost.dashboard.core.items import Epsilon, Item
from roost.dashboard.core.making import experiment_of
from roost.dashboard.core.steps import model_of, version_of
from roost.protocol.round.messages import ModelLine, ModelVersion, RoundComplete
from roost.protocol.round.privacy import meaning
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.wire.ids import DERIVED_SEPARATOR, derive

DEVICES: Final = 100


class Ancestors(Item):
    """Versions in a row that one experiment made, or a single one."""

    text: str
    version: int = Field(description="the newest of them")
    experiment_id: str | None


class About(Item):
    """One version of a model."""

    model: str
    version: int
    size: int = Field(description="bytes of its file")
    accuracy: float | None
    loss: float | None
    is_best: bool
    quality: str = Field(description="how good it is, in words")
    epsilon: Epsilon
    promise: str | None = Field(description="what that epsilon means, in words")
    made: str = Field(description="what made it, in words")
    round_id: str | None = Field(description="null: no round made it, or that is forgotten")
    experiment_id: str | None
    devices: tuple[str, ...] = Field(
        description=f"the first {DEVICES} whose updates are in it, while its round is remembered"
    )
    ancestors: tuple[Ancestors, ...] = Field(description="the nearest first")


class _Origin(NamedTuple):
    """What made a version, and of which; `result` as long as the round's numbers are known."""

    publish_id: str
    parent: int | None
    result: Result | None = None

    @property
    def is_rollback(self) -> bool:
        from roost.protocol.round.label import is_of_rollback  # noqa: PLC0415 - it loads NumPy

        return is_of_rollback(self.publish_id)

    @property
    def experiment(self) -> str | None:
        return None if self.is_rollback else experiment_of(self.publish_id)


def about(site: Site, name: str, number: int) -> About | None:
    """Return what is known of a version; None: it is not kept."""
    line = site.index.models.get(name)
    found = next((each for each in line.versions if each.version == number), None) if line else None
    if line is None or found is None:
        return None
    origins = _origins(site, name, line)
    outcome = site.read(ROUND_COMPLETE, RoundComplete, found.publish_id)
    verdicts = outcome.verdicts if outcome else {}
    devices = sorted((who for who, said_ in verdicts.items() if said_ == ACCEPTED), key=natural)
    numbers = found.test or found.evaluation
    return About(
        model=name,
        version=number,
        size=found.size,
        accuracy=numbers.get("accuracy"),
        loss=numbers.get("loss"),
        is_best=line.best is found,
        quality=_quality(found),
        epsilon=epsilon_of(found.privacy),
        promise=found.privacy and meaning(found.privacy.epsilon),
        made=_made(origins[number]),
        round_id=outcome and outcome.round_id,
        experiment_id=origins[number].experiment,
        devices=tuple(devices[:DEVICES]),
        ancestors=tuple(_ancestors(origins, number)),
    )


def _origins(site: Site, name: str, line: ModelLine) -> dict[int, _Origin]:
    """Return what made each version; of those that are no longer kept, curves and rounds know."""
    rounds = [(each.id, each.result) for each in site.lines(Kind.ROUND).values()]
    for experiment in site.lines(Kind.EXPERIMENT):
        rounds += [(derive(experiment, f"{n:04d}"), each) for n, each in site.points(experiment)]
    results = {id_: each for id_, each in rounds if each and model_of(each.made) == name}
    found = {
        version_of(each.made) or 0: _Origin(id_, version_of(each.base), each)
        for id_, each in results.items()
    }
    for each in line.versions:
        found[each.version] = _Origin(each.publish_id, each.parent, results.get(each.publish_id))
    return found


def _quality(version: ModelVersion) -> str:
    numbers = version.test or version.evaluation
    measure = measure_of([numbers])
    if measure is None:
        return "not measured on samples that no device trains on"
    text = f"{said(numbers, measure)} on {samples_of(numbers, is_test=bool(version.test))}"
    return f"{text}.{baseline_sentence(numbers)}".removesuffix(".")


def _made(origin: _Origin) -> str:
    if origin.parent is None:
        return "It was published as it is: no round made it."
    if origin.is_rollback:
        return (
            f"It is version {origin.parent} again: somebody, or an experiment, went back to that."
        )
    number = origin.publish_id.rpartition(DERIVED_SEPARATOR)[2].lstrip("0")
    who = f"{number} of {origin.experiment}" if origin.experiment else origin.publish_id
    if origin.result is None:
        return f"Round {who} made it."
    devices, samples = origin.result.updates, origin.result.samples
    learned = f"{counted(devices, 'device')} learned from {counted(samples, 'sample')}"
    return f"Round {who} made it of what {learned}."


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
        text = f"{which}, {_by(origins.get(newest))}"
        yield Ancestors(text=text, version=newest, experiment_id=experiment)


def _by(origin: _Origin | None) -> str:
    if origin is None:
        return "which is forgotten"
    if origin.parent is None:
        return "the first one"
    if origin.is_rollback:
        return f"a return to version {origin.parent}"
    experiment = origin.experiment
    return f"by the experiment {experiment}" if experiment else f"by the round {origin.publish_id}"
