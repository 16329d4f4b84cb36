"""Choice of the encoding for secure aggregation, which all participants share (UPDATE-028)."""

from collections.abc import Callable, Iterable
from typing import Final

from roost.client.requests.partial_request import PartialRequest
from roost.client_wasm.images import training_images
from roost.protocol.round.messages import UpdateType
from roost.protocol.task.presence import Presence
from roost.protocol.task.projects import project_digest
from roost.protocol.task.runtimes import PROGRAM_SCHEME

_COMPATIBLE_BYTES: Final = 16
"""The size of a parameter in the compatible encoding."""


def choose_sum_encoding(
    request: PartialRequest,
    presences: Iterable[Presence],
    mount: str,
    has_frozen_backbone: Callable[[], bool],
    *,
    is_default_image: bool = True,
    parameters: int = 0,
) -> PartialRequest:
    """Select the wide encoding if every participant writes it, or a frozen backbone needs it.

    Args:
        request: The request, with its images and participants filled in.
        presences: The presence messages of all devices.
        mount: The dataset that the request reads.
        has_frozen_backbone: Returns whether the model has frozen tensors. It is called only if the
            choice depends on it.
        is_default_image: Whether Roost chose the images, so that it may drop a child site's.
        parameters: The number of the model's parameters, including frozen ones.
    """
    if request.update_type != UpdateType.SUM or request.sum_encoding:
        return request
    devices = [device for device in presences if device.proplet_id in request.participants]
    policies = (policy for device in devices for policy in (device.policies or {}).get(mount, ()))
    if any(policy.numbers for policy in policies):
        return request.replace(sum_encoding="compatible")  # An owner has fixed the input's length.
    images, guests = request.task_wasm_image.split(" "), training_images()
    if all(image in guests or project_digest(image) for image in images):
        return request.replace(sum_encoding="wide")
    phones = [device for device in devices if device.labels.get("kind") == "phone"]
    limits = [phone.max_output_mb << 20 for phone in phones if phone.max_output_mb]
    is_too_large = any(parameters * _COMPATIBLE_BYTES > limit for limit in limits)
    if is_default_image:
        images = [image for image in images if image in guests]
    elif not is_too_large or not all(
        image in guests or image.startswith(PROGRAM_SCHEME) for image in images
    ):
        return request
    # With too large an upload, the round can only succeed if the scripts write the wide encoding.
    if not has_frozen_backbone():
        return request
    return request.replace(sum_encoding="wide", task_wasm_image=" ".join(images))
