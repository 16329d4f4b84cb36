"""Reconciliation of a service's member tasks with its declaration (TASK-300 ff.).

A change of one device is compared with each service. The fleet is scanned only when a declaration
changes, or when a service with a fixed number of devices needs a replacement.
"""

from dataclasses import replace
from typing import Final

from roost.chassis.effects import note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.dispatcher import admit_task
from roost.manager.core.dispatch.group_selection import new_member_task
from roost.manager.core.services import selection, status
from roost.manager.core.states import (
    DECLARATION,
    INACTIVE_MEMBER,
    KNOWN_PROPLET,
    TASK,
    UPDATE,
    Declaration,
)
from roost.manager.core.task.model import CancelRequested, Task
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.request import TaskRequest
from roost.wire.ids import derive_id

_DESELECTED: Final = "the device no longer matches the service's declaration"
_REVOKED: Final = "the device was revoked or removed from the fleet"


def reconcile_changed_proplets(changes: ManagerChanges, at: float) -> None:
    """Start and stop services on the devices that the current event changed."""
    if not changes.changed_proplets:
        return
    for service_id in changes.all(DECLARATION):
        for name in changes.changed_proplets:
            service = changes.require(TASK, service_id)
            _reconcile_device(changes, service, name, at)
            before, after = changes.previous(KNOWN_PROPLET, name), changes.get(KNOWN_PROPLET, name)
            status.track_outdated_device(changes, service, before, after, at)
            if before and after and before.card != after.card:
                _retry(changes, service, name, at)


def reconcile_service(changes: ManagerChanges, service_id: str, at: float) -> None:
    """Compare the whole fleet with a service's declaration, and retry its failed members."""
    if changes.get(DECLARATION, service_id) is None:
        return
    service = changes.require(TASK, service_id)
    names = [task.request.proplet or "" for task in changes.open_group_members(service)]
    names += [member.proplet for member in status.inactive_members(changes, service_id)]
    for name in dict.fromkeys([*names, *selection.candidates(changes, service.request)]):
        _reconcile_device(changes, service, name, at)
    retry_failed_members(changes, service_id, at)


def retry_failed_members(changes: ManagerChanges, service_id: str, at: float) -> None:
    """Start a service again on the devices on which it failed."""
    for member in status.inactive_members(changes, service_id):
        _retry(changes, changes.require(TASK, service_id), member.proplet, at)


def on_timer(changes: ManagerChanges, key: str, at: float) -> None:
    """Retry a service's failed members or replace lost ones, and publish its device counts."""
    service = changes.get(TASK, key.partition(" ")[2])
    if service is None:
        return
    if key.startswith(status.RETRY_TIMER):
        retry_failed_members(changes, service.id, at)
    elif _lacks_devices(changes, service) and changes.get(DECLARATION, service.id) is not None:
        for name in selection.candidates(changes, service.request):
            _reconcile_device(changes, service, name, at)
    status.publish(changes, service.id, at)


def _lacks_devices(changes: ManagerChanges, service: Task) -> bool:
    count = service.request.proplets
    return isinstance(count, int) and status.member_count(changes, service.id) < count


def _reconcile_device(changes: ManagerChanges, service: Task, name: str, at: float) -> None:
    member_id, request = derive_id(service.id, name), service.request
    task = changes.get(TASK, member_id)
    if (task and task.group == service.id) or changes.get(INACTIVE_MEMBER, member_id):
        if not _may_stay(changes, service, name, (task or service).request, at):
            remove_member(changes, member_id, at)
        return
    has_room = isinstance(request.proplets, tuple) or request.proplets == "all"
    if (has_room or _lacks_devices(changes, service)) and selection.may_join(
        changes, request, name, at
    ):
        add_member(changes, service, name, at)


def _may_stay(
    changes: ManagerChanges, service: Task, name: str, version: TaskRequest, at: float
) -> bool:
    """Return whether a member, which runs `version`, matches the current or the next declaration.

    An offline device is judged by its labels alone, because its last will may omit its programs.
    """
    update = changes.get(UPDATE, service.id)
    declared = [service.request, *([update.request] if update else [])]
    selecting = [request for request in declared if selection.is_selected(changes, request, name)]
    proplet = selection.enrolled_proplet(changes, name)
    if not selecting or proplet is None or not proplet.online(at):
        return bool(selecting)
    return any(
        isinstance(request.proplets, tuple)
        or proplet.meets_requirements(request, changes.components)
        for request in (*selecting, version.model_copy(update={"selector": {}}))
    )


def _retry(changes: ManagerChanges, service: Task, name: str, at: float) -> None:
    member = changes.get(INACTIVE_MEMBER, derive_id(service.id, name))
    if member is None or member.is_stopped:
        return
    update = changes.get(UPDATE, service.id)
    is_updating = update is not None and not update.awaits  # Another failure would roll it back.
    if not is_updating and selection.is_compatible(changes, service.request, name, at):
        add_member(changes, service, name, at)


def add_member(changes: ManagerChanges, service: Task, name: str, at: float) -> None:
    """Start the version in `service` on a device, under the same task id as any earlier run."""
    declaration = changes.require(DECLARATION, service.id)
    task = replace(new_member_task(service, name, at), counted_from=declaration.last_attempt)
    update = changes.get(UPDATE, service.id)
    if update is not None and task.id in update.given:  # That progress was an earlier run's.
        given = {id_: progress for id_, progress in update.given.items() if id_ != task.id}
        changes.put(UPDATE, service.id, replace(update, given=given))
    changes.put(INACTIVE_MEMBER, task.id, None)
    admit_task(changes, task, at)
    status.count_member(changes, task.id, at)
    changes.emit(note("service.device_added", task_id=service.id, proplet=name))


def remove_member(changes: ManagerChanges, member_id: str, at: float) -> None:
    """Stop a service on a device that its declaration no longer selects."""
    if (task := changes.get(TASK, member_id)) is not None:
        name = task.request.proplet or ""
        is_revoked = changes.previous(KNOWN_PROPLET, name) and not changes.get(KNOWN_PROPLET, name)
        reason = _REVOKED if is_revoked else _DESELECTED
        changes.advance_task(task, CancelRequested(at, reason, MessageCode.DESELECTED))
    changes.put(INACTIVE_MEMBER, member_id, None)
    status.count_member(changes, member_id, at)


def adopt(changes: ManagerChanges, service: Task) -> None:
    """Start reconciling a frozen service. Devices on which a user cancelled it stay stopped."""
    changes.put(DECLARATION, service.id, Declaration())
    since_launch = [task for task in changes.ended_members(service) if task.since >= service.since]
    for task in since_launch:
        changes.deactivate_member(service.id, task)
