"""Following tasks on one or many devices to completion, showing their output and failures."""

from collections.abc import Iterable, Iterator, Mapping

from roost.cli import success_messages
from roost.cli.options import CommandContext
from roost.cli.task_formatting import (
    format_deployment,
    format_task_progress_values,
    format_update_status,
)
from roost.cli.tasks.service_results import has_update_failed
from roost.cli.wait_with_progress import wait_for_task
from roost.client.formatting.quantities import shorten_digests
from roost.client.formatting.text_table import MAX_MESSAGE_LENGTH
from roost.client.formatting.timestamps import format_local_time
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.energy import task_energy
from roost.client.state.queries import task_states
from roost.client.state.watch import (
    stream_outputs,
    subscribe_task,
    subscribe_task_group,
    task_group_changes,
)
from roost.client.tasks import get_task_state, update_task
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.services.rolling_update import UpdateState
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.stderr_summary import find_error_line
from roost.protocol.task.warnings import warnings_in
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note

_MAX_NAMES_SHOWN = 5


def follow_task(call: CommandContext, task_id: str, *, several: bool = False) -> int:
    """Follow a task until it finishes, and return the command's exit code.

    Args:
        call: The command's context.
        task_id: The task to follow.
        several: Whether the task targets several devices. Its state shows this only once the
            devices have been chosen.
    """
    with call.connect() as connection:
        state = get_task_state(connection, task_id)
        if several or (state is not None and state.tally is not None):
            subscribe_task_group(connection)
            return follow_task_group(call, connection, task_id, call.lookup_timeout_s)
        subscribe_task(connection, task_id)
        with call.timeout_as_not_found(connection, "task", task_id):
            end = wait_for_task(connection, call.out, task_id, call.lookup_timeout_s)
    return report_task_outcome(call, end)


def follow_task_group(
    call: CommandContext,
    connection: BrokerConnection,
    task_id: str,
    answer_s: float,
    *,
    accepted_only: bool = False,
) -> int:
    """Show each device's output as it finishes, then a table of the devices that failed.

    Args:
        call: The command's context.
        connection: A connection that is subscribed to task groups.
        task_id: The task to follow.
        answer_s: The timeout in seconds for the task's first state.
        accepted_only: Whether to return as soon as the first state arrives.

    Returns:
        The command's exit code: 1 unless the task succeeded on every device.

    Raises:
        WaitTimeoutError: If no state arrives in time.
        RoostError: If the manager rejects the request.
    """
    if accepted_only:
        first_state = next(task_group_changes(connection, task_id, answer_s, tell=call.out.note))
        call.out.result(first_state, f"task {task_id} {first_state.state}")
        if first_state.tally is not None and not first_state.tally.proplets:
            call.out.warn("no device matches yet; the service starts on each one that does")
        return 0
    return report_group_outcome(call, wait_for_task_group(call, connection, task_id, answer_s))


def wait_for_task_group(
    call: CommandContext,
    connection: BrokerConnection,
    task_id: str,
    answer_s: float,
    *,
    failures_only: bool = False,
) -> TaskState:
    """Show each device's result, or only the failures, and return the group's final state.

    Raises:
        WaitTimeoutError: If no state arrives in time.
        RoostError: If the manager rejects the request.
    """
    members: dict[str, TaskState] = {}
    group: TaskState | None = None
    for state in task_group_changes(connection, task_id, answer_s, tell=call.out.note):
        if state.task_id == task_id:
            group = state
        else:
            if not failures_only or call.out.as_json or state.state is not TaskStatus.SUCCEEDED:
                _report_member(call, members.get(state.task_id), state)
            members[state.task_id] = state
        call.out.status(_progress(task_id, members))
    if not call.out.as_json:
        _report_failures(call, members.values())
    return group or next(iter(members.values()))


def report_group_outcome(call: CommandContext, end: TaskState) -> int:
    """Show a multi-device task's outcome, and return the command's exit code."""
    call.out.result(end, format_task_summary(end))
    return 0 if end.state is TaskStatus.SUCCEEDED else 1


