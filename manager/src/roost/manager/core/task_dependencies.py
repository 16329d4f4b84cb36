"""Tasks that wait for others to end.

A waiting task is queued to everybody who asks, but no proplet can get it: it lies apart from the
tasks that look for one until what it waits for has ended. Then its deadline begins to count.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from roost.chassis.effects import note
from roost.manager.core.changes import Changes
from roost.manager.core.dispatch import add_task
from roost.manager.core.images import look_up
from roost.manager.core.states import FOLLOWERS, WAITING, Waiting
from roost.manager.core.task import CancelAsked, Task, new_task
from roost.manager.core.task_effects import state_of
from roost.protocol.task.codes import MessageCode
from roost.protocol.task.refusals import LAUNCH_TASK, UNKNOWN_TASK
from roost.protocol.task.request import RunIf, TaskRequest
from roost.protocol.task.state import Launch, TaskStatus
from roost.wire.refusal import Refused

_WANTED: Final = {
    RunIf.SUCCEEDED: "to succeed",
    RunIf.FAILED: "to end, and runs after a failure",
    RunIf.ENDED: "to end",
}
_ENDS: Final = {
    TaskStatus.FAILED: "failed",
    TaskStatus.CANCELLED: "been cancelled",
    TaskStatus.EXPIRED: "expired",
}


def refuse_unknown(changes: Changes, requests: Iterable[TaskRequest]) -> None:
    """Refuse a launch whose tasks wait for what is not there, or for each other in a circle.

    A task can only wait for one that was launched before, so there are no circles.

    Raises:
        Refused: unknown_task or launch_task.
    """
    earlier: set[str] = set()
    for request in requests:
        for awaited in request.after:
            if awaited == request.task_id:
                raise Refused(LAUNCH_TASK, f"task '{awaited}' would wait for itself")
            if awaited not in earlier and changes.task(awaited) is None:
                text = f"task '{request.task_id}' shall run after '{awaited}', which is not known"
                raise Refused(UNKNOWN_TASK, f"{text}: launch that one first")
        earlier.add(request.task_id)


def take_in(
    changes: Changes, record: str, requests: Sequence[TaskRequest], launch: Launch, at: float
) -> None:
    """Take the tasks of a launch in; those that need not wait look for a proplet at once.

    Args:
        changes: What is decided so far.
        record: Names the launch.
        requests: Its tasks.
        launch: The launching message.
        at: When it came.
    """
    look_up(changes, record, [each for each in requests if not each.after])
    for request in requests:
        if request.after:
            _wait(changes, Waiting(new_task(request, launch, at), request.after), at)
        else:
            add_task(changes, request, launch, at)


def _wait(changes: Changes, waiting: Waiting, at: float) -> None:
    """Begin to wait, unless all that is waited for has ended already."""
    for awaited in waiting.left:
        task = changes.task(awaited)
        if task is not None and task.status.final:
            waiting = _heard(waiting, task)
    _judge(changes, waiting, at)
    if changes.get(WAITING, waiting.task.id) is not None:
        _follow(changes, waiting)


def _follow(changes: Changes, waiting: Waiting) -> None:
    for awaited in waiting.left:
        others: tuple[str, ...] = changes.get(FOLLOWERS, awaited) or ()
        changes.put(FOLLOWERS, awaited, (*others, waiting.task.id))


def find_followers(changes: Changes) -> None:
    """Learn anew which tasks wait for which; that is not stored."""
    for waiting in changes.all(WAITING).values():
        _follow(changes, waiting)


def on_end(changes: Changes, ended: Task, at: float) -> None:
    """Tell the tasks that wait for one that it has ended."""
    followers: tuple[str, ...] | None = changes.get(FOLLOWERS, ended.id)
    if followers is None:
        return
    changes.put(FOLLOWERS, ended.id, None)
    for follower in followers:
        waiting: Waiting | None = changes.get(WAITING, follower)
        if waiting is not None:  # else it was cancelled
            _judge(changes, _heard(waiting, ended), at)


def _heard(waiting: Waiting, ended: Task) -> Waiting:
    left = tuple(each for each in waiting.left if each != ended.id)
    if ended.status is TaskStatus.SUCCEEDED or waiting.failed is not None:
        return replace(waiting, left=left)
    return replace(waiting, left=left, failed=f"task '{ended.id}' has {_ENDS[ended.status]}")


def _judge(changes: Changes, waiting: Waiting, at: float) -> None:
    """Let a task run, give it up, or let it wait on."""
    task, run_if = waiting.task, waiting.task.request.run_if
    if run_if is RunIf.SUCCEEDED and waiting.failed is not None:
        why = f"{waiting.failed}, and this one runs only after a success"
        changes.advance(task, CancelAsked(at, why))
    elif waiting.left:
        others = f" and {len(waiting.left) - 1} more" if waiting.left[1:] else ""
        message = f"waits for task '{waiting.left[0]}'{others} {_WANTED[run_if]}"
        shown = replace(task, message=message, message_code=MessageCode.AWAITING_TASKS)
        changes.put(WAITING, task.id, replace(waiting, task=shown))
        changes.emit(state_of(shown, at))
    elif run_if is RunIf.FAILED and waiting.failed is None:
        why = "all that it waited for has succeeded, and this one runs only after a failure"
        changes.advance(task, CancelAsked(at, why))
    else:
        assert task.launch is not None  # a message launched it
        changes.put(WAITING, task.id, None)
        changes.emit(note("task.released", "debug", task_id=task.id))
        look_up(changes, task.id, (task.request,))
        add_task(changes, task.request, task.launch, at)
