"""Recognition of Roost's training guest among a request's images, and its terms on a device."""

from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm import TRAINING
from roost.client_wasm.images import training_images
from roost.protocol.task.guest_upgrades import upgrade_images
from roost.protocol.task.presence import Presence


def is_training_guest(images: str) -> bool:
    """Return whether a list of images has nothing but releases of Roost's training guest."""
    return {*upgrade_images(images.split(" "), load_purposes())} <= {*training_images()}


def list_training_digests() -> tuple[str, ...]:
    """Return the digests of every release of the training guest, with this release's first."""
    training = load_purposes()[TRAINING]
    return (training.guest, *training.released)


def needs_secure_sum(card: Presence, mount: str) -> bool:
    """Return whether an owner lets the training guest's output leave only in a secure sum."""
    image = card.choose_image(mount, " ".join(training_images()))
    return bool(card.min_sum_size(mount, image))
