"""The choice between the training guests of this release and the previous one (RELEASE-008)."""

from collections.abc import Iterable

from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.readiness_rule import has_readiness_rule
from roost.client_wasm.images import training_images
from roost.protocol.task.presence import Presence, PresenceStatus


# Peer: 0.6.0
def add_previous_guest(request: PartialRequest, cards: Iterable[Presence]) -> PartialRequest:
    """List the previous release's training guest last, if a device may be limited to that guest.

    Args:
        request: A request of the default image, with its participants filled in.
        cards: The presences of all proplets.
    """
    mount = str(request.hyperparams.get("dataset", "train"))
    names = {*request.participants, *(request.reserve or ()), request.test_on} - {None}
    unlimited = {card.proplet_id for card in cards if _runs_current_guest(card, mount)}
    if names <= unlimited and not has_readiness_rule(request):
        return request
    images = dict.fromkeys([*request.task_wasm_image.split(" "), *training_images()])
    return request.replace(task_wasm_image=" ".join(images))


def _runs_current_guest(card: Presence, mount: str) -> bool:
    """Return whether a device is known to run this release's training guest on a mount."""
    # A Swift app runs only its built-in guest, which it does not announce while it is asleep.
    is_known = card.status is not PresenceStatus.OFFLINE and card.labels.get("kind") != "phone"
    return is_known and bool(card.may_read(mount, training_images()[0]))
