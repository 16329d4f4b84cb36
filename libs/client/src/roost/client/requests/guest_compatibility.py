"""Fallback to training guests of earlier releases, for devices that let only those read data.

An owner's policy names a guest by its digest, which changes between releases. A request therefore
lists every released guest that supports it after the current one, and the manager gives each
device the first that its owner allows (TASK-113).
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from functools import cache
from typing import Any, Final

from roost.chassis.transfer.blobs import file_sha256
from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.mqtt.connection import image_reference
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.readiness_rule import has_readiness_rule
from roost.client_wasm import (
    guest_digest,
    released_guests,
    released_stats_guests,
    stats_guest_digest,
)
from roost.protocol.round.messages import RecipePart, UpdateType
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.model_types.survey import GUEST_OF_0_5
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.topics import unquantized_topic
from roost.protocol.task.field_types import MAX_IMAGES
from roost.protocol.task.presence import Presence, PresenceStatus


class GuestFeature(StrEnum):
    """A feature that the first released training guest lacks; the value is its display name."""

    TABLES = "tables"
    HELD_OUT = "evaluation on held-out rows"
    COMPRESSION = "compression"
    SECURE_AGGREGATION = "secure aggregation"
    DIFFERENTIAL_PRIVACY = "differential privacy"
    STEPS = "--work"
    GRAPHS = "models converted from PyTorch"
    PRIVATE_QUERIES = "private table summaries"
    SERIES = "collected time series"
    BOOSTING = "boosted trees"
    THRESHOLDS = "decision thresholds"


@dataclass(frozen=True)
class GuestCapabilities:
    """The features that a released guest supports, and the hyperparameters that it accepts."""

    features: frozenset[GuestFeature] = frozenset()
    hyperparams: frozenset[str] = frozenset()

    def extended(
        self, features: Iterable[GuestFeature], hyperparams: Iterable[str]
    ) -> "GuestCapabilities":
        """Return these capabilities plus those that a later release added."""
        return GuestCapabilities(self.features | {*features}, self.hyperparams | {*hyperparams})


_FIRST: Final = GuestCapabilities().extended(
    (),
    ("batch_size", "dataset", "epochs", "lr", "momentum", "proximal_mu", "scale", "seed",
     "weight_decay"),
)  # fmt: skip
_SECOND: Final = _FIRST.extended(
    (GuestFeature.TABLES, GuestFeature.HELD_OUT, GuestFeature.COMPRESSION), ("holdout", "scaffold")
)
_THIRD: Final = _SECOND.extended(
    (GuestFeature.SECURE_AGGREGATION, GuestFeature.DIFFERENTIAL_PRIVACY, GuestFeature.STEPS),
    ("checkpoint_s", DP_SGD),
)
_FOURTH: Final = _THIRD.extended(
    (GuestFeature.GRAPHS, GuestFeature.PRIVATE_QUERIES), ("max_grad_norm", "optimizer")
)
_FIFTH: Final = _FOURTH.extended(
    (GuestFeature.SERIES, GuestFeature.BOOSTING, GuestFeature.THRESHOLDS),
    ("auc", "class_weight", "roost.all_rows", "roost.categories", "roost.local_baseline",
     "roost.statistics", "roost.sum_values", "roost.survey"),
)  # fmt: skip
# Stored: 0.5.0, whose guest is the first entry.
GUEST_CAPABILITIES: Final = {
    GUEST_OF_0_5: _FIFTH,
    "53a08cc825d6": _FOURTH,
    "c2e725bee793": _FOURTH,
    "194a8a96c5a1": _FOURTH,
    "701c8990fe10": _THIRD,
    "db9afb645da0": _SECOND,
    "980de94c756b": _FIRST,
}
"""The released guests by the first 12 digits of their digests, the newest first."""


@cache
def earlier_guest_images() -> Mapping[str, GuestCapabilities]:
    """Return the image references of the training guests of earlier releases, newest first."""
    digests = {file_sha256(path) for path in released_guests()} - {guest_digest()}
    return {
        image_reference(digest): abilities
        for prefix, abilities in GUEST_CAPABILITIES.items()
        for digest in digests
        if digest.startswith(prefix)
    }


def table_query_images(feature: GuestFeature = GuestFeature.TABLES) -> str:
    """Return the training guest images that support a kind of table query, newest first."""
    earlier = (image for image, can in earlier_guest_images().items() if feature in can.features)
    return _join_images([image_reference(guest_digest()), *earlier])


def recent_guest_images() -> list[str]:
    """Return the training guests since 0.5.0, newest first, which support every kind of request."""
    earlier = (image for image, can in earlier_guest_images().items() if can is _FIFTH)
    return [image_reference(guest_digest()), *earlier]


def statistics_images() -> str:
    """Return the statistics guests that support boosted trees, newest first."""
    return " ".join(
        map(image_reference, (stats_guest_digest(), next(iter(released_stats_guests()))))
    )


def needs_secure_sum(card: Presence, mount: str) -> bool:
    """Return whether an owner lets the training guest's output leave only in a secure sum."""
    image = card.choose_image(mount, table_query_images(GuestFeature.PRIVATE_QUERIES))
    return bool(card.min_sum_size(mount, image))


