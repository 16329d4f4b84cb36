"""Rollback of a completed update that crashes before it has handled a message (TASK-208).

A quiet sensor lets any version pass the monitoring period. The manager therefore retains the
previous version of a stream service until the new one has handled a message on every device.
"""

from dataclasses import replace

from roost.chassis.effects import note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.input_pinning import unpinned
from roost.manager.core.handlers.rolling_updates import roll_back, switch_version
from roost.manager.core.rolling_update_planning import DeviceProgress, RollingUpdate
from roost.manager.core.services.fallbacks import members_with_declared_version
from roost.manager.core.services.selection import is_same_version
from roost.manager.core.states import FOLLOWER, TASK, UPDATE, Follower
from roost.manager.core.task.model import Task
from roost.manager.core.task.service_faults import CRASH_LOOP_EXITS
from roost.protocol.task.cron import format_time
from roost.protocol.task.outcome import MAX_TEXT_CHARS
from roost.protocol.task.services.health import strip_restart_prefix


def roll_back_early_crashes(changes: ManagerChanges, at: float) -> None:
    """Roll back each version that the current event has shown to crash before its first message."""
    for id_, _ in changes.written(TASK):
        task = changes.get(TASK, id_)
        if task is None or task.service is None or task.has_handled:
            continue
        if (crashes := task.service.early_crashes or 0) < CRASH_LOOP_EXITS:
            continue
        service = changes.require(TASK, task.group or id_)
        update = changes.get(UPDATE, service.id)
        is_completed = service.fallbacks and (update is None or update.awaits)
        if not (is_completed and is_same_version(service.request, task.request)):
            continue
        why = f"{task.proplet}: crashed {crashes} times before it handled a message"
        why = ": ".join(filter(None, (why, strip_restart_prefix(task.message or ""))))
        if any(member.has_handled for member in members_with_declared_version(changes, service)):
            _roll_back_device(changes, service, task, why, at)
        else:
            _roll_back_service(changes, service, why, at)


def _roll_back_service(changes: ManagerChanges, service: Task, why: str, at: float) -> None:
    *earlier, previous = service.fallbacks
    restored = replace(service, fallbacks=tuple(earlier))
    if not service.pinned:
        restored = replace(restored, request=previous.request, launch=previous.launch)
    changes.store_task(restored)
    if service.request.followed_inputs and unpinned(service.request) != unpinned(previous.request):
        changes.put(FOLLOWER, service.id, Follower())  # The latest content may not be at fault.
    members = [service] if service.pinned else changes.open_group_members(service)
    tasks = tuple(task.id for task in members)
    assert service.launch is not None  # an update requested this version
    update = RollingUpdate(
        service.request, service.launch, previous.request, previous.launch, tasks, awaits=True
    )
    roll_back(changes, update, why, at)


def _roll_back_device(
    changes: ManagerChanges, service: Task, task: Task, why: str, at: float
) -> None:
    """Roll back one device, since the version has handled messages on another."""
    previous = service.fallbacks[-1]
    switch_version(changes, task, previous.request, previous.launch, at)
    changes.emit(note("update.taken_back", "warning", task_id=task.id, why=why))
    if (update := changes.get(UPDATE, service.id)) is not None:
        given = {**update.given, task.id: DeviceProgress(at, failed=why)}
        changes.put(UPDATE, service.id, replace(update, given=given))
    assert service.update is not None  # it has completed one
    lines = (f"{why}: rolled back to the previous version", service.update.message)
    changed = {
        "updated": max(0, service.update.updated - 1),
        "message": "; ".join(filter(None, lines))[:MAX_TEXT_CHARS],
        "since": format_time(changes.clock_steps.wall_time(at), "UTC"),
    }
    service = replace(service, update=service.update.model_copy(update=changed))
    changes.store_task(service)
    changes.publish_task_state(service, at)