def _report_failures(call: CommandContext, members: Iterable[TaskState]) -> None:
    failed = [task for task in members if task.state is not TaskStatus.SUCCEEDED]
    rows = [
        {"proplet": task.proplet, "state": task.state.value, "reason": task.reason,
         "message": _failure_message(task)}
        for task in sorted(failed, key=lambda task: task.task_id)
    ]  # fmt: skip
    if rows:
        call.out.line()
        call.out.table(("proplet", "state", "reason", "message"), rows, empty="")


def stream_group_output(call: CommandContext, connection: BrokerConnection, task_id: str) -> None:
    """Stream a multi-device task's output, prefixed by device, until all devices finish."""
    members = [
        task
        for task in task_states(connection)
        if task.group == task_id and task.proplet and not task.state.final
    ]
    device = {task.task_id: task.proplet for task in members}
    partial_line = dict.fromkeys(device, "")
    for member, text in stream_outputs(connection, members) if members else ():
        *lines, partial_line[member] = (partial_line[member] + text.decode(errors="replace")).split(
            "\n"
        )
        for line in lines:
            call.out.text(f"{device[member]}: {line}\n")
    for member, line in partial_line.items():
        if line:
            call.out.text(f"{device[member]}: {line}\n")


def show_retained_output(call: CommandContext, connection: BrokerConnection, task_id: str) -> None:
    """Show a multi-device task's output from each finished device whose state is retained."""
    for state in task_states(connection):
        if state.group == task_id and state.state.final and _output_lines(state):
            _report_member(call, None, state)


def _report_member(call: CommandContext, before: TaskState | None, state: TaskState) -> None:
    """Show one device's output or failure in a multi-device task, or why it is still queued."""
    if not state.state.final:
        new = before is None or before.message != state.message
        if state.state is TaskStatus.QUEUED and state.message and new:
            call.out.note(f"{state.proplet} is waiting: {state.message}")
        return
    succeeded = state.state is TaskStatus.SUCCEEDED
    head = f"{state.proplet}:" if succeeded else f"{state.proplet} {state.state.value}:"
    printed = _output_lines(state)
    if len(printed) > 1:
        text = "\n  ".join([head, *printed])
    elif printed:
        text = f"{head} {printed[0]}"
    else:
        text = (
            f"{head} {success_messages.TASK_ON_DEVICE() if succeeded else _failure_message(state)}"
        )
    call.out.result(state, text)


def _output_lines(state: TaskState) -> list[str]:
    """Return a task's output lines. A failed task's stderr is reported as its reason instead."""
    stderr = state.stderr_tail if state.state is TaskStatus.SUCCEEDED else None
    return f"{state.stdout_tail or ''}\n{stderr or ''}".strip("\n").splitlines()


def _failure_message(state: TaskState) -> str | None:
    """Return a task's failure message, extended with the error from the end of its stderr."""
    message = state.message or ""
    error = find_error_line(state.stderr_tail or "")
    extra = [error] if error[:MAX_MESSAGE_LENGTH] not in message else []
    return ": ".join(filter(None, [message, *extra])) or None


def first_long_error_in_full(rows: Iterable[Mapping[str, object]]) -> str | None:
    """Return the full text of the first error message that the failure table truncates.

    The end of a message usually has the cause.
    """
    for row in rows:
        if len(message := str(row["message"] or "")) > MAX_MESSAGE_LENGTH:
            return f"{row['proplet']}: {message}"
    return None


def _progress(task_id: str, members: dict[str, TaskState]) -> str:
    pending = sorted(str(task.proplet) for task in members.values() if not task.state.final)
    named = abbreviate_names(pending, _MAX_NAMES_SHOWN)
    done = len(members) - len(pending)
    return f"task {task_id}: {done} of {len(members)} finished" + (
        named and f"; remaining: {named}"
    )


