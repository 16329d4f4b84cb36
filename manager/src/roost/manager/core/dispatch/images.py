"""Digest pinning, and image delivery to devices that can reach only the broker.

The manager treats an image as an opaque reference, and equal digests as equal content. A reference
without a digest is resolved once per launch, so that all its tasks run the same image. Fetching
and offering are effects.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from roost.chassis.effects import note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.effects import OfferImage, ResolveImage, WithdrawImage
from roost.manager.core.placement.proplet import Proplet
from roost.manager.core.states import INSPECTION, OFFERED, RESOLVING, DigestLookup, OfferedImage
from roost.manager.core.task.guest_fallback import untried_guests
from roost.manager.core.task.model import Task
from roost.protocol.task.guest_upgrades import lacks_built_in_image, upgrade_images
from roost.protocol.task.presence import ImageSource
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME

OFFER_RETENTION_S: Final = 3600.0
# An older offer is refreshed before use, because the image may have been signed since.
FRESH_S: Final = 60.0
_IMAGE_FAILURES: Final = (FailureReason.IMAGE_REFUSED.value, FailureReason.IMAGE_UNAVAILABLE.value)
_OCI: Final = "oci://"
_PIN: Final = "@sha256:"


def is_mutable_tag(image: str) -> bool:
    """Return whether a reference is a mutable OCI tag, not pinned to a digest."""
    return image.startswith(_OCI) and _PIN not in image


def resolve_digests(changes: ManagerChanges, launch: str, requests: Iterable[TaskRequest]) -> None:
    """Request the digest of each mutable image reference in a launch.

    Args:
        changes: The changes of the current event.
        launch: The launch's identifier.
        requests: The launch's task requests.
    """
    waiting: dict[str, list[str]] = {}
    for request in requests:
        for image in filter(is_mutable_tag, request.images):
            waiting.setdefault(image, []).append(request.task_id)
    for image, tasks in waiting.items():
        request_digest(changes, f"{launch} {image}", DigestLookup(image, tuple(tasks)))


def request_digest(changes: ManagerChanges, id_: str, wanted: DigestLookup) -> None:
    """Ask a registry for the digest of one reference."""
    changes.put(RESOLVING, id_, wanted)
    changes.emit(ResolveImage(id_, wanted.image, registry_lane(wanted.image)))


def registry_lane(image: str) -> str:
    """Return the lane of an image's registry, so that an unreachable one does not block others."""
    return f"images of {image.removeprefix(_OCI).partition('/')[0]}"


def ensure_image_available(changes: ManagerChanges, image: str, proplet_id: str, at: float) -> bool:
    """Return whether a proplet can fetch a task image now; if not, publish it via the broker."""
    if not _over_broker(changes, image, proplet_id):
        return True
    offer = changes.get(OFFERED, image)
    if offer is None:
        changes.put(OFFERED, image, OfferedImage(at))
        changes.emit(OfferImage(image), note("image.wanted", image=image, proplet=proplet_id))
        return False
    if offer.ready and at - offer.used_at >= FRESH_S:
        changes.put(OFFERED, image, replace(offer, used_at=at, ready=False))
        changes.emit(OfferImage(image))
        return False
    return offer.ready


def mark_image_for_republish(changes: ManagerChanges, task: Task, at: float) -> None:
    """Mark an image for republishing to the broker if a proplet could not use it.

    The user may be about to add a missing signature, or the broker may have lost the image.
    """
    image = task.image or task.request.image
    offer = changes.get(OFFERED, image)
    if offer is not None and offer.ready and task.reason in _IMAGE_FAILURES:
        changes.put(OFFERED, image, replace(offer, used_at=min(offer.used_at, at - FRESH_S)))


def _over_broker(changes: ManagerChanges, image: str, proplet_id: str) -> bool:
    proplet = changes.proplet(proplet_id)
    presence = proplet.presence if proplet is not None else None
    source = presence.image_source if presence is not None else ImageSource.REGISTRY
    return source is ImageSource.BROKER and image.startswith(_OCI)


def image_wait_reason(changes: ManagerChanges, task: Task) -> str | None:
    """Describe the lookup, inspection or upload that a task is waiting for, or return None."""
    for image in task.request.images:
        if may_use_image(changes, task, image) and is_mutable_tag(image):
            return f"resolving the digest of '{image}' at the registry"
        inspection = changes.get(INSPECTION, image)
        if inspection is not None and inspection.is_pending and may_use_image(changes, task, image):
            return f"checking which proplets can run '{image}'"
        offer = changes.get(OFFERED, image)
        if offer is not None and not offer.ready and is_waiting_for_image(changes, task, image):
            return f"copying '{image}' to the broker for its proplet to download"
    return None


def upgrade_guests(changes: ManagerChanges, task: Task) -> Task:
    """Return a new task with the shipped guests in place of released ones (RELEASE-009).

    A service keeps its image, of which the manager stores a copy, until its user updates it.
    """
    request = task.request
    image = " ".join(upgrade_images(request.images, changes.purposes))
    if request.is_service or image == request.image:
        return task
    return replace(task, request=request.model_copy(update={"image": image}))


def choose_image(changes: ManagerChanges, task: Task, proplet: Proplet) -> str | None:
    """Return the image for a task's next attempt, or None if the proplet can run none."""
    components = changes.components
    first = proplet.pick_image(task.request.images, components)
    if first is None or first.startswith(PROGRAM_SCHEME):
        return first
    untried = untried_guests(task)
    guests = [guest for guest in untried if proplet.pick_image((guest,), components)] or [first]
    return next((guest for guest in guests if not _is_forbidden(task, proplet, guest)), guests[0])


def _is_forbidden(task: Task, proplet: Proplet, image: str) -> bool:
    presence = proplet.presence
    return presence is not None and (
        lacks_built_in_image(presence, image)
        or any(
            presence.may_read(mount.removesuffix("?"), image) is False
            for mount in task.request.mounts
        )
    )


def may_use_image(changes: ManagerChanges, task: Task, image: str) -> bool:
    """Return whether a queued task could end up running the given image."""
    pinned = changes.proplet(task.request.proplet or "")
    return pinned is None or choose_image(changes, task, pinned) in (None, image)


def is_waiting_for_image(changes: ManagerChanges, task: Task, image: str) -> bool:
    """Return whether a queued task may be waiting for this image to be published to the broker."""
    pinned = task.request.proplet
    return pinned is None or (
        _over_broker(changes, image, pinned) and may_use_image(changes, task, image)
    )


def republish_images(changes: ManagerChanges) -> None:
    """Republish the available task images after connecting, in case the broker lost them."""
    for image, offer in changes.all(OFFERED).items():
        if offer.ready:
            changes.emit(OfferImage(image))


def withdraw_unused_images(changes: ManagerChanges, at: float) -> None:
    """Remove from the broker the task images that no task has needed for an hour."""
    offers: dict[str, OfferedImage] = dict(changes.all(OFFERED))
    in_use = {image for task in changes.open_tasks() for image in task.request.images}
    for image, offer in list(offers.items()):
        if image in in_use or at - offer.used_at < OFFER_RETENTION_S:
            continue
        del offers[image]
        shared = {sha256 for other in offers.values() for sha256 in other.blobs}
        blobs = tuple(sha256 for sha256 in offer.blobs if sha256 not in shared)
        changes.put(OFFERED, image, None)
        changes.emit(WithdrawImage(image, blobs), note("image.withdrawn", image=image))
