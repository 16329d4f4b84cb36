"""The stored state of model versions: base models, publications, rollbacks and ownership."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.coordinator.core.model.ancestry import Ancestry
from roost.coordinator.core.model.new_classes import NewClasses
from roost.protocol.round.messages import Evaluation
from roost.protocol.round.privacy import Spent
from roost.protocol.round.provenance import ModelCode


@dataclass(frozen=True, slots=True)
class BaseModelVersion:
    """The base model that a round starts from.

    Attributes:
        version: The version number.
        digest: The digest of its tensors.
        size: The file size in bytes.
        binary: Whether it is a safetensors file.
        shapes: The digest of its tensor names and shapes, or None until the file is read.
        dtypes: Unused. It is only present in states stored by an earlier release.
        summary: Unused, like `dtypes`.
        f16: The names of its F16 tensors.
        new_classes: The classes that it gained most recently.
    """

    version: int
    digest: str
    size: int
    binary: bool
    shapes: str | None = None
    # Stored: 0.1.0, for `dtypes` and `summary`.
    dtypes: str | None = None
    summary: str = ""
    f16: tuple[str, ...] = ()
    new_classes: NewClasses = field(default_factory=NewClasses)


@dataclass(frozen=True, slots=True)
class ModelPublication:
    """A model that is being published to the model server.

    Attributes:
        publish_id: The id of the round or rollback that produced it. Each id yields one version.
        name: The name of the model.
        digest: The digest of its tensors, which also names the file that holds them.
        binary: Whether it is a safetensors file.
        parent: The version it was derived from.
        metrics: The metrics to include in its label.
        version: The version number it was last sent with.
        tries: The number of times it was sent.
        parent_evaluation: The evaluation metrics of the parent version.
        privacy: The privacy spend to include in its label.
        ancestry: Its training history, or None if an earlier release stored it.
        code: The code that trained it, or None if no device reported any.
        analyst: The analyst whose request produced it, or None for any other user.
    """

    publish_id: str
    name: str
    digest: str
    binary: bool
    parent: int
    metrics: Mapping[str, float] = field(default_factory=dict)
    version: int | None = None
    tries: int = 0
    parent_evaluation: Evaluation = field(default_factory=dict)
    privacy: Spent | None = None
    ancestry: Ancestry | None = None
    code: ModelCode | None = None
    analyst: str | None = None


@dataclass(frozen=True, slots=True)
class Rollback:
    """A rollback in progress, which republishes an old version as a new one.

    Attributes:
        rollback_id: The rollback's id, which is also the new version's publish id.
        model_uri: The topic of the old version.
        publication: The new version that is being published.
        ready: Whether the old version's content has been fetched.
        redirects_experiment: Whether a running experiment must continue from the new version.
    """

    rollback_id: str
    model_uri: str
    publication: ModelPublication
    ready: bool = False
    redirects_experiment: bool = False


@dataclass(frozen=True, slots=True)
class CompletedRollback:
    """The permanent record of a rollback, so that a repeated request creates no second version.

    Attributes:
        version: The version that was requested to be restored.
    """

    version: int


@dataclass(frozen=True, slots=True)
class OwnedModel:
    """A model whose version numbers this coordinator assigns.

    Attributes:
        since: The model's latest version when the coordinator took it over.
    """

    since: int
