"""Choice of the encoding for secure aggregation, which all participants share (UPDATE-028)."""

from collections.abc import Callable, Iterable
from typing import Final

from roost.client.mqtt.connection import image_reference
from roost.client.requests.guest_compatibility import recent_guest_images
from roost.client.requests.partial_request import PartialRequest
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
    has_fallbacks: bool = True,
    parameters: int = 0,
) -> PartialRequest:
    """Select the wide encoding if every participant writes it, or a frozen backbone needs it.

    Args:
        request: The request, with its images and participants filled in.
        presences: The presence messages of all devices.
        mount: The dataset that the request reads.
        has_frozen_backbone: Returns whether the model has frozen tensors. It is called only if the
            choice depends on it.
        has_fallbacks: Whether Roost chose the images, so that it may drop the earlier guests.
        parameters: The number of the model's parameters, including frozen ones.
    """
    if request.update_type != UpdateType.SUM or request.sum_encoding:
        return request
    devices = [device for device in presences if device.proplet_id in request.participants]
    policies = (policy for device in devices for policy in (device.policies or {}).get(mount, ()))
    if any(policy.numbers for policy in policies):
        return request.replace(sum_encoding="compatible")  # An owner has fixed the input's length.
    images, recent = request.task_wasm_image.split(" "), recent_guest_images()
    if all(image in recent or project_digest(image) for image in images):
        return request.replace(sum_encoding="wide")
    phones = [device for device in devices if device.labels.get("kind") == "phone"]
    limits = [phone.max_output_mb << 20 for phone in phones if phone.max_output_mb]
    is_too_large = any(parameters * _COMPATIBLE_BYTES > limit for limit in limits)
    if has_fallbacks:
        images, guest_devices = [image for image in recent if image in images], devices
    elif is_too_large and all(
        image in recent or image.startswith(PROGRAM_SCHEME) for image in images
    ):
        guest_devices = phones  # The round can only succeed if the scripts are current.
    else:
        return request
    is_refused = any(_needs_earlier_guest(device, mount) for device in guest_devices)
    if is_refused or not has_frozen_backbone():
        return request
    return request.replace(sum_encoding="wide", task_wasm_image=" ".join(images))


def _needs_earlier_guest(device: Presence, mount: str) -> bool:
    recent = recent_guest_images()
    # Stored: 0.2.0
    # Unlike the page, a native app reports its resources. Earlier apps listed no images.
    if device.labels.get("kind") == "phone" and device.resources is not None:
        return {*map(image_reference, device.built_in_images or ())}.isdisjoint(recent)
    return all(device.may_read(mount, image) is False for image in recent)
