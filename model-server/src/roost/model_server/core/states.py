"""What the model server remembers."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from roost.protocol.round.messages import Evaluation, RefusedPublish
from roost.protocol.round.privacy import Spent


@dataclass(frozen=True, slots=True)
class Version:
    """One version of a model.

    Attributes:
        name: Name of the model.
        version: Its number.
        topic: Its retained topic.
        digest: Over its tensors.
        sha256: Of its file.
        size: Bytes of its file.
        form: json or safetensors.
        parent: Version it was made from.
        publish_id: What made it.
        metrics: As its label says.
        evaluation: How good it is, as those measured who trained it further.
        parent_evaluation: How good its parent is; counts for that once this one is released.
        test: How good it is on a device's test set.
        measured_by: The last rounds that did nothing else than measure it.
        is_measured: Whether one of them made ``evaluation``: what others measure by the way does
            not count then.
        architecture: As its label says.
        privacy: As its label says.
        file: Name of its incoming file; it has moved once the version is released.
        released: Whether it is on disk under its name and on its topic.
    """

    name: str
    version: int
    topic: str
    digest: str
    sha256: str
    size: int
    form: str
    parent: int | None
    publish_id: str
    metrics: Mapping[str, float] = field(default_factory=dict)
    evaluation: Evaluation = field(default_factory=dict)
    parent_evaluation: Evaluation = field(default_factory=dict)
    test: Evaluation = field(default_factory=dict)
    measured_by: tuple[str, ...] = ()
    is_measured: bool = False
    architecture: str | None = None
    file: str = ""
    released: bool = False
    privacy: Spent | None = None

    @property
    def id(self) -> str:
        """Id of the entity."""
        return f"{self.name}/{self.version}"


def file_name(name: str, version: int, form: str) -> str:
    """Return what the file of a released version is called."""
    return f"{name}_v{version}.{form}"


@dataclass(frozen=True, slots=True)
class Refusals:
    """The last publish requests that were turned down."""

    last: tuple[RefusedPublish, ...] = ()


@dataclass(frozen=True, slots=True)
class Base:
    """What a round that has not ended is based on, or the next one of an experiment.

    Attributes:
        topic: Topic of the model.
        at: When the state of the round or experiment said so, in epoch seconds.
        ended: Whether the round has ended, but its experiment has not told yet how it goes on.
        older: Topics of older models from which participants of an experiment still train.
    """

    topic: str
    at: float
    ended: bool = False
    older: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Owed:
    """The broker forgot, and has not got its blobs back yet."""

    since: float


class Link(StrEnum):
    """What is known of the broker's copies; volatile."""

    READING = "reading"  # connected; what the broker kept of the index is on its way
    TOLD = "told"  # everything was told on this connection, or is being told in order
