"""Faults of tasks that cannot start, and of service updates that did not reach every device."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.records import Fault
from roost.manager.core.services.local_broker_outages import reports_outage
from roost.manager.core.services.selection import is_same_version
from roost.manager.core.states import KNOWN_PROPLET, TASK
from roost.manager.core.states import UPDATE as ROLLING_UPDATE
from roost.manager.core.task.model import Task
from roost.protocol.task.cron import parse_time
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.release import UPDATE
from roost.protocol.task.services.rolling_update import UpdateState
from roost.protocol.task.topics import SCHEDULE_SET

WAIT_GRACE_S: Final = 300.0
_GRACE_S_BY_REASON: Final[dict[str | None, float]] = {
    MessageCode.UNKNOWN_PROGRAM: 0.0,
    MessageCode.UNKNOWN_PROPLET: 0.0,
    MessageCode.UNKNOWN_LABEL: 0.0,
    MessageCode.NO_MATCHING_PROPLET: WAIT_GRACE_S,
    MessageCode.PROPLET_UNAVAILABLE: WAIT_GRACE_S,
    MessageCode.AWAITING_IMAGE: WAIT_GRACE_S,
}
"""How long a task may be queued for each reason. Waiting behind other tasks is no fault."""
FAILED_UPDATE_FOR_S: Final = 86_400.0
"""How long a failed update remains a problem, unless another update follows."""


def find_waiting_tasks(state: TypedChanges) -> Iterator[Fault]:
    """Yield a fault for the oldest task that is queued for each reason, and count the others.

    Services and scheduled runs have their own faults.
    """
    waiting = defaultdict[tuple[str | None, str], list[Task]](list)
    for task in state.all(TASK).values():
        if task.awaits_dispatch and task.message_code in _GRACE_S_BY_REASON:
            is_scheduled = task.launch is not None and SCHEDULE_SET.match(task.launch.topic)
            if not (task.request.is_service or is_scheduled or is_device_absent(state, task)):
                waiting[task.message_code, task.request.image].append(task)
    for (reason, _), tasks in waiting.items():
        task = min(tasks, key=lambda task: task.since)
        more = f" with {len(tasks) - 1:,} more" if len(tasks) > 1 else ""
        yield Fault(
            ProblemCode.TASK_WAITING,
            "task",
            task.id,
            f"has been waiting{more}",
            f"To cancel it, run `roost task stop {task.id}`",
            task.message,
            task.since,
            _GRACE_S_BY_REASON[reason],
        )


def is_device_absent(state: TypedChanges, task: Task) -> bool:
    """Return whether a task is pinned to a device that is offline or drained."""
    known = state.get(KNOWN_PROPLET, task.request.proplet or "")
    return known is not None and (
        known.card.status is not PresenceStatus.ONLINE or known.card.draining
    )


def _is_deferred(state: TypedChanges, service: Task, member: Task) -> bool:
    """Return whether a completed update awaits a device, or monitors it after its return."""
    has_outage = reports_outage(state, service.request, member.request.proplet or "")
    if not is_same_version(service.request, member.request):
        return has_outage or is_device_absent(state, member)
    update = state.get(ROLLING_UPDATE, service.id)
    progress = None if update is None else update.given.get(member.id)
    if progress is None or progress.proven or progress.failed:
        return False
    return has_outage or not progress.away


def _has_given_up_on_a_device(state: TypedChanges, service: Task) -> bool:
    """Return whether a device that lacks a service's new version will not get it later."""
    update = state.get(ROLLING_UPDATE, service.id)
    return update is None or any(progress.failed for progress in update.given.values())


def find_failed_updates(state: TypedChanges, at: float) -> Iterator[Fault]:
    """Yield a fault for each service whose update was rolled back, everywhere or on some devices.

    A device that is offline, drained or without its local broker gets the update later, which is
    no fault of the update.
    """
    tasks = state.all(TASK).values()
    for task in tasks:
        update = task.update
        if update is None or update.state is UpdateState.UPDATING or not update.message:
            continue
        age_s = state.clock_steps.wall_time(at) - (parse_time(update.since) if update.since else 0)
        if age_s >= FAILED_UPDATE_FOR_S:
            continue
        is_rolled_back = update.state is UpdateState.ROLLED_BACK
        text = "was rolled back to its previous version"
        if not is_rolled_back:
            members = (other for other in tasks if task.id in (other.id, other.group))
            deferred = sum(_is_deferred(state, task, member) for member in members)
            if update.updated + deferred >= update.devices:
                continue
            text = f"has its new version on {update.updated} of {update.devices} devices"
        is_urgent = bool(task.request.followed_inputs)  # Nobody watches such an update.
        is_certain = is_rolled_back or (is_urgent and _has_given_up_on_a_device(state, task))
        fix = f"`roost task show {task.id}` has the details"
        yield Fault(
            ProblemCode.UPDATE_FAILED,
            "service",
            task.id,
            text,
            "Retry with `roost device update`" if task.id == UPDATE else fix,
            update.message,
            at - age_s,
            0.0 if is_certain else WAIT_GRACE_S,
            is_urgent=is_urgent,
        )
