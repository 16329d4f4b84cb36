"""Tasks that wait: for a board, for others, or until somebody does something."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice

from roost.cli.checks.finding import WARNING, Finding, fault
from roost.cli.checks.legacy_messages import message_code
from roost.client.moments import unix_seconds
from roost.protocol.task.codes import MessageCode
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.names import some

#: The cause is most likely the same.
_NAMED = 5
_NEEDS_ACTION = (
    MessageCode.UNKNOWN_PROGRAM,
    MessageCode.UNKNOWN_PROPLET,
    MessageCode.UNKNOWN_LABEL,
)
"""Reasons that waiting does not resolve."""
_BEHIND_OTHERS = (MessageCode.PROPLETS_BUSY, MessageCode.AWAITING_TASKS)
#: Meanwhile a manager that has just connected hears which boards there are.
_MOMENT_S = 60.0
#: So long a task waits for others without anybody wondering.
_PATIENCE_S = 300.0


def at_boards(tasks: Iterable[TaskState]) -> Mapping[str, Sequence[str]]:
    """The tasks that have not begun, by the one board that may run them."""
    found = defaultdict(list)
    for task in tasks:
        if task.proplet and task.state in (TaskStatus.QUEUED, TaskStatus.DISPATCHED):
            found[task.proplet].append(task.task_id)
    return found


def all_of(tasks: Iterable[TaskState], told: Collection[str], now: float) -> Iterator[Finding]:
    """Those that wait for long.

    Args:
        tasks: all that the broker knows.
        told: boards of which it was said that they keep tasks waiting.
        now: the time, in Unix seconds.
    """
    tasks = [each for each in tasks if each.tally is None and each.proplet not in told]
    yield from islice(stuck(tasks, now), _NAMED)
    yield from crowded(tasks, now)


def stuck(tasks: Iterable[TaskState], now: float) -> Iterator[Finding]:
    """Tasks that wait until somebody does something, such as allow a program."""
    for task in tasks:
        why, code = task.message, message_code(task)
        if task.state is not TaskStatus.QUEUED or not why or code in _BEHIND_OTHERS:
            continue
        if code in _NEEDS_ACTION or _waited_s(task, now) > _MOMENT_S:
            yield fault(
                f"task {task.task_id}" if task.proplet is None else f"proplet {task.proplet}",
                "waits" if task.proplet is None else f"does not get the task {task.task_id}",
                f"To give it up: `roost task cancel {task.task_id}`",
                since=task.since,
                why=why,
                level=WARNING,
            )


def crowded(tasks: Iterable[TaskState], now: float) -> Iterator[Finding]:
    """The task that waits longest for others to end, and the one that keeps it waiting."""
    tasks = sorted((each for each in tasks if each.since), key=lambda each: each.since or "")
    busy = [each for each in tasks if _takes_room(each)]
    for task in tasks:
        if _waited_s(task, now) < _PATIENCE_S or not _lacks_room(task):
            continue
        before = next((each for each in busy if task.proplet in (None, each.proplet)), None)
        if before is not None:
            name = before.task_id
            yield fault(
                f"task {task.task_id}",
                "waits",
                f"{name} has run longest, on {before.proplet}: `roost task logs {name}` shows "
                f"whether it gets on, `roost task cancel {name}` ends it",
                since=task.since,
                why=task.message or f"{before.proplet} is busy",
                level=WARNING,
            )
            return


def full(tasks: Iterable[TaskState], slots: Mapping[str, int]) -> Iterator[Finding]:
    """Boards on which tasks take all slots, and have since kept another one from running at all."""
    by_board = defaultdict(list)
    for task in sorted((each for each in tasks if each.since), key=lambda each: each.since or ""):
        by_board[task.proplet].append(task)
    for name in sorted(slots):
        busy = [each for each in by_board[name] if _takes_room(each)]
        if len(busy) < slots[name]:
            continue
        since = busy[-1].since or ""
        missed = [
            each for each in by_board[name] if _never_ran(each) and (each.since or "") > since
        ]
        if missed:
            first = busy[0].task_id
            yield fault(
                f"proplet {name}",
                "has no slot free",
                f"`roost task logs {first}` shows whether that one gets on, `roost task cancel "
                f"{first}` ends it",
                since=since,
                why=f"{some([each.task_id for each in busy], _NAMED)} still run there, and "
                f"{missed[-1].task_id} never began",
                level=WARNING,
            )


def _never_ran(task: TaskState) -> bool:
    given_up = task.state in (TaskStatus.EXPIRED, TaskStatus.CANCELLED)
    return given_up and not task.durations.running_s


def _lacks_room(task: TaskState) -> bool:
    """Whether a task waits at the manager, or on its board, for others there."""
    if task.state is TaskStatus.QUEUED:
        return message_code(task) == MessageCode.PROPLETS_BUSY
    return task.state is TaskStatus.DISPATCHED and not task.message


def _takes_room(task: TaskState) -> bool:
    """Whether others wait for the end of a task; nobody waits for that of a service."""
    is_service = task.service is not None or task.update is not None
    return task.state is TaskStatus.RUNNING and task.proplet is not None and not is_service


def _waited_s(task: TaskState, now: float) -> float:
    return now - unix_seconds(task.since) if task.since else 0.0
