"""Effects that the model server's adapters perform. Effects in the same lane run in order."""

from dataclasses import dataclass

from roost.model_server.core.states import Version
from roost.protocol.round.formats.model_label import ModelScores
from roost.wire.blob import Manifest

LANE = "models"
"""The lane that publishes a model, then the index that lists it, then clears evicted versions."""
CHUNK_LANE = "chunks"
"""The lane that publishes and clears retained chunks, which may take minutes."""
SLOW_FILE_LANE = "reading"
"""The lane that reads whole model files."""
COORDINATOR = "coordinator"
_LONG_FETCH_BYTES = 64 * 1024**2


@dataclass(frozen=True, slots=True)
class FetchSubmission:
    """Download a submitted model that was sent as a blob.

    Results in the same event as an inline model. `scores` are its metrics, if its file omits them.
    `analyst` is as in `ModelSubmitted`.
    """

    manifest: Manifest
    scores: ModelScores | None = None
    analyst: str | None = None

    ahead = True

    @property
    def lane(self) -> str:
        """One of four lanes, so that a long upload delays neither rounds nor small models."""
        source = COORDINATOR if self.manifest.owner == COORDINATOR else "operator"
        return f"intake/{source}/{'long' if self.manifest.size > _LONG_FETCH_BYTES else 'short'}"


@dataclass(frozen=True, slots=True)
class Release:
    """Move an incoming file into place and publish it. Results in `VersionReleased`.

    Attributes:
        version: The version to release.
        retained: Whether its manifest announces retained chunks.
    """

    version: Version
    retained: bool = False

    lane = LANE


@dataclass(frozen=True, slots=True)
class OfferBlob:
    """Publish the retained chunks of a version or of its quantized copy.

    They follow the version's manifest, because readers on this machine do not need them.
    """

    version: Version
    quantized: bool = False

    lane = CHUNK_LANE


@dataclass(frozen=True, slots=True)
class WithdrawBlob:
    """Clear a blob's retained chunks."""

    manifest: Manifest

    lane = CHUNK_LANE


@dataclass(frozen=True, slots=True)
class PublishManifest:
    """Replace the manifest on a version's topic, because its chunks are no longer retained."""

    topic: str
    manifest: Manifest

    lane = LANE


@dataclass(frozen=True, slots=True)
class Verify:
    """Check a version's file against its digest. Results in `VersionDamaged` if they differ."""

    version: Version

    lane = SLOW_FILE_LANE


@dataclass(frozen=True, slots=True)
class Quantize:
    """Write a version's quantized copy as an incoming file. Results in `CopyCreated`."""

    version: Version

    lane = SLOW_FILE_LANE


@dataclass(frozen=True, slots=True)
class PublishCopy:
    """Publish a version's quantized copy on its own topic. Results in `CopyPublished`.

    Attributes:
        version: The version that was quantized.
        file: The incoming file to move into place first, if any.
        retained: Whether its manifest announces retained chunks.
    """

    version: Version
    file: str = ""
    retained: bool = False

    lane = LANE


@dataclass(frozen=True, slots=True)
class PublishAlias:
    """Publish a version on its model's production topic. The attributes are those of `Release`."""

    version: Version
    retained: bool

    lane = LANE


@dataclass(frozen=True, slots=True)
class PublishIndex:
    """Publish the model index. Every version that it lists has already been published."""

    text: str

    lane = LANE


@dataclass(frozen=True, slots=True)
class Clear:
    """Delete the topics and files of model versions that the model index no longer lists.

    Version 0 is only deleted with its model, and clears the alias. Results in `VersionsCleared`.
    """

    versions: tuple[Version, ...]

    lane = LANE


@dataclass(frozen=True, slots=True)
class Refresh:
    """Republish what the broker may have lost, after a reconnect. The index is sent last.

    Attributes:
        versions: All released versions.
        text: The index.
        blobs: Whether the broker lost data.
        retained: The digests of the blobs whose manifests announce retained chunks.
        stale: The topics to clear first, because they may hold a deleted model's copies.
        promoted: The ids of the versions in production.
    """

    versions: tuple[Version, ...]
    text: str
    blobs: bool
    retained: tuple[str, ...] = ()
    stale: tuple[str, ...] = ()
    promoted: tuple[str, ...] = ()

    lane = LANE


@dataclass(frozen=True, slots=True)
class Refuse:
    """Stop the process because its state directory does not match the broker's index.

    Attributes:
        at: The time in epoch seconds. An effect left by an earlier process is ignored.
        why: The problem and how to fix it.
    """

    at: float
    why: str

    lane = "refuse"


@dataclass(frozen=True, slots=True)
class DropIncoming:
    """Delete an incoming file that was rejected or is a duplicate."""

    file: str

    lane = "files"


@dataclass(frozen=True, slots=True)
class Tidy:
    """Delete the incoming model files that a killed process left behind.

    These are the files older than `before` and not in `keep`.
    """

    keep: tuple[str, ...]
    before: float

    lane = "files"


@dataclass(frozen=True, slots=True)
class SendInformation:
    """Send a line of text to the alert channels, as an alert that needs no action."""

    text: str

    lane = "alerts"


SERVICE_EFFECTS = (
    SendInformation,
    FetchSubmission,
    Release,
    OfferBlob,
    WithdrawBlob,
    PublishManifest,
    Verify,
    Quantize,
    PublishCopy,
    PublishAlias,
    PublishIndex,
    Clear,
    Refresh,
    Refuse,
    DropIncoming,
    Tidy,
)
