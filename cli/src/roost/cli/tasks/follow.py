"""Following tasks to their end: what they print, on one device or on many, and who failed."""

from collections.abc import Iterable, Iterator, Mapping

from roost.cli import success
from roost.cli.follow import task_end
from roost.cli.options import Call
from roost.cli.tasks.text import reported, update_text
from roost.cli.views import local_time
from roost.client.connection import Wire
from roost.client.energy import of_task
from roost.client.follow import group_changes, printed_by, subscribe_group, subscribe_task
from roost.client.retained import task_states
from roost.client.table import LONGEST
from roost.client.tasks import kept_state, update_changes
from roost.client.words import image_text
from roost.protocol.task.complaint import complaint
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.update import UpdateState
from roost.protocol.task.warnings import warnings_in

_NAMED = 5


def follow_to_end(call: Call, task_id: str, *, several: bool = False) -> int:
    """Show what becomes of a task, and return the command's exit code.

    Args:
        call: of the command.
        task_id: which task.
        several: whether it is for several devices; its state says so once these are chosen.
    """
    with call.wire() as wire:
        found = kept_state(wire, task_id)
        if several or (found is not None and found.tally is not None):
            subscribe_group(wire)
            return follow_group(call, wire, task_id, call.known_within_s)
        subscribe_task(wire, task_id)
        with call.known(wire, "task", task_id):
            end = task_end(wire, call.out, task_id, call.known_within_s)
    return tell_end(call, end)


def follow_group(
    call: Call, wire: Wire, task_id: str, answer_s: float, *, accepted_only: bool = False
) -> int:
    """Show each device's output as it ends, then a table of those that failed.

    Args:
        call: of the command.
        wire: subscribed to groups.
        task_id: which task.
        answer_s: how long to wait for its first state.
        accepted_only: return when its first state arrives.

    Returns:
        The command's exit code: 1 if it did not succeed everywhere.

    Raises:
        WaitedTooLong: no sign of it came.
        CliError: the manager refused the order.
    """
    if accepted_only:
        begun = next(group_changes(wire, task_id, answer_s, tell=call.out.note))
        call.out.result(begun, f"task {task_id} {begun.state}")
        return 0
    return tell_group(call, end_of_group(call, wire, task_id, answer_s))


def end_of_group(
    call: Call, wire: Wire, task_id: str, answer_s: float, *, failures_only: bool = False
) -> TaskState:
    """Show the same, or only which devices fail, and return how the whole has ended.

    Raises:
        WaitedTooLong: no sign of it came.
        CliError: the manager refused the order.
    """
    members: dict[str, TaskState] = {}
    group: TaskState | None = None
    for state in group_changes(wire, task_id, answer_s, tell=call.out.note):
        if state.task_id == task_id:
            group = state
        else:
            if not failures_only or call.out.as_json or state.state is not TaskStatus.SUCCEEDED:
                _tell(call, members.get(state.task_id), state)
            members[state.task_id] = state
        call.out.status(_progress(task_id, members))
    if not call.out.as_json:
        _tell_failed(call, members.values())
    return group or next(iter(members.values()))


def tell_group(call: Call, end: TaskState) -> int:
    """Show how a task for several devices has ended, and return the command's exit code."""
    call.out.result(end, summary(end))
    return 0 if end.state is TaskStatus.SUCCEEDED else 1


def _tell_failed(call: Call, members: Iterable[TaskState]) -> None:
    failed = [each for each in members if each.state is not TaskStatus.SUCCEEDED]
    rows = [
        {"proplet": each.proplet, "state": each.state.value, "reason": each.reason,
         "message": _why(each)}
        for each in sorted(failed, key=lambda each: each.task_id)
    ]  # fmt: skip
    if rows:
        call.out.line()
        call.out.table(("proplet", "state", "reason", "message"), rows, empty="")


def tell_printed(call: Call, wire: Wire, task_id: str) -> None:
    """Show what the devices of a group print, each line with its device, until all have ended."""
    members = [
        each
        for each in task_states(wire)
        if each.group == task_id and each.proplet and not each.state.final
    ]
    device = {each.task_id: each.proplet for each in members}
    begun = dict.fromkeys(device, "")
    for member, text in printed_by(wire, members) if members else ():
        *lines, begun[member] = (begun[member] + text.decode(errors="replace")).split("\n")
        for line in lines:
            call.out.text(f"{device[member]}: {line}\n")
    for member, line in begun.items():
        if line:
            call.out.text(f"{device[member]}: {line}\n")


def tell_kept(call: Call, wire: Wire, task_id: str) -> None:
    """Show what each device of a group has printed, as long as the broker knows its task."""
    for state in task_states(wire):
        if state.group == task_id and state.state.final and _printed(state):
            _tell(call, None, state)


def _tell(call: Call, before: TaskState | None, state: TaskState) -> None:
    """Show what a device has printed, or at the end that it failed."""
    if not state.state.final:
        new = before is None or before.message != state.message
        if state.state is TaskStatus.QUEUED and state.message and new:
            call.out.note(f"{state.proplet} waits: {state.message}")
        return
    succeeded = state.state is TaskStatus.SUCCEEDED
    head = f"{state.proplet}:" if succeeded else f"{state.proplet} {state.state.value}:"
    printed = _printed(state)
    if len(printed) > 1:
        text = "\n  ".join([head, *printed])
    elif printed:
        text = f"{head} {printed[0]}"
    else:
        text = f"{head} {success.TASK_ON_DEVICE() if succeeded else _why(state)}"
    call.out.result(state, text)


