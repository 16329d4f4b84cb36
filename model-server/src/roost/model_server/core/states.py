"""The model server's state."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from roost.protocol.round.messages import (
    Evaluation,
    ModelRequest,
    ModelRequestOutcome,
    RefusedPublish,
)
from roost.protocol.round.objective import VersionRank
from roost.protocol.round.privacy import Spent
from roost.protocol.round.promotion import Promotion
from roost.protocol.round.provenance import ModelCode
from roost.wire.blob import Manifest

OWNER: Final = "model-server"


@dataclass(frozen=True, slots=True)
class Version:
    """One version of a model.

    Attributes:
        name: The name of the model.
        version: The version number.
        topic: The topic on which it is retained.
        digest: The digest of its tensors.
        sha256: The digest of its file.
        size: The file size in bytes.
        form: The file format: json or safetensors.
        parent: The version it was derived from.
        publish_id: The id of the request that created it.
        metrics: The training metrics from its label.
        evaluation: Its evaluation by the participants that trained from it or evaluated it.
        parent_evaluation: The evaluation of its parent, applied to the parent on release.
        test: Its evaluation on a device's test set.
        measured_by: The most recent evaluation rounds for this version.
        is_measured: Whether ``evaluation`` comes from an evaluation round. If so, evaluations
            made during training rounds are ignored.
        architecture: The architecture from its label.
        privacy: The privacy spend from its label.
        file: The name of its incoming file, which is moved when the version is released.
        released: Whether it is at its final path and published on its topic.
        blake3: The BLAKE3 digest of its file, if known.
        quantized: The manifest of its quantized copy, once that has been created.
        is_legacy: Whether it was stored by a release that retained all chunks and had no disk
            limit. Such a version is never evicted to save space.
        parameters: The number of parameters of a large safetensors model, if known.
        code: The code that trained it, from its label.
        rank: Its experiment's verdict on it, or None if there is none.
        proposed_by: The analyst whose proposal it is, or None unless its model is protected.
        label_scale: The divisor that standardizes a table regression's label, if known.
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
    blake3: str | None = None
    quantized: Manifest | None = None
    # Stored: 0.2.0
    is_legacy: bool = True
    parameters: int | None = None
    code: ModelCode | None = None
    rank: VersionRank | None = None
    proposed_by: str | None = None
    label_scale: float | None = None

    @property
    def manifest(self) -> Manifest:
        """The manifest of its file, for a reader that requests the content."""
        return served_manifest(self.sha256, self.blake3, self.size)

    @property
    def id(self) -> str:
        """The key under which the version is stored."""
        return f"{self.name}/{self.version}"


def served_manifest(sha256: str, blake3: str | None, size: int) -> Manifest:
    """Return the manifest of a file that the model server serves on demand."""
    return Manifest(
        owner=OWNER, sha256=sha256, blake3=blake3, size=size, on_demand=True, retained=False
    )


def recovered_file_name(digest: str) -> str:
    """Return the name of an incoming file that an earlier process downloaded but did not commit."""
    return f"recovered.{digest}"


def file_name(name: str, version: int, form: str) -> str:
    """Return the file name of a released version."""
    return f"{name}_v{version}.{form}"


@dataclass(frozen=True, slots=True)
class RejectedPublishRequests:
    """The most recently rejected publish requests."""

    last: tuple[RefusedPublish, ...] = ()


@dataclass(frozen=True, slots=True)
class PinnedVersions:
    """A record that protects a round's or an experiment's base model from eviction.

    It applies to an unfinished round, or to an experiment's next round.

    Attributes:
        topic: The topic of the model.
        at: When the round's or experiment's state reported it, in epoch seconds.
        ended: Whether the round has finished but its experiment has not reported what follows.
        older: The topics of older models that the experiment's stragglers are training from.
        retained: The topics whose chunks are retained for participants that cannot request them.
    """

    topic: str
    at: float
    ended: bool = False
    older: tuple[str, ...] = ()
    retained: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RetainedChunks:
    """A blob whose chunks the broker may hold.

    Attributes:
        manifest: The blob's manifest.
        complete: Whether the broker has all chunks, or will once the queued effects are performed.
    """

    manifest: Manifest
    complete: bool


@dataclass(frozen=True, slots=True)
class RetentionHold:
    """An operator's request to retain a topic's chunks until a time in epoch seconds."""

    until: float


# Stored: 0.2.0
@dataclass(frozen=True, slots=True)
class RetentionMode:
    """Whether the broker retains every version up to 64 MiB, as it did for earlier releases."""

    retain_all: bool


@dataclass(frozen=True, slots=True)
class AnsweredRequest:
    """An operator's request and its outcome."""

    request: ModelRequest
    outcome: ModelRequestOutcome


@dataclass(frozen=True, slots=True)
class AnsweredRequests:
    """The most recent requests from operators, oldest first."""

    last: tuple[AnsweredRequest, ...] = ()


@dataclass(frozen=True, slots=True)
class ProductionAlias:
    """The most recent promotions of one model, oldest first. The last one is in effect."""

    promotions: tuple[Promotion, ...]


@dataclass(frozen=True, slots=True)
class Protection:
    """An administrator's last decision on whether a model is protected."""

    is_enabled: bool


@dataclass(frozen=True, slots=True)
class DeletedModel:
    """A record of a deleted model, with the highest version number that it reached."""

    latest: int

    @staticmethod
    def key(first: Version) -> str:
        """Return the key of the record for the model that began with this version."""
        return f"{first.name}/{first.sha256}"


@dataclass(frozen=True, slots=True)
class PendingBlobRepublish:
    """A marker that the broker lost data and the models have not been republished yet."""

    since: float


class BrokerSyncState(StrEnum):
    """The state of reconciliation with the broker. It is not stored."""

    READING = "reading"  # Connected, and waiting for the broker's retained index.
    IN_SYNC = "told"  # Everything was republished on this connection, or is queued in order.
