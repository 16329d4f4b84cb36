"""FIFO queues of unpinned tasks that wait for a proplet.

There is one queue per priority and set of requirements. A proplet with a free slot therefore checks
only the head of each queue, and a task that no proplet can run blocks no other kind of task. None
of this state is persisted.
"""

import heapq
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Final

from roost.chassis.pending_changes import Kind, TypedChanges
from roost.manager.core.placement.wait_reasons import task_requirements
from roost.manager.core.states import TICKET
from roost.manager.core.task.model import Task
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import TaskStatus

_NEWEST: Final = "newest"
QUEUE: Final[Kind["TaskQueue"]] = Kind("queue")
QUEUED: Final[Kind["QueuePosition"]] = Kind("queued")
"""Each task's position in its queue."""


@dataclass(frozen=True, slots=True)
class TaskQueue:
    """A linked list of tasks with the same priority and requirements.

    Attributes:
        priority: Queues with a higher priority are served first.
        first: The id of the oldest task.
        last: The id of the newest task.
    """

    priority: int
    first: str
    last: str


@dataclass(frozen=True, slots=True)
class QueuePosition:
    """A task's position in its queue.

    Attributes:
        queue: The id of the queue.
        ticket: The task's arrival number, which increases across all queues.
        before: The id of the previous task; None for the first.
        after: The id of the next task; None for the last.
    """

    queue: str
    ticket: int
    before: str | None = None
    after: str | None = None


def queue_of(task: Task) -> str | None:
    """Return the id of the queue that a task belongs in, or None if it belongs in none.

    Delayed retries and group tasks are driven by their timers instead.
    """
    request = task.request
    if task.status is not TaskStatus.QUEUED or task.again_at is not None:
        return None
    if request.proplet is not None or request.proplets is not None:
        return None
    return _queue_for(request)


def _queue_for(request: TaskRequest) -> str:
    return f"{request.priority} {task_requirements(request)!r}"


def has_equivalent_tasks_queued(states: TypedChanges, task: Task) -> bool:
    """Return whether tasks with the same requirements are queued, meaning no proplet is free."""
    return states.get(QUEUE, _queue_for(task.request)) is not None


def update_queue(states: TypedChanges, task: Task) -> None:
    """Move a task to the queue that it now belongs in, if any."""
    position = states.get(QUEUED, task.id)
    queue_id = queue_of(task)
    if (None if position is None else position.queue) == queue_id:
        return
    if position is not None:
        _leave(states, task.id, position)
    if queue_id is not None:
        _enter(states, task, queue_id)


def _enter(states: TypedChanges, task: Task, queue_id: str) -> None:
    ticket: int = (states.get(TICKET, _NEWEST) or 0) + 1
    states.put(TICKET, _NEWEST, ticket)
    queue = states.get(QUEUE, queue_id)
    if queue is None:
        states.put(QUEUE, queue_id, TaskQueue(task.request.priority, task.id, task.id))
        states.put(QUEUED, task.id, QueuePosition(queue_id, ticket))
        return
    states.put(QUEUED, queue.last, replace(states.require(QUEUED, queue.last), after=task.id))
    states.put(QUEUED, task.id, QueuePosition(queue_id, ticket, before=queue.last))
    states.put(QUEUE, queue_id, replace(queue, last=task.id))


def _leave(states: TypedChanges, task_id: str, entry: QueuePosition) -> None:
    queue = states.require(QUEUE, entry.queue)
    states.put(QUEUED, task_id, None)
    if entry.before is not None:
        states.put(
            QUEUED, entry.before, replace(states.require(QUEUED, entry.before), after=entry.after)
        )
    if entry.after is not None:
        states.put(
            QUEUED, entry.after, replace(states.require(QUEUED, entry.after), before=entry.before)
        )
    first = entry.after if entry.before is None else queue.first
    last = entry.before if entry.after is None else queue.last
    remaining = None if first is None or last is None else TaskQueue(queue.priority, first, last)
    states.put(QUEUE, entry.queue, remaining)


def iter_queue_heads(states: TypedChanges, fits: Callable[[str], bool]) -> Iterator[str]:
    """Yield task ids by descending priority, then in order of arrival.

    The caller should dispatch each task before requesting the next. If the task is still queued by
    then, the rest of its queue is skipped, since those tasks have the same requirements.

    Args:
        states: The current state.
        fits: Returns whether the head of a queue, and so the whole queue, can be dispatched.
    """
    heads = [
        (-queue.priority, states.require(QUEUED, queue.first).ticket, queue_id)
        for queue_id, queue in states.all(QUEUE).items()
        if fits(queue.first)
    ]
    heapq.heapify(heads)
    while heads:
        priority, ticket, queue_id = heapq.heappop(heads)
        yield states.require(QUEUE, queue_id).first
        queue = states.get(QUEUE, queue_id)
        if queue is not None and (next_ := states.require(QUEUED, queue.first).ticket) != ticket:
            heapq.heappush(heads, (priority, next_, queue_id))