def is_training_guest(images: str) -> bool:
    """Return whether a list of images has nothing but releases of Roost's training guest."""
    return set(images.split(" ")) <= {image_reference(guest_digest()), *earlier_guest_images()}


def find_earlier_guests(
    request: PartialRequest, devices: Iterable[Presence]
) -> Iterator[GuestCapabilities]:
    """Yield the earlier guests that a request for a table names, or that its devices may run.

    A device that does not announce its guest is assumed to run the oldest one that reads tables.
    """
    earlier, current = earlier_guest_images(), image_reference(guest_digest())
    yield from (earlier[name] for name in request.task_wasm_image.split() if name in earlier)
    mount = str(request.hyperparams.get("dataset", "train"))
    for card in devices:
        is_allowed = card.may_read(mount, current)
        if is_allowed is None or _hides_guest(card, mount):
            yield _SECOND
        elif not is_allowed:
            yield from [can for name, can in earlier.items() if card.may_read(mount, name)][:1]


def add_fallback_guest_images(
    request: PartialRequest,
    cards: Iterable[Presence],
    tell: Callable[[str], object] | None = None,
    *,
    is_graph: bool = False,
    model_feature: str | None = None,
    is_series: bool = False,
) -> PartialRequest:
    """Add training guests of earlier releases as fallbacks if a device may refuse the default one.

    Args:
        request: With its image, model, participants and quorum filled in.
        cards: The presences of all proplets.
        tell: Receives a warning if the request can succeed without a device that lacks a feature.
        is_graph: The released way to pass a graph's `model_feature`.
        model_feature: The `guest_feature` of the model's type.
        is_series: Whether the model is known to be for a collected series.

    Raises:
        UsageError: If the request needs a device whose owner allows only guests that lack one of
            the requested features.
    """
    hyperparams, participants = request.hyperparams, request.participants
    mount, current = str(hyperparams.get("dataset", "train")), image_reference(guest_digest())
    named = find_model_type(request.architecture).guest_feature
    own = GuestFeature.GRAPHS if is_graph else model_feature or named
    needed = [*filter(None, [own]), *_features(request)]
    if RecipePart.CLIPPING in (request.recipe or ()):
        hyperparams = {"max_grad_norm": None, **hyperparams}
    names = [*participants, *(request.reserve or ()), request.test_on]
    devices = [card for card in cards if card.proplet_id in names]
    is_open = has_readiness_rule(request) or len(devices) < len({*participants})
    needs_fallback = is_open or any(_might_refuse(card, mount, current) for card in devices)
    if is_series and GuestFeature.SERIES not in needed:
        # An earlier guest would hold out random windows.
        needed.insert(0, GuestFeature.SERIES)
    lacking = {
        image: _unsupported(needed, hyperparams, can)
        for image, can in earlier_guest_images().items()
    }
    usable = [image for image, missing in lacking.items() if not missing]
    blocked = {
        card.proplet_id: _explain(card, mount, lacking[allowed[0]])
        for card in devices
        if all(card.may_read(mount, image) is False for image in (current, *usable))
        and (allowed := [image for image in lacking if card.may_read(mount, image)])
    }
    if blocked and _depends_on(request, blocked):
        raise UsageError("\n".join(blocked.values()))
    for device, explanation in blocked.items():
        NoticeReporter.of(tell, fallback=None).warn(explanation, [device])
    if not needs_fallback:
        return request
    recent = recent_guest_images()
    if not is_open and all(any(not _might_refuse(c, mount, i) for i in recent) for c in devices):
        usable = [image for image in usable if image in recent]  # They share the wide sums.
    images = _join_images([*request.task_wasm_image.split(" "), *usable])
    return request.replace(task_wasm_image=images)


