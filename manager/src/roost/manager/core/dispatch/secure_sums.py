"""Secure sums: validating summed outputs and registering them with the sum server."""

from collections.abc import Iterator, Sequence
from math import ceil
from typing import Final

from roost.chassis.effects import Publish
from roost.manager.core.bindings.model import Bindings, secure_sum_topics
from roost.manager.core.changes import ManagerChanges
from roost.protocol.task.presence import Presence
from roost.protocol.task.refusals import LAUNCH_TASK
from roost.protocol.task.request import TaskOutput, TaskRequest
from roost.protocol.task.secure_sum.sum_graph import find_early_close_error
from roost.protocol.task.secure_sum.sums import (
    MAX_SUM_DEVICES,
    SUM_REQUEST_RETENTION_S,
    OrderSum,
    PrivateSum,
)
from roost.protocol.task.topics import SUM_ORDER, SUM_SERVER
from roost.wire.name_lists import abbreviate_names
from roost.wire.refusal import RejectedError
from roost.wire.topic import matches

_MAX_NAMES_SHOWN: Final = 20
_TOTALS: Final = f"outputs/{SUM_SERVER}"


def check_device_count(requests: Sequence[TaskRequest]) -> None:
    """Reject a secure sum with too few devices to hide their values, or with too many.

    Raises:
        RejectedError: If the number of devices is out of range (launch_task).
    """
    output = _summed(requests[0]) if requests else None
    if output is None or output.sum is None:
        return
    wanted = requests[0].proplets
    devices = len(requests) if wanted is None else _count(wanted)
    text = f"output '{output.file}' is part of a secure sum"
    if devices is not None and devices < output.sum.at_least:
        raise RejectedError(
            LAUNCH_TASK,
            f"{text} of at least {output.sum.at_least} devices, but the task runs on {devices}; "
            "select more devices with `proplets`",
        )
    if devices is not None and devices > MAX_SUM_DEVICES:
        raise RejectedError(LAUNCH_TASK, f"{text}, which allows at most {MAX_SUM_DEVICES} devices")
    if devices is not None and (error := find_early_close_error(devices, output.sum.enough)):
        raise RejectedError(LAUNCH_TASK, error)


def check_total_topic(changes: ManagerChanges, name: str, request: TaskRequest) -> None:
    """Reject a secure sum up front if the broker's ACL forbids publishing to its result topic.

    Args:
        changes: The current state.
        name: The id of the launch or schedule, by which clients recognize the rejection.
        request: The task.

    Raises:
        RejectedError: If the ACL does not allow the topic (launch_task).
    """
    output = _summed(request)
    if output is None or not changes.generated_acl:
        return
    if not any(matches(allowed, output.topic) for allowed in _total_topics(changes.bindings)):
        raise RejectedError(
            LAUNCH_TASK,
            f"'{name}': this site's broker does not let the sum server publish to "
            f"'{output.topic[:200]}'; use a topic below {_TOTALS}/, or name the topic in a "
            "workload binding",
        )


def _total_topics(bindings: Bindings) -> Iterator[str]:
    """Yield the topic filters on which the generated ACL lets the sum server publish results."""
    yield f"{_TOTALS}/#"
    for rule in bindings.launches:
        for topic in secure_sum_topics(rule.task):
            text = "".join(part if isinstance(part, str) else "+" for part in topic.template.parts)
            if text.strip("+/"):  # The ACL has no entry for a topic without a fixed part.
                yield "/".join("+" if "+" in level else level for level in text.split("/"))
    for scheduled in bindings.schedules:
        yield from (output.topic for output in scheduled.schedule.request.outputs if output.sum)


def too_few_devices_reason(
    changes: ManagerChanges, request: TaskRequest, devices: Sequence[str]
) -> str | None:
    """Explain why the selected devices are too few for a task's secure sum, or return None.

    Without this check, each device would wait until its deadline for a sum that never starts.
    """
    output = _summed(request)
    if output is None or output.sum is None:
        return None
    known = {name: changes.proplet(name) for name in devices}
    unable = [
        name
        for name, proplet in known.items()
        if proplet is not None
        and proplet.presence is not None
        and not _can_contribute(proplet.presence, request)
    ]
    capable, required = len(devices) - len(unable), output.sum.at_least
    if capable >= required:
        return find_early_close_error(capable, output.sum.enough)
    fix = "run it on more devices, or lower the sum's minimum"
    if unable:
        fix = f"update Roost on {abbreviate_names(unable, _MAX_NAMES_SHOWN)}, or {fix}"
    return (
        f"its secure sum needs at least {required} devices, but only {capable} can contribute: "
        f"{fix}"
    )