def _printed(state: TaskState) -> list[str]:
    """What to show of a program's output: a failure's complaints are told as its reason."""
    complaints = state.stderr_tail if state.state is TaskStatus.SUCCEEDED else None
    return f"{state.stdout_tail or ''}\n{complaints or ''}".strip("\n").splitlines()


def _why(state: TaskState) -> str | None:
    """The end of what a program complained of says more than that it failed."""
    message = state.message or ""
    said = complaint(state.stderr_tail or "")
    new = [said] if said[:LONGEST] not in message else []
    return ": ".join(filter(None, [message, *new])) or None


def whole_message(rows: Iterable[Mapping[str, object]]) -> str | None:
    """The first message that a table of devices cuts, whole: its end has the cause."""
    for row in rows:
        if len(message := str(row["message"] or "")) > LONGEST:
            return f"{row['proplet']}: {message}"
    return None


def _progress(task_id: str, members: dict[str, TaskState]) -> str:
    left = sorted(str(each.proplet) for each in members.values() if not each.state.final)
    named = ", ".join(left[:_NAMED]) + (", …" if len(left) > _NAMED else "")
    done = len(members) - len(left)
    return f"task {task_id}: {done} of {len(members)} have ended" + (named and f"; left: {named}")


def summary(end: TaskState, *, may_lack_some: bool = False) -> str:
    """How a task has ended, in one line.

    Args:
        end: its last state.
        may_lack_some: whether it is no failure yet that some devices failed.
    """
    tally = end.tally
    if tally is None:
        return f"task {end.task_id} {end.state}: {end.message}"
    if end.state is TaskStatus.SUCCEEDED:
        where = "1 proplet" if tally.proplets == 1 else f"all {tally.proplets} proplets"
        return success.TASK_ON_ALL(task=end.task_id, where=where)
    told = success.TASK_ON_SOME(succeeded=tally.succeeded, proplets=tally.proplets)
    how = "" if may_lack_some and end.state is TaskStatus.FAILED else f" {end.state}"
    return f"task {end.task_id}{how}: {told}"


def follow_update(call: Call, wire: Wire, request: TaskRequest, *, detach: bool) -> int:
    """Ask for an update, and show how it goes on.

    Args:
        call: of the command.
        wire: to the broker.
        request: the new version.
        detach: return when the manager has begun.

    Returns:
        The command's exit code: 1 if the version before is back, or the service was cancelled.

    Raises:
        WaitedTooLong: no manager answered.
        CliError: the manager refused it.
    """
    name = request.task_id
    with call.goes_on(f"task show {name}", f"task cancel {name}"):
        for state in update_changes(wire, request, call.timeout_s):
            status = state.update
            if status is None or state.state.final:
                break
            text = f"{name}: {update_text(status)}"
            if status.state is UpdateState.UPDATING and not detach:
                call.out.status(text)
                continue
            call.out.result(state, text)
            return 1 if status.state is UpdateState.ROLLED_BACK else 0
    call.out.result({"task_id": name}, f"{name} has ended before it was updated")
    return 1


def task_text(state: TaskState, *, story: bool = False) -> str:
    """A task's state for people, with what it runs and what happened before if they ask for it."""
    where = f" on {state.proplet}" if state.proplet else ""
    why = f" ({state.reason})" if state.reason else ""
    # Of one that runs the last report tells, which is no news of how long that is.
    spent_s = state.durations.running_s
    ran = f", ran {spent_s:.2f} s" if state.state.final and spent_s else ""
    lines = [f"task {state.task_id} {state.state}{where}{why}{ran}"]
    if story:
        lines += [f"  {line}" for line in _story(state)]
    if state.progress and not state.state.final:
        lines.append(f"  {reported(state)}")
    lines += [f"  warning: {text}" for text in warnings_in(state.progress)]
    if state.message:
        lines.append(f"  {state.message}")
    if state.update:
        lines.append(f"  {update_text(state.update)}")
    if state.stdout_tail:
        lines += ["  " + line for line in state.stdout_tail.splitlines()]
    if state.stderr_tail:
        lines += ["  " + line for line in state.stderr_tail.splitlines()]
    return "\n".join(lines)


def _story(state: TaskState) -> Iterator[str]:
    """What a task runs, when and how long that took to begin, and which attempts failed before."""
    if state.image:
        yield f"image {image_text(state.image)}"
    if state.since:
        yield f"{state.state} {'at' if state.state.final else 'since'} {local_time(state.since)}"
    if state.attempt:
        spent = state.durations
        yield f"waited {spent.queued_s:.2f} s for a device, {spent.dispatched_s:.2f} s to start"
    if (energy := of_task(state)).tasks:
        yield f"energy {energy}"
    for failed in state.failures or ():
        why = failed.message or failed.reason
        yield f"attempt {failed.attempt} failed on {failed.proplet}: {why}"


def tell_end(call: Call, state: TaskState) -> int:
    """Show the last state of a task, and return the command's exit code."""
    call.out.result(state, task_text(state))
    return 1 if state.state.final and state.state is not TaskStatus.SUCCEEDED else 0
