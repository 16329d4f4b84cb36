"""Secure sums in task requests: applying the device owners' requirements, and checking them."""

from collections.abc import Iterable
from typing import Any

from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.partners import check_partners
from roost.client.requests.task_placement import selected_devices
from roost.client.state.queries import can_run_image
from roost.client.state.service_faults import Notify
from roost.protocol.task.presence import Presence
from roost.protocol.task.request import TaskOutput, TaskRequest
from roost.protocol.task.secure_sum.sums import PrivateSum
from roost.protocol.task.topics import SUM_SERVER
from roost.wire.name_lists import abbreviate_names

_SUM_RETENTION_S = 7 * 86_400.0


def secure_sum_output_for_stdout(
    task_id: str, at_least: int, keep_s: float | None = None
) -> dict[str, Any]:
    """Return the task output declaration for a secure sum of the numbers that devices print.

    The total is retained for later reads.
    """
    return {
        "file": "numbers",
        "topic": f"outputs/{SUM_SERVER}/{task_id}",
        "keep_s": keep_s or _SUM_RETENTION_S,
        "sum": {"at_least": at_least},
    }


def use_secure_sum_if_required(
    tell: Notify, presences: Iterable[Presence], request: TaskRequest, *, prefer_sum: bool = True
) -> TaskRequest:
    """Turn a request into a secure sum if the device owners require one for its mounts.

    A request that cannot become a sum is returned unchanged; the devices reject it with a reason.
    Without `prefer_sum`, so is a request that at least one device accepts as it is.
    """
    minimums = {
        device.proplet_id: max(
            device.min_sum_size(mount.removesuffix("?"), request.image) for mount in request.mounts
        )
        for device in selected_devices(presences, request)
        if request.mounts and device.has_mounts(request.mounts)
        if prefer_sum or can_run_image(device, request.image)
    }
    needed = max(minimums.values(), default=0)
    if not needed or request.is_service or request.stream is not None:
        return request
    printed = TaskOutput.model_validate(secure_sum_output_for_stdout(request.task_id, needed))
    output, *more = request.outputs or (printed,)
    requested = output.sum.at_least if request.outputs and output.sum is not None else 0
    if more or "{proplet}" in output.topic or requested >= needed:
        return request
    rejecting = sorted(name for name, minimum in minimums.items() if minimum > requested)
    if not prefer_sum and len(rejecting) < len(minimums):
        NoticeReporter.of(tell).warn(
            f"{abbreviate_names(rejecting)} would reject the task, because the data may leave "
            f'only in a secure sum; to request one, give its output "sum": {{"at_least": {needed}}}'
        )
        return request
    tell(
        f"the device owners require a secure sum over at least {needed} devices for the data in "
        f"{', '.join(request.mounts)}, so the task uses --sum-of {needed}"
    )
    private_sum = (output.sum or PrivateSum()).model_copy(update={"at_least": needed})
    summed = output.model_copy(update={"sum": private_sum})
    return request.model_copy(update={"outputs": (summed,)})


def require_enough_devices(request: TaskRequest) -> None:
    """Reject a secure sum that needs more devices than its task uses; the manager would drop it.

    Raises:
        UsageError: If the task runs on too few devices.
    """
    needed = max(
        (output.sum.at_least for output in request.outputs if output.sum is not None), default=0
    )
    placement = request.proplets
    if isinstance(placement, str):
        return
    devices = placement if isinstance(placement, int) else len(placement or ("one",))
    if devices < needed:
        raise UsageError(
            f"the sum needs at least {needed} devices, but the task runs on {devices}: use --all, "
            "or add devices with --on"
        )


def require_partners(
    connection: BrokerConnection, presences: Iterable[Presence], request: TaskRequest
) -> None:
    """Reject a secure sum that the named partners of its devices would make fail.

    Raises:
        RoostError: If it is bound to fail.
    """
    if not request.is_summed or isinstance(request.proplets, int):  # The manager picks those.
        return
    selected = [
        card for card in selected_devices(presences, request) if card.has_mounts(request.mounts)
    ]
    names = {card.proplet_id for card in selected}
    for mount in request.mounts:
        check_partners(connection, selected, names, mount.removesuffix("?"), request.image)
