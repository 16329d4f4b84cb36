"""Experiment requests with a readiness rule, which selects devices again before each round.

While its defaults are filled in, such a request lists the devices that match now, like any other.
They determine the model, secure aggregation and noise. Call `save_device_selector` before that
step and `restore_device_selector` after it.
"""

import re
from typing import Final

from roost.client.errors import UsageError
from roost.client.ids import SITE_PROGRAM
from roost.client.requests.partial_request import PartialRequest
from roost.protocol.round.messages import MAX_PARTICIPANTS, Among, UpdateType
from roost.protocol.task import cron as calendar
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.refusal import RejectedError

_TIME_OF_DAY: Final = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])")


def has_readiness_rule(request: PartialRequest) -> bool:
    """Return whether an experiment checks device readiness before each round."""
    is_conditional = request.at_least or request.idle or request.on_power
    return bool(is_conditional or request.cron is not None or request.among or request.selector)


def parse_schedule(said: str, zone: str = "UTC") -> str:
    """Convert a time of day such as `02:00` to a cron expression, or validate a given one.

    Raises:
        UsageError: If the text is neither, or the time zone is unknown.
    """
    match = _TIME_OF_DAY.fullmatch(said.strip())
    cron = f"{int(match[2])} {int(match[1])} * * *" if match else said
    if " " not in cron.strip() and not cron.strip().startswith("@"):
        raise UsageError(
            f"invalid time {said!r:.60}: use a time of day such as 02:00, or a cron expression "
            "such as '0 2 * * 1-5'"
        )
    try:
        calendar.next_run_after(cron, zone, calendar.MIN_VALID_TIME)
    except RejectedError as error:
        raise UsageError(error.detail) from None
    return cron


def parse_among(value: object) -> Among:
    """Validate a device selector, and raise `UsageError` if it is invalid."""
    try:
        return Among.model_validate(value)
    except ValueError:
        raise UsageError(
            'labels must map names to strings, and among must be {"labels": {…}}'
        ) from None


def save_device_selector(request: PartialRequest) -> PartialRequest:
    """Store an experiment request's label selector before it is resolved to device names.

    Raises:
        UsageError: If its schedule or labels are invalid, or it selects devices in two ways.
    """
    if not has_readiness_rule(request):
        return request
    if request.cron is not None:
        request = request.replace(cron=parse_schedule(request.cron, request.zone or "UTC"))
    if request.among is not None and (request.participants or request.labels):
        raise UsageError("specify only one of among, labels and participants")
    if request.among is None and request.has_participants:
        return request
    among = request.among or parse_among({"labels": request.labels or {}})
    return request.replace(among=None, participants=None, labels=among.labels, selector=among)


def restore_device_selector(
    filled: PartialRequest, given: PartialRequest, guest: str
) -> PartialRequest:
    """Replace the device names in a completed request with its stored label selector.

    Args:
        filled: The request with the currently matching devices, and k chosen for them.
        given: The request as returned by `save_device_selector`.
        guest: The images of the built-in training guest, as the request would list them.
    """
    if not has_readiness_rule(given):
        return filled
    if filled.at_least is None:
        is_summed = filled.update_type == UpdateType.SUM
        fewest = (filled.sum_of or MIN_SUM_DEVICES) if is_summed else filled.min_updates
        filled = filled.replace(at_least=given.k_of_n or fewest)
    if not (given.k_of_n or filled.participants_per_round):
        filled = filled.replace(k_of_n=MAX_PARTICIPANTS)
    if (among := filled.selector) is None:
        return filled
    if among.mount is None and (mount := _required_mount(filled, guest)):
        among = among.model_copy(update={"mount": mount})
    return filled.replace(selector=None, participants=(), among=among)


def _required_mount(request: PartialRequest, guest: str) -> object:
    """Return the mount that a participant must have, or None; programs may bring their own data."""
    images = request.task_wasm_image.split(" ")
    if PROGRAM_SCHEME + SITE_PROGRAM in images:
        return None
    return request.hyperparams.get("dataset") or ("train" if images == guest.split(" ") else None)