def _can_contribute(presence: Presence, request: TaskRequest) -> bool:
    return presence.supports_int32_sums if request.has_int32_sum else presence.supports_secure_sums


def _count(wanted: str | int | tuple[str, ...]) -> int | None:
    """Return the number of devices that a task runs on, or None if not known yet."""
    if isinstance(wanted, str):
        return None
    return wanted if isinstance(wanted, int) else len(wanted)


def request_sum(
    changes: ManagerChanges,
    sum_id: str,
    request: TaskRequest,
    devices: Sequence[str],
    left_s: float,
    *,
    transient: bool | None = None,
    is_follow_up: bool = False,
) -> None:
    """Request a secure sum from the sum server if the task has a summed output.

    Args:
        changes: The changes of the current event.
        sum_id: The launch's id; combined with a device's name, it gives that device's task id.
        request: The task that each device runs.
        devices: The names of the devices.
        left_s: Seconds until the tasks' deadline.
        transient: Whether the launch is forgotten soon after it has ended.
        is_follow_up: Whether the launch was checked as a follow-up of `request.continues`.
    """
    order = build_sum_order(
        sum_id, request, devices, left_s, transient=transient, is_follow_up=is_follow_up
    )
    if order is not None:
        changes.emit(order)


def build_sum_order(
    sum_id: str,
    request: TaskRequest,
    devices: Sequence[str],
    left_s: float,
    *,
    transient: bool | None = None,
    is_follow_up: bool = False,
) -> Publish | None:
    """Return the message of `request_sum`, or None if the task has no summed output."""
    output = _summed(request)
    if output is None or output.sum is None:
        return None
    order = OrderSum(
        v=_request_version(output.sum),
        devices=tuple(devices),
        at_least=output.sum.at_least,
        enough=output.sum.enough,
        plan_for=output.sum.plan_for or None,
        limit=output.sum.limit,
        extension_factor=output.sum.extension_factor,
        topic=output.topic,
        keep_s=output.keep_s,
        within_s=max(0.0, left_s),
        on_demand=output.on_demand,
        transient=transient,
        continues=request.continues if is_follow_up else None,
        thresholds=output.sum.thresholds,
        await_committee=output.sum.await_committee or None,
        type=output.sum.type,
    )
    # Retain the request, so that it is delivered again if the broker or sum server loses it.
    topic, expiry_s = (
        SUM_ORDER.format(sum_id=sum_id),
        ceil(order.within_s) + SUM_REQUEST_RETENTION_S,
    )
    return Publish(topic, order.encode(), retain=True, expiry_s=expiry_s)


def _request_version(settings: PrivateSum) -> int:
    """Return the lowest version whose readers cannot ignore one of the sum's settings."""
    if settings.type is not None:
        return 3
    return 1 if settings.thresholds is None else 2


def clear_sum_request(changes: ManagerChanges, sum_id: str, request: TaskRequest) -> None:
    """Clear the retained sum request of a task that was cancelled or is being forgotten."""
    if request.is_summed:
        changes.emit(Publish(SUM_ORDER.format(sum_id=sum_id), retain=True))


def _summed(request: TaskRequest) -> TaskOutput | None:
    return next((output for output in request.outputs if output.sum is not None), None)


def with_sum_id(request: TaskRequest, sum_id: str) -> TaskRequest:
    """Return the request with ``sum_id`` set on its summed outputs."""
    if not request.is_summed:
        return request
    outputs = tuple(
        output
        if output.sum is None
        else output.model_copy(update={"sum": output.sum.model_copy(update={"id": sum_id})})
        for output in request.outputs
    )
    return request.model_copy(update={"outputs": outputs})