def format_task_summary(end: TaskState, *, tolerate_failures: bool = False) -> str:
    """Summarize a task's outcome in one line.

    Args:
        end: The task's final state.
        tolerate_failures: Whether failures on some devices are tolerated.
    """
    tally = end.tally
    if tally is None:
        return f"task {end.task_id} {end.state}: {end.message}"
    if end.state is TaskStatus.SUCCEEDED:
        where = "1 proplet" if tally.proplets == 1 else f"all {tally.proplets} proplets"
        return success_messages.TASK_ON_ALL(task=end.task_id, where=where)
    counts = success_messages.TASK_ON_SOME(succeeded=tally.succeeded, proplets=tally.proplets)
    outcome = "" if tolerate_failures and end.state is TaskStatus.FAILED else f" {end.state}"
    return f"task {end.task_id}{outcome}: {counts}"


def follow_rolling_update(
    call: CommandContext,
    connection: BrokerConnection,
    request: TaskRequest,
    *,
    detach: bool,
    noun: str = "task",
) -> int:
    """Request a rolling update of a service, and show its progress.

    Args:
        call: The command's context.
        connection: The broker connection.
        request: The new version of the service.
        detach: Whether to return as soon as the manager has started the update.
        noun: The command group that hints name.

    Returns:
        The command's exit code: 1 if the update was rolled back or the service was cancelled.

    Raises:
        WaitTimeoutError: If no manager responds.
        RoostError: If the manager rejects the request.
    """
    name = request.task_id
    with call.hint_on_interrupt(f"{noun} show {name}", f"{noun} stop {name}"):
        for state in update_task(connection, request, call.timeout_s):
            status = state.update
            if status is None or state.state.final:
                break
            text = f"{name}: {format_update_status(status)}"
            if status.state is UpdateState.UPDATING and not detach:
                call.out.status(text)
                continue
            call.out.result(state, text)
            return int(has_update_failed(status))
    call.out.result({"task_id": name}, f"{name} ended before it was updated")
    return 1


def format_task(state: TaskState, *, with_history: bool = False) -> str:
    """Format a task's state, including its image and history if `with_history` is set."""
    where = f" on {state.proplet}" if state.proplet else ""
    reason = f" ({state.reason})" if state.reason else ""
    # A running task's duration dates from its last report and may be stale, so it is omitted.
    spent_s = state.durations.running_s
    ran = f", ran {spent_s:.2f} s" if state.state.final and spent_s else ""
    if ran and state.usage and (queue_s := state.usage.queue_s):
        ran = f", queued {queue_s:.2f} s, ran {state.usage.wall_s or 0:.2f} s"
    lines = [f"task {state.task_id} {state.condition}{where}{reason}{ran}"]
    if with_history:
        lines += [f"  {line}" for line in _history_lines(state)]
    if state.progress and not state.state.final:
        lines.append(f"  {format_task_progress_values(state)}")
    lines += [f"  {Note.warning(text)}" for text in warnings_in(state.progress)]
    if state.message:
        lines.append(f"  {state.message}")
    if state.deployment and state.tally:
        lines.append(f"  {format_deployment(state.deployment)}")
    if state.update:
        lines.append(f"  {format_update_status(state.update)}")
    if state.stdout_tail:
        lines += ["  " + line for line in state.stdout_tail.splitlines()]
    if state.stderr_tail:
        lines += ["  " + line for line in state.stderr_tail.splitlines()]
    return "\n".join(lines)


def _history_lines(state: TaskState) -> Iterator[str]:
    """Yield a task's image, timing, energy use and earlier failed attempts."""
    if state.image:
        yield f"image {shorten_digests(state.image)}"
    if state.since and state.fault:
        yield f"launched at {format_local_time(state.since)}"
    elif state.since:
        yield (
            f"{state.state} {'at' if state.state.final else 'since'} "
            f"{format_local_time(state.since)}"
        )
    if state.attempt:
        spent = state.durations
        yield f"waited {spent.queued_s:.2f} s for a device, {spent.dispatched_s:.2f} s to start"
    if (energy := task_energy(state)).tasks:
        yield f"energy {energy}"
    for failed in state.failures or ():
        reason = failed.message or failed.reason
        yield f"attempt {failed.attempt} failed on {failed.proplet}: {reason}"


def report_task_outcome(call: CommandContext, state: TaskState) -> int:
    """Show the last state of a task, and return the command's exit code."""
    call.out.result(state, format_task(state))
    return 1 if state.state.final and state.state is not TaskStatus.SUCCEEDED else 0
