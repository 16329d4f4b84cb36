"""Secure sums on the command line: the total over several devices, without individual values."""

from collections.abc import Callable
from typing import Final

from roost.chassis.received_message import ReceivedMessage
from roost.cli.options import CommandContext
from roost.cli.tasks.follow import format_task_summary, report_group_outcome, wait_for_task_group
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.secure_sum.sum_thresholds import MERGED, WITHHELD
from roost.protocol.task.secure_sum.sums import SumState, SumStatus
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import SUM_RESEND, SUM_STATE
from roost.wire.name_lists import abbreviate_names

_UNCERTIFIED_WARNING: Final = (
    "the keys of these devices are not certified, so whoever runs the broker could have added fake "
    "devices. With `roost up --listen`, the site certifies them"
)


def follow_sum_task(
    call: CommandContext, connection: BrokerConnection, request: TaskRequest
) -> int:
    """Follow a secure-sum task, show the total, and return the command's exit code.

    Success depends on the total, for which the request sets a minimum number of devices, not
    on each device. In a large fleet one is often offline, which would fail nightly jobs.

    Raises:
        WaitTimeoutError: If the task's state or the total does not arrive in time.
        RoostError: If the manager rejects the request.
    """
    name = request.task_id
    with call.hint_on_interrupt(f"task watch {name}", f"task stop {name}"):
        end = wait_for_task_group(call, connection, name, call.timeout_s, failures_only=True)
    if end.tally is None:  # The task ran nowhere, so no sum was started.
        return report_group_outcome(call, end)
    # On success print only the total, so that scripts can use the output as is.
    succeeded = end.state is TaskStatus.SUCCEEDED
    call.out.result(end, None if succeeded else format_task_summary(end, tolerate_failures=True))
    return wait_for_sum(call, connection, request)


def wait_for_sum(call: CommandContext, connection: BrokerConnection, request: TaskRequest) -> int:
    """Wait for a task's secure sum, show it, and return the command's exit code.

    Raises:
        WaitTimeoutError: If the sum does not arrive in time.
    """
    topic = next(output.topic for output in request.outputs if output.sum is not None)
    state = SUM_STATE.format(sum_id=request.task_id)
    connection.subscribe(topic, state)
    timeout_message = f"the sum of task {request.task_id} has not arrived yet; see `roost status`"
    final: SumState | None = None
    total: ReceivedMessage | None = None
    while final is None or (final.state is SumStatus.ADDED and total is None):
        received = connection.await_message(_one_of(topic, state), call.timeout_s, timeout_message)
        if received.topic == topic:
            total = received
        elif (
            latest := decode_received(SUM_STATE, received, SumState)
        ) is not None and latest.state.final:
            final = latest
            if final.state is SumStatus.ADDED and total is None:  # Sent first, so it was lost.
                connection.publish(SUM_RESEND.format(sum_id=request.task_id), b"")
    if total is None:
        call.out.result(final, f"no sum: {final.message}")
        return 1
    text = connection.resolve_payload(total, call.timeout_s).decode("ascii").strip()
    numbers = [None if value in (WITHHELD, MERGED) else float(value) for value in text.split()]
    total_text = ", ".join(text.split())
    means = ", ".join("-" if value is None else f"{value / final.parts:.6g}" for value in numbers)
    result = {
        "sum": numbers,
        "devices": final.parts,
        "missing": final.missing,
        "topic": topic,
        "vouched": final.vouched,
    }
    call.out.result(result, f"sum of {final.parts} devices: {total_text} (mean {means})")
    if final.missing:
        reason = f"; {final.message}" if final.message else ""
        call.out.note(f"not included: {abbreviate_names(final.missing)}{reason}")
    if not final.vouched:
        call.out.note(_UNCERTIFIED_WARNING)
    return 0


def _one_of(*topics: str) -> Callable[[ReceivedMessage], bool]:
    return lambda received: received.topic in topics and bool(received.payload)
