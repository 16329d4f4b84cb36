"""Explanations of why tasks wait for a slot. The manager reports tasks that cannot start."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from roost.client.formatting.timestamps import unix_seconds
from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.doctor.legacy_messages import queued_task_reason_code
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.name_lists import abbreviate_names

# Waiting this long behind other tasks is normal.
_NORMAL_WAIT_S = 300.0


def pending_tasks_by_device(tasks: Iterable[TaskState]) -> Mapping[str, Sequence[str]]:
    """Return the IDs of tasks that have not started, grouped by their assigned device."""
    by_device = defaultdict(list)
    for task in tasks:
        if task.proplet and task.state in (TaskStatus.QUEUED, TaskStatus.DISPATCHED):
            by_device[task.proplet].append(task.task_id)
    return by_device


def check_longest_blocked_task(tasks: Iterable[TaskState], now: float) -> Iterator[Finding]:
    """Report the task that has waited longest for a slot, and the task that blocks it."""
    tasks = sorted((other for other in tasks if other.since), key=lambda other: other.since or "")
    busy = [other for other in tasks if _holds_slot(other)]
    for task in tasks:
        if _waited_s(task, now) < _NORMAL_WAIT_S or not _waits_for_slot(task):
            continue
        blocker = next((other for other in busy if task.proplet in (None, other.proplet)), None)
        if blocker is not None:
            name = blocker.task_id
            yield fault_finding(
                f"task {task.task_id}",
                "is waiting",
                f"{name} has run longest, on {blocker.proplet}; check its progress with "
                f"`roost task logs {name}`, or stop it with `roost task stop {name}`",
                since=task.since,
                why=task.message or f"{blocker.proplet} is busy",
                level=WARNING,
            )
            return


def check_saturated_devices(
    tasks: Iterable[TaskState], slots: Mapping[str, int]
) -> Iterator[Finding]:
    """Report devices whose task slots are all occupied, so that a later task never ran."""
    by_device = defaultdict(list)
    for task in sorted(
        (other for other in tasks if other.since), key=lambda other: other.since or ""
    ):
        by_device[task.proplet].append(task)
    for name in sorted(slots):
        busy = [other for other in by_device[name] if _holds_slot(other)]
        if len(busy) < slots[name]:
            continue
        since = busy[-1].since or ""
        missed = [
            other for other in by_device[name] if _never_ran(other) and (other.since or "") > since
        ]
        if missed:
            first = busy[0].task_id
            running = abbreviate_names([other.task_id for other in busy])
            yield fault_finding(
                f"proplet {name}",
                "has no free slot",
                f"Check the oldest task with `roost task logs {first}`, or stop it with "
                f"`roost task stop {first}`",
                since=since,
                why=f"{running} still run there, and {missed[-1].task_id} never started",
                level=WARNING,
            )


def _never_ran(task: TaskState) -> bool:
    given_up = task.state in (TaskStatus.EXPIRED, TaskStatus.CANCELLED)
    return given_up and not task.durations.running_s


def _waits_for_slot(task: TaskState) -> bool:
    """Return whether a task is waiting for a slot, at the manager or on its device."""
    if task.state is TaskStatus.QUEUED:
        return queued_task_reason_code(task) == MessageCode.PROPLETS_BUSY
    return task.state is TaskStatus.DISPATCHED and not task.message


def _holds_slot(task: TaskState) -> bool:
    """Return whether a task occupies a device's task slot; long-running services do not count."""
    is_service = task.service is not None or task.update is not None
    return task.state is TaskStatus.RUNNING and task.proplet is not None and not is_service


def _waited_s(task: TaskState, now: float) -> float:
    return now - unix_seconds(task.since) if task.since else 0.0
