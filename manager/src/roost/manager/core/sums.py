"""Tasks whose outputs leave their devices only inside a sum: the sum server is told of them."""

from collections.abc import Iterator, Sequence
from math import ceil
from typing import Final

from roost.chassis.effects import Publish
from roost.manager.core.binding import Bindings, totals_written
from roost.manager.core.changes import Changes
from roost.protocol.task.refusals import LAUNCH_TASK
from roost.protocol.task.request import TaskOutput, TaskRequest
from roost.protocol.task.sums import MOST, ORDER_KEPT_S, OrderSum
from roost.protocol.task.topics import SUM_ORDER, SUM_SERVER
from roost.wire.names import some
from roost.wire.refusal import Refused
from roost.wire.topic import matches

_NAMED: Final = 20
_TOTALS: Final = f"outputs/{SUM_SERVER}"


def refuse_small(requests: Sequence[TaskRequest]) -> None:
    """Refuse a launch with a sum of which single numbers could be read, or that cannot be.

    Raises:
        Refused: launch_task.
    """
    output = _summed(requests[0]) if requests else None
    if output is None or output.sum is None:
        return
    wanted = requests[0].proplets
    devices = len(requests) if wanted is None else _count(wanted)
    text = f"output '{output.file}' leaves its devices only inside a sum"
    if devices is not None and devices < output.sum.at_least:
        raise Refused(
            LAUNCH_TASK,
            f"{text} of at least {output.sum.at_least}, and the task runs on {devices}: give it "
            "more devices with `proplets`",
        )
    if devices is not None and devices > MOST:
        raise Refused(LAUNCH_TASK, f"{text}, which has at most {MOST} devices")


def refuse_forbidden_topic(changes: Changes, name: str, request: TaskRequest) -> None:
    """Reject a sum whose total the broker would refuse after all devices have done the work.

    Args:
        changes: The current state.
        name: The id of the launch or schedule, by which clients recognize the rejection.
        request: The task.

    Raises:
        Refused: launch_task.
    """
    output = _summed(request)
    if output is None or not changes.generated_acl:
        return
    if not any(matches(allowed, output.topic) for allowed in _total_topics(changes.bindings)):
        raise Refused(
            LAUNCH_TASK,
            f"'{name}': this site's broker does not let the sum server publish to "
            f"'{output.topic[:200]}'; use a topic below {_TOTALS}/, or name the topic in a "
            "workload binding",
        )


def _total_topics(bindings: Bindings) -> Iterator[str]:
    """Yield the topic filters that the generated ACL opens to the sum server."""
    yield f"{_TOTALS}/#"
    for rule in bindings.launches:
        for topic in totals_written(rule.task):
            text = "".join(part if isinstance(part, str) else "+" for part in topic.template.parts)
            if text.strip("+/"):  # The ACL has no entry for a topic without a fixed part.
                yield "/".join("+" if "+" in level else level for level in text.split("/"))
    for scheduled in bindings.schedules:
        yield from (each.topic for each in scheduled.schedule.request.outputs if each.sum)


def too_few(changes: Changes, request: TaskRequest, devices: Sequence[str]) -> str | None:
    """Say why the devices that were found for a task cannot make its sum; None: they can.

    Else each would wait until its deadline for a sum that never begins.
    """
    output = _summed(request)
    if output is None or output.sum is None:
        return None
    known = {each: changes.proplet(each) for each in devices}
    unable = [
        name
        for name, each in known.items()
        if each is not None and each.presence is not None and not each.presence.hides_numbers
    ]
    there, wanted = len(devices) - len(unable), output.sum.at_least
    if there >= wanted:
        return None
    cure = "run it on more, or ask for a sum of fewer"
    if unable:
        cure = f"update Roost on {some(unable, _NAMED)}, or {cure}"
    return f"its sum needs at least {wanted} devices, and {there} can be in it: {cure}"


def _count(wanted: str | int | tuple[str, ...]) -> int | None:
    """Return on how many devices a task runs; None: it will be seen."""
    if isinstance(wanted, str):
        return None
    return wanted if isinstance(wanted, int) else len(wanted)


def begin(
    changes: Changes, sum_id: str, request: TaskRequest, devices: Sequence[str], left_s: float
) -> None:
    """Have the outputs of these devices added, if they are to be.

    Args:
        changes: What is decided so far.
        sum_id: The launch; with a device's name it is the id of its task.
        request: What each of them runs.
        devices: Where.
        left_s: Seconds until their deadline.
    """
    output = _summed(request)
    if output is None or output.sum is None:
        return
    order = OrderSum(
        devices=tuple(devices),
        at_least=output.sum.at_least,
        enough=output.sum.enough,
        limit=output.sum.limit,
        extension_factor=output.sum.extension_factor,
        topic=output.topic,
        keep_s=output.keep_s,
        within_s=max(0.0, left_s),
    )
    # Retained, so that it is said again to a broker or a sum server that lost it.
    topic, kept_s = SUM_ORDER.format(sum_id=sum_id), ceil(order.within_s) + ORDER_KEPT_S
    changes.emit(Publish(topic, order.encode(), retain=True, expiry_s=kept_s))


def forget(changes: Changes, sum_id: str, request: TaskRequest) -> None:
    """Order a sum no more: its task was cancelled, which the sum server hears by itself."""
    if request.is_summed:
        changes.emit(Publish(SUM_ORDER.format(sum_id=sum_id), retain=True))


def _summed(request: TaskRequest) -> TaskOutput | None:
    return next((output for output in request.outputs if output.sum is not None), None)


def part_of(request: TaskRequest, sum_id: str) -> TaskRequest:
    """Return a request whose device knows which sum its output is for."""
    if not request.is_summed:
        return request
    outputs = tuple(
        output
        if output.sum is None
        else output.model_copy(update={"sum": output.sum.model_copy(update={"id": sum_id})})
        for output in request.outputs
    )
    return request.model_copy(update={"outputs": outputs})