def explain_guest_not_allowed(card: Presence, mount: str, feature: str) -> str | None:
    """Explain how to allow the current training guest on a device that allows only older releases.

    Returns:
        None unless the device is known to refuse the current guest and to allow an earlier one.
    """
    is_refused = card.may_read(mount, image_reference(guest_digest())) is False
    if is_refused and any(card.may_read(mount, image) for image in earlier_guest_images()):
        return _explain(card, mount, [feature])
    return None


def _join_images(images: list[str]) -> str:
    return " ".join(images[:MAX_IMAGES])


def _unsupported(
    needed: Iterable[str], hyperparams: Mapping[str, Any], abilities: GuestCapabilities
) -> list[str]:
    """Return the names of everything in a request that a guest does not support."""
    features = [str(feature) for feature in needed if feature not in abilities.features]
    unknown = hyperparams.keys() - abilities.hyperparams
    return features or [f"the hyperparameter {name}" for name in sorted(unknown)]


def _features(request: PartialRequest) -> Iterator[GuestFeature]:
    update_type, model = request.update_type, request.model_uri
    if update_type == UpdateType.SUM:
        yield GuestFeature.SECURE_AGGREGATION
    if (
        update_type not in (None, UpdateType.F32, UpdateType.SUM)
        or unquantized_topic(model) != model
    ):
        yield GuestFeature.COMPRESSION
    if request.epsilon is not None or DP_SGD in request.hyperparams:
        yield GuestFeature.DIFFERENTIAL_PRIVACY
    if request.work_s is not None or request.steps:
        yield GuestFeature.STEPS
    if request.evaluate_every or request.test_on or request.measure_on or request.promote:
        yield GuestFeature.HELD_OUT


def _might_refuse(card: Presence, mount: str, image: str) -> bool:
    """Return whether a device might deny an image access to a mount, as no permission is known."""
    is_offline = card.status is PresenceStatus.OFFLINE
    return is_offline or _hides_guest(card, mount) or not card.may_read(mount, image)


def _hides_guest(card: Presence, mount: str) -> bool:
    """Return whether a device may be limited to a guest that its presence does not name."""
    # A Swift app runs only its built-in guest. Releases that do not report their version do not
    # report their guarded mounts either.
    return card.labels.get("kind") == "phone" or (card.release is None and mount in card.mounts)


def _depends_on(request: PartialRequest, blocked: Mapping[str, str]) -> bool:
    """Return whether a request would lose its quorum or test device without the blocked devices."""
    if request.test_on in blocked:
        return True
    others = [name for name in request.participants if name not in blocked]
    quorum = request.k_of_n
    if request.selector is not None and request.at_least is not None:
        quorum = request.at_least
    spare = [name for name in request.reserve or () if name not in blocked]
    return len(others) + len(spare) < quorum


def _explain(card: Presence, mount: str, missing: list[str]) -> str:
    name = card.proplet_id
    return (
        f"{name} lets only an earlier training guest read {mount!r}, which does not support "
        f"{' or '.join(missing)}. To allow the current guest on the same terms, its owner runs "
        f"`roost data allow --on {name} --dataset {mount} --renew --image "
        f"sha256:{guest_digest()}` there"
    )
