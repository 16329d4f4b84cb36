"""Task dependencies: tasks that wait for others to end.

A waiting task is reported as queued but is stored apart from the dispatchable tasks until its
dependencies have ended. Its deadline starts to count only then.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from roost.chassis.effects import note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.dispatcher import add_task
from roost.manager.core.dispatch.images import resolve_digests
from roost.manager.core.states import DEPENDENTS, WAITING, WaitingTask
from roost.manager.core.task.model import CancelRequested, Task, new_task
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.refusals import LAUNCH_TASK, UNKNOWN_TASK
from roost.protocol.task.request import RunIf, TaskRequest
from roost.protocol.task.state import Launch, TaskStatus
from roost.wire.refusal import RejectedError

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


def check_dependencies(changes: ManagerChanges, requests: Iterable[TaskRequest]) -> None:
    """Reject a launch in which a task depends on an unknown task or on itself.

    A task can depend only on tasks launched before it, so cycles are impossible.

    Raises:
        RejectedError: If a dependency is unknown (unknown_task) or is the task itself
            (launch_task).
    """
    earlier: set[str] = set()
    for request in requests:
        for dependency in request.after:
            if dependency == request.task_id:
                raise RejectedError(LAUNCH_TASK, f"task '{dependency}' cannot depend on itself")
            if dependency not in earlier and changes.task(dependency) is None:
                text = f"task '{request.task_id}' depends on unknown task '{dependency}'"
                raise RejectedError(UNKNOWN_TASK, f"{text}; launch that task first")
        earlier.add(request.task_id)


def admit_tasks(
    changes: ManagerChanges, record: str, requests: Sequence[TaskRequest], launch: Launch, at: float
) -> None:
    """Accept a launch's tasks, and try to dispatch those without dependencies immediately.

    Args:
        changes: The changes of the current event.
        record: The id of the launch record.
        requests: The launch's task requests.
        launch: The launch message.
        at: The time at which it arrived.
    """
    resolve_digests(changes, record, [request for request in requests if not request.after])
    for request in requests:
        if request.after:
            _wait(changes, WaitingTask(new_task(request, launch, at), request.after), at)
        else:
            add_task(changes, request, launch, at)


def _wait(changes: ManagerChanges, waiting: WaitingTask, at: float) -> None:
    """Make a task wait for the tasks that it depends on, unless they have already ended."""
    for awaited in waiting.left:
        task = changes.task(awaited)
        if task is not None and task.status.final:
            waiting = _with_dependency_ended(waiting, task)
    _evaluate(changes, waiting, at)
    if changes.get(WAITING, waiting.task.id) is not None:
        _register_dependent(changes, waiting)


def _register_dependent(changes: ManagerChanges, waiting: WaitingTask) -> None:
    for awaited in waiting.left:
        others: tuple[str, ...] = changes.get(DEPENDENTS, awaited) or ()
        changes.put(DEPENDENTS, awaited, (*others, waiting.task.id))


def rebuild_dependents(changes: ManagerChanges) -> None:
    """Rebuild the index of dependent tasks, which is not persisted."""
    for waiting in changes.all(WAITING).values():
        _register_dependent(changes, waiting)


def on_task_ended(changes: ManagerChanges, ended: Task, at: float) -> None:
    """Re-evaluate the tasks that depend on an ended task."""
    followers = changes.get(DEPENDENTS, ended.id)
    if followers is None:
        return
    changes.put(DEPENDENTS, ended.id, None)
    for follower in followers:
        waiting = changes.get(WAITING, follower)
        if waiting is not None:  # else it was cancelled
            _evaluate(changes, _with_dependency_ended(waiting, ended), at)


def _with_dependency_ended(waiting: WaitingTask, ended: Task) -> WaitingTask:
    remaining = tuple(task_id for task_id in waiting.left if task_id != ended.id)
    if ended.status is TaskStatus.SUCCEEDED or waiting.failed is not None:
        return replace(waiting, left=remaining)
    return replace(waiting, left=remaining, failed=f"task '{ended.id}' has {_ENDS[ended.status]}")


def _evaluate(changes: ManagerChanges, waiting: WaitingTask, at: float) -> None:
    """Queue, cancel or keep delaying a dependent task, by its dependencies and ``run_if``."""
    task, run_if = waiting.task, waiting.task.request.run_if
    if run_if is RunIf.SUCCEEDED and waiting.failed is not None:
        reason = f"{waiting.failed}, and this task runs only after a success"
        changes.advance_task(task, CancelRequested(at, reason))
    elif waiting.left:
        others = f" and {len(waiting.left) - 1} more" if waiting.left[1:] else ""
        message = f"waits for task '{waiting.left[0]}'{others} {_WANTED[run_if]}"
        updated = replace(task, message=message, message_code=MessageCode.AWAITING_TASKS)
        changes.put(WAITING, task.id, replace(waiting, task=updated))
        changes.publish_task_state(updated, at)
    elif run_if is RunIf.FAILED and waiting.failed is None:
        reason = "all its dependencies succeeded, and this task runs only after a failure"
        changes.advance_task(task, CancelRequested(at, reason))
    else:
        assert task.launch is not None  # a message launched it
        changes.put(WAITING, task.id, None)
        changes.emit(note("task.released", "debug", task_id=task.id))
        resolve_digests(changes, task.id, (task.request,))
        add_task(changes, task.request, task.launch, at)
