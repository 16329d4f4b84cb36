"""Which bytes a launch runs, and how they come to devices that reach only the broker.

The manager knows of an image that it has a reference, and that the same digest means the same
bytes. A reference without a digest is looked up once for each launch, so that all its tasks run
the same. Fetching and offering are effects.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from roost.chassis.effects import note
from roost.manager.core.changes import Changes
from roost.manager.core.effects import OfferImage, ResolveImage, WithdrawImage
from roost.manager.core.guest_fallback import untried_guests
from roost.manager.core.proplet import Proplet
from roost.manager.core.states import OFFERED, RESOLVING, OfferedImage, Resolving
from roost.manager.core.task import Task
from roost.protocol.task.presence import ImageSource
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME

OFFER_KEPT_S: Final = 3600.0
# After that it is looked at again before it is used: it may have been signed meanwhile.
FRESH_S: Final = 60.0
_TROUBLE: Final = (FailureReason.IMAGE_REFUSED.value, FailureReason.IMAGE_UNAVAILABLE.value)
_OCI: Final = "oci://"
_PIN: Final = "@sha256:"


def may_move(image: str) -> bool:
    """Tell whether a reference may stand for other bytes tomorrow."""
    return image.startswith(_OCI) and _PIN not in image


def look_up(changes: Changes, launch: str, requests: Iterable[TaskRequest]) -> None:
    """Ask for the digest of each reference of a launch that may move.

    Args:
        changes: What is decided so far.
        launch: Names the launch.
        requests: Its tasks.
    """
    waiting: dict[str, list[str]] = {}
    for request in requests:
        for image in filter(may_move, request.images):
            waiting.setdefault(image, []).append(request.task_id)
    for image, tasks in waiting.items():
        ask(changes, f"{launch} {image}", Resolving(image, tuple(tasks)))


def ask(changes: Changes, id_: str, wanted: Resolving) -> None:
    """Ask a registry for the digest of one reference."""
    changes.put(RESOLVING, id_, wanted)
    # One lane for each registry: one that is away holds up nobody else.
    host = wanted.image.removeprefix(_OCI).partition("/")[0]
    changes.emit(ResolveImage(id_, wanted.image, f"images of {host}"))


def reaches(changes: Changes, image: str, proplet_id: str, at: float) -> bool:
    """Tell whether a proplet can fetch an image now; if not, see to it that it will."""
    if not _over_broker(changes, image, proplet_id):
        return True
    offer: OfferedImage | None = changes.get(OFFERED, image)
    if offer is None:
        changes.put(OFFERED, image, OfferedImage(at))
        changes.emit(OfferImage(image), note("image.wanted", image=image, proplet=proplet_id))
        return False
    if offer.ready and at - offer.used_at >= FRESH_S:
        changes.put(OFFERED, image, replace(offer, used_at=at, ready=False))
        changes.emit(OfferImage(image))
        return False
    return offer.ready


def look_again(changes: Changes, task: Task, at: float) -> None:
    """Look after an offer before its next use if a proplet could not use the image.

    It may lack a signature, which whoever reads that will make at once, or be gone at the broker.
    """
    image = task.image or task.request.image
    offer: OfferedImage | None = changes.get(OFFERED, image)
    if offer is not None and offer.ready and task.reason in _TROUBLE:
        changes.put(OFFERED, image, replace(offer, used_at=min(offer.used_at, at - FRESH_S)))


def _over_broker(changes: Changes, image: str, proplet_id: str) -> bool:
    proplet = changes.proplet(proplet_id)
    card = proplet.presence if proplet is not None else None
    source = card.image_source if card is not None else ImageSource.REGISTRY
    return source is ImageSource.BROKER and image.startswith(_OCI)


def why_waiting(changes: Changes, task: Task) -> str | None:
    """Say what of its image a task waits for, if it does."""
    for image in task.request.images:
        if may_run(changes, task, image) and may_move(image):
            return f"the registry is being asked which digest '{image}' has"
        offer: OfferedImage | None = changes.get(OFFERED, image)
        if offer is not None and not offer.ready and wants_offer(changes, task, image):
            return f"'{image}' is on its way to the broker, where its proplet can fetch it"
    return None


def choose_image(task: Task, proplet: Proplet) -> str | None:
    """Return the image for a task's next attempt, or None if the proplet can run none."""
    first = proplet.pick(task.request.images)
    if first is None or first.startswith(PROGRAM_SCHEME):
        return first
    guests = untried_guests(task) or [first]
    return next((guest for guest in guests if not _is_forbidden(task, proplet, guest)), guests[0])


def _is_forbidden(task: Task, proplet: Proplet, image: str) -> bool:
    card = proplet.presence
    return card is not None and any(
        card.may_read(mount.removesuffix("?"), image) is False for mount in task.request.mounts
    )


def may_run(changes: Changes, task: Task, image: str) -> bool:
    """Tell whether a queued task may come to run this one of its images, as far as is known."""
    pinned = changes.proplet(task.request.proplet or "")
    return pinned is None or choose_image(task, pinned) in (None, image)


def wants_offer(changes: Changes, task: Task, image: str) -> bool:
    """Tell whether a queued task may be waiting for this image to be offered."""
    pinned = task.request.proplet
    return pinned is None or (
        _over_broker(changes, image, pinned) and may_run(changes, task, image)
    )


def offer_again(changes: Changes) -> None:
    """Look, after a connect, whether the broker still has what it should have."""
    for image, offer in changes.all(OFFERED).items():
        if offer.ready:
            changes.emit(OfferImage(image))


def withdraw_unused(changes: Changes, at: float) -> None:
    """Clear the images that no task wanted for an hour."""
    offers: dict[str, OfferedImage] = dict(changes.all(OFFERED))
    named = {image for task in changes.open_tasks() for image in task.request.images}
    for image, offer in list(offers.items()):
        if image in named or at - offer.used_at < OFFER_KEPT_S:
            continue
        del offers[image]
        shared = {sha256 for other in offers.values() for sha256 in other.blobs}
        blobs = tuple(sha256 for sha256 in offer.blobs if sha256 not in shared)
        changes.put(OFFERED, image, None)
        changes.emit(WithdrawImage(image, blobs), note("image.withdrawn", image=image))
