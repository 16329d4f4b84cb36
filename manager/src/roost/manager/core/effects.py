"""Effects that the core requests and the adapters perform. Each is safe to repeat.

Every effect has a ``lane`` field, which is stored with it.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

# Images share blobs, so a single lane keeps a withdrawal from overlapping with an offer.
_OFFERS: Final = "image offers"
_INPUTS: Final = "followed inputs"
_BLOBS: Final = "task blobs"


@dataclass(frozen=True, slots=True)
class ReadBindings:
    """Read the folder of workload bindings."""

    reload_id: str
    lane: str = "workloads"


@dataclass(frozen=True, slots=True)
class ApplyBindings:
    """Update the MQTT subscriptions to match the most recently read workload bindings.

    Attributes:
        launches_gone: Filters of removed launch rules.
        forwards_gone: Filters of removed forward rules.
        reload_id: The id of the reload request that caused the update.
        lane: Shared with ``ReadBindings``, so that the two run in sequence.
    """

    launches_gone: tuple[str, ...] = ()
    forwards_gone: tuple[str, ...] = ()
    reload_id: str | None = None
    lane: str = "workloads"


@dataclass(frozen=True, slots=True)
class ResolveImage:
    """Resolve an image reference to a digest at its registry."""

    id: str
    image: str
    lane: str


@dataclass(frozen=True, slots=True)
class InspectImage:
    """Find out whether an image is a WebAssembly component, waiting up to ``timeout_s`` for it."""

    image: str
    timeout_s: float
    lane: str


@dataclass(frozen=True, slots=True)
class OfferImage:
    """Publish a task image through the broker, unless the broker already has it."""

    image: str
    lane: str = _OFFERS


@dataclass(frozen=True, slots=True)
class WithdrawImage:
    """Clear an image's blobs at the broker."""

    image: str
    blobs: tuple[str, ...]
    lane: str = _OFFERS


@dataclass(frozen=True, slots=True)
class WatchInput:
    """Subscribe to a followed topic, and publish the `stored` copies of its content."""

    topic: str
    stored: tuple[str, ...] = ()
    lane: str = _INPUTS


@dataclass(frozen=True, slots=True)
class CopyInput:
    """Store a followed topic's message and publish it as a blob, unless a newer one has arrived."""

    topic: str
    fingerprint: str = ""
    lane: str = _INPUTS


@dataclass(frozen=True, slots=True)
class RestoreInput:
    """Publish a stored copy on its followed topic, or clear the topic if `sha256` is None."""

    topic: str
    sha256: str | None
    fingerprint: str
    only_if_missing: bool = False
    lane: str = _INPUTS


@dataclass(frozen=True, slots=True)
class WithdrawInputs:
    """Unsubscribe from followed topics, and delete the copies with the given digests."""

    topics: tuple[str, ...]
    copies: tuple[str, ...]
    lane: str = _INPUTS


@dataclass(frozen=True, slots=True)
class SyncBlobs:
    """Make both the manager and the broker have users' blobs, and bundles with attachments."""

    blobs: tuple[str, ...]
    bundles: tuple[str, ...]
    lane: str = _BLOBS


@dataclass(frozen=True, slots=True)
class DeleteBlobs:
    """Delete the copies of all users' blobs except the given ones, named as in `SyncBlobs`."""

    blobs: tuple[str, ...]
    bundles: tuple[str, ...]
    lane: str = _BLOBS


@dataclass(frozen=True, slots=True)
class Alert:
    """Send an alert about a device.

    Attributes:
        proplet: The device's id.
        what: The problem, phrased to follow the id.
        since: When the problem began; None if unknown.
        why: The cause, if known.
        cure: The suggested fix, including a command.
        lane: Alerts share one lane and are sent in sequence.
    """

    proplet: str
    what: str
    since: float | None = None
    why: str | None = None
    cure: str | None = None
    lane: str = "alerts"


@dataclass(frozen=True, slots=True)
class IndexLabels:
    """Replace a proplet's operator labels in the directory that answers fleet queries."""

    proplet: str
    labels: Mapping[str, str]
    lane: str = "labels"


SERVICE_EFFECTS = (
    ReadBindings, ApplyBindings, ResolveImage, OfferImage, WithdrawImage, Alert,
    InspectImage, WatchInput, CopyInput, WithdrawInputs, RestoreInput, SyncBlobs, DeleteBlobs,
    IndexLabels,
)  # fmt: skip
