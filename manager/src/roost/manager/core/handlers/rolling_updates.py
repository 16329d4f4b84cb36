"""Execution of rolling updates of services.

A device receives a new version as the next attempt of its task. The start request is therefore
repeated until it arrives, even if the device goes offline or the manager is killed.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from roost.chassis.effects import ClearTimer, SetTimer, note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch import dispatcher
from roost.manager.core.dispatch.dispatcher import (
    dispatch_or_report_waiting,
    incompatibility_reason,
)
from roost.manager.core.dispatch.group_selection import is_reconciled, new_member_task
from roost.manager.core.dispatch.image_inspection import ensure_format_checked
from roost.manager.core.dispatch.images import (
    ensure_image_available,
    is_mutable_tag,
    request_digest,
)
from roost.manager.core.dispatch.input_pinning import input_wait_reason, pin_latest
from roost.manager.core.events import Heartbeat
from roost.manager.core.placement.proplet import ONLINE_S, Proplet, is_offline, quiet_since
from roost.manager.core.rolling_update_planning import (
    DeviceProgress,
    DeviceStatus,
    RollingUpdate,
    UpdateStep,
    plan_next_step,
)
from roost.manager.core.services import fallbacks, local_broker_outages, membership
from roost.manager.core.services.refusals import current_refusal
from roost.manager.core.services.selection import (
    is_same_version,
    may_join,
    placement_of,
    select_for_update,
)
from roost.manager.core.states import (
    DECLARATION,
    FOLLOWER,
    INACTIVE_MEMBER,
    KNOWN_PROPLET,
    TASK,
    UPDATE,
    DigestLookup,
    Follower,
)
from roost.manager.core.task.model import ServiceVersionReplaced, Task
from roost.manager.core.task.service_faults import last_refusal
from roost.protocol.task.cron import format_time
from roost.protocol.task.outcome import MAX_TEXT_CHARS
from roost.protocol.task.refusals import LAUNCH_TASK
from roost.protocol.task.release import UPDATE as ROLLOUT
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.services.health import Health, strip_restart_prefix
from roost.protocol.task.services.rolling_update import UpdateState, UpdateStatus
from roost.protocol.task.state import Launch, TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.refusal import RejectedError

TIMER: Final = "update "
AWAITS_TIMER: Final = "awaits "
"""Prefix of the non-durable timer that waits, possibly for weeks, for unavailable devices."""
RESTART_S: Final = 600.0
"""Seconds to wait for a device that exited to start another release of Roost."""
_MAX_NAMES_SHOWN: Final = 20


def start_update(
    changes: ManagerChanges, service: Task, request: TaskRequest, launch: Launch, at: float
) -> None:
    """Start a rolling update of a running service, which may also change its devices.

    Raises:
        RejectedError: If the devices change, but this service's cannot (launch_task).
    """
    if service.request.proplets is not None and request.proplet is not None:
        request = request.model_copy(update={"proplet": None, "proplets": (request.proplet,)})
    request = pin_latest(changes, request)
    moves = placement_of(request) != placement_of(service.request)
    ongoing = changes.get(UPDATE, service.id)
    if moves:
        _check_may_move(service)
    if service.tally and is_reconciled(request) and not changes.get(DECLARATION, service.id):
        membership.adopt(changes, service)
    members = [service] if service.pinned else changes.open_group_members(service)
    tasks = tuple(task.id for task in members)
    update = RollingUpdate(request, launch, service.request, service.launch, tasks)
    if ongoing is not None and not ongoing.awaits:
        update = replace(ongoing, request=request, launch=launch, tasks=tasks, given={})
    elif service.fallbacks:
        fallbacks.forget_if_handled_anywhere(changes, service)
    update = _with_selected_devices(changes, update, at)
    if members and not update.tasks:
        reason = changes.all_proplets(at).explain_no_match(request)
        roll_back(changes, update, f"no device could run the new version: {reason}", at)
        return
    if moves and is_same_version(update.before, request):
        update = replace(update, given=_already_proven(members, update, at))
    changes.put(UPDATE, service.id, update)
    changes.emit(note("update.begun", task_id=service.id, devices=len(update.tasks)))
    for image in filter(is_mutable_tag, request.images):
        request_digest(
            changes, f"{service.id} {image} {launch.sha256}", DigestLookup(image, (), service.id)
        )
    _publish_status(changes, service.id, update, UpdateState.UPDATING, at)
    advance_update(changes, service.id, at)


def _check_may_move(service: Task) -> None:
    """Reject a change of devices for a Roost rollout or a single-device task.

    As a member of a group, that task would get another id, and lose its state on the device.
    """
    if service.pinned or not is_reconciled(service.request):
        text = (
            f"an update of '{service.id}' cannot change its devices; select the same ones as "
            "before, or cancel the service first. A service can change its devices if it was "
            "launched with `proplets`"
        )
        raise RejectedError(LAUNCH_TASK, text)


def _already_proven(
    members: list[Task], update: RollingUpdate, at: float
) -> dict[str, DeviceProgress]:
    """Return the progress of the members that a mere change of devices does not affect."""
    kept = set(update.tasks).difference(update.added)
    return {
        task.id: _unchanged_progress(task, at, proven=True)
        for task in members
        if task.id in kept and is_same_version(task.request, update.request)
    }


def _unchanged_progress(task: Task, at: float, *, proven: bool = False) -> DeviceProgress:
    """Return the initial progress of a device that already has an update's version."""
    if refusal := current_refusal(task, at):
        return DeviceProgress(at, failed=refusal, was_refused=True)
    return DeviceProgress(at, task.service.restarts if task.service else 0, proven=proven)


def _with_selected_devices(
    changes: ManagerChanges, update: RollingUpdate, at: float
) -> RollingUpdate:
    """Return an update that covers the devices which its new version selects now."""
    id_ = update.request.task_id
    if changes.get(DECLARATION, id_) is None:
        return update
    kept, added = select_for_update(changes, changes.require(TASK, id_), update.request, at)
    return replace(
        update, tasks=(*kept, *added), added=tuple(dict.fromkeys((*update.added, *added)))
    )


def on_digest_lookup_finished(
    changes: ManagerChanges, wanted: DigestLookup, image: str | None, why: str, at: float
) -> None:
    """Continue a rolling update after an image lookup, or roll it back if no image remains."""
    update = changes.get(UPDATE, wanted.update or "")
    if update is None or wanted.image not in update.request.images:
        return  # the update has ended or was superseded
    images = [reference for reference in update.request.images if reference != wanted.image]
    if image is not None:
        images = [
            image if reference == wanted.image else reference for reference in update.request.images
        ]
    if not images:
        roll_back(changes, update, why, at)
        return
    request = update.request.model_copy(update={"image": " ".join(images)})
    changes.put(UPDATE, request.task_id, replace(update, request=request))
    advance_update(changes, request.task_id, at)


def on_image_publish_failed(changes: ManagerChanges, image: str, why: str, at: float) -> None:
    """Roll back the rolling updates whose image could not be published through the broker."""
    for update in list(changes.all(UPDATE).values()):
        if image in update.request.images and not update.awaits:
            roll_back(changes, update, why, at)


def on_connected(changes: ManagerChanges, at: float) -> None:
    """Schedule a check of each rolling update on connecting, giving devices time to report."""
    for id_ in changes.all(UPDATE):
        changes.emit(SetTimer(TIMER + id_, at + ONLINE_S))


def on_heartbeat(changes: ManagerChanges, event: Heartbeat) -> None:
    """Record a heartbeat, and advance the updates that a change of its input faults may affect."""
    known = changes.get(KNOWN_PROPLET, event.proplet)
    dispatcher.on_heartbeat(changes, event)
    if known is not None and known.input_faults != event.input_faults:
        for id_, update in list(changes.all(UPDATE).items()):
            if local_broker_outages.uses_local_broker(update.request):
                advance_update(changes, id_, event.at)


def advance_affected_updates(changes: ManagerChanges, at: float) -> None:
    """Advance the rolling updates of the services whose status the current event changed."""
    if not changes.count(UPDATE):
        return
    affected: dict[str, None] = {}
    for before, after in changes.changed_tasks():
        status = None if after is None else (after.status, after.service)
        update = changes.get(UPDATE, before.group or before.id)
        if update is None or status == (before.status, before.service):
            continue
        # A step visits every device, so a change on an unmonitored one waits for the timer.
        given = update.given.get(before.id)
        if before.group is None or (given and not (update.awaits and given.proven)):
            affected[before.group or before.id] = None
    for id_ in affected:
        advance_update(changes, id_, at)


def advance_update(changes: ManagerChanges, id_: str, at: float) -> None:
    """Advance a rolling update: update more devices, roll back, finish, or check again later."""
    update = changes.get(UPDATE, id_)
    if update is None:
        return
    if changes.get(TASK, id_) is None:
        _forget(changes, id_)
        return
    if not changes.link.up or any(map(is_mutable_tag, update.request.images)):
        return  # resumes after reconnecting or resolving the image
    if reason := input_wait_reason(changes, update.request):
        _publish_status(changes, id_, update, UpdateState.UPDATING, at, reason)
        return
    before, update = update, _resume_repaired(changes, update, at)
    next_step = _step(changes, update, at)
    if not update.awaits and _has_run_out(next_step):
        update = _with_selected_devices(changes, update, at)  # Devices may have come or gone.
        next_step = next_step if update == before else _step(changes, update, at)
    while next_step.to_update or (update.awaits and next_step.failure is not None):
        action = _update_devices if next_step.failure is None else _roll_back_device
        update = replace(update, given=action(changes, update, next_step, at))
        next_step = _step(changes, update, at)
    update = replace(update, given=next_step.given)
    if next_step.failure is not None:
        roll_back(changes, update, next_step.failure, at)
        if next_step.is_outage:
            _allow_second_rollout(changes, id_)
    elif next_step.done or next_step.awaits or update.awaits:
        _complete(changes, before, replace(update, awaits=True), next_step, at)
    else:
        changes.put(UPDATE, id_, update)
        changes.emit(SetTimer(TIMER + id_, next_step.check_at))
        outages = [*_find_outages(changes, update)][:_MAX_NAMES_SHOWN]
        why = "; ".join(map(_describe_outage, outages)) or None
        _publish_status(changes, id_, update, UpdateState.UPDATING, at, why)


def _resume_repaired(changes: ManagerChanges, update: RollingUpdate, at: float) -> RollingUpdate:
    """Start monitoring the devices whose owners no longer refuse the service."""
    resumed = {}
    for id_, progress in update.given.items():
        task = changes.get(TASK, id_) if progress.was_refused and progress.failed else None
        if task is not None and task.service is not None and task.service.restarting is False:
            resumed[id_] = DeviceProgress(at, task.service.restarts, was_refused=True)
    return replace(update, given={**update.given, **resumed}) if resumed else update


def _allow_second_rollout(changes: ManagerChanges, service_id: str) -> None:
    """Let a service's followed content be rolled out again, since an outage says little about it.

    This happens only once per content, because bad content can also take a device offline.
    """
    follower = changes.get(FOLLOWER, service_id)
    if follower is not None and follower.retried != follower.tried:
        changes.put(FOLLOWER, service_id, Follower(retried=follower.tried))


def _has_run_out(step: UpdateStep) -> bool:
    """Return whether an update has no device left to update or monitor."""
    is_monitoring = not all(progress.away for progress in step.given.values())
    return step.done or step.awaits or not (is_monitoring or step.to_update or step.failure)


def _roll_back_device(
    changes: ManagerChanges, update: RollingUpdate, step: UpdateStep, at: float
) -> dict[str, DeviceProgress]:
    """Roll back only the device that failed a service update, as it is proven on others."""
    task = changes.require(TASK, step.failed)
    switch_version(changes, task, update.before, update.before_launch, at)
    changes.emit(note("update.taken_back", "warning", task_id=task.id, why=step.failure))
    return {**step.given, task.id: DeviceProgress(at, failed=step.failure)}


def _step(changes: ManagerChanges, update: RollingUpdate, at: float) -> UpdateStep:
    return plan_next_step(update, [*_devices(changes, update, at)], at, changes.link.since)


def _devices(changes: ManagerChanges, update: RollingUpdate, at: float) -> Iterator[DeviceStatus]:
    """Yield the status of each device that an update covers, including those it has yet to add."""
    added = set(update.added)
    for id_ in update.tasks:
        name = _device_name(id_)
        inactive = changes.get(INACTIVE_MEMBER, id_)
        if (task := changes.get(TASK, id_)) is not None:
            yield _device(changes, update, task, at)
        elif inactive and not inactive.is_stopped and id_ in update.given and not update.awaits:
            ended = changes.task(id_)
            yield DeviceStatus(id_, name, problem=(ended and ended.message) or inactive.reason)
        elif (
            id_ in added and id_ not in update.given and may_join(changes, update.request, name, at)
        ):
            task = new_member_task(_new_version(changes, update), name, at)
            yield _device(changes, update, task, at)


def _device_name(member_id: str) -> str:
    return member_id.rpartition(DERIVED_SEPARATOR)[2]


def _new_version(changes: ManagerChanges, update: RollingUpdate) -> Task:
    """Return a service's task as it will be once an update is complete."""
    service = changes.require(TASK, update.request.task_id)
    return replace(service, request=update.request, launch=update.launch)


def _device(changes: ManagerChanges, update: RollingUpdate, task: Task, at: float) -> DeviceStatus:
    name, service = task.request.proplet or "", task.service
    given, proplet = update.given.get(task.id), changes.proplet(name)
    lacks_input = _lacks_input(changes, update, task)
    if given is not None:
        ended = service is not None and service.restarts > given.restarts
        restarts = service.restarts if service else 0
        if ended and _is_excused(update, task, is_reported=lacks_input):
            ended, lacks_input = False, True
            if service and service.restarting and task.message is None:
                restarts = given.restarts  # The exit is judged when its report arrives.
        is_well = task.status is TaskStatus.RUNNING and (
            service is None or service.health in (None, Health.HEALTHY)
        )
        problem = strip_restart_prefix(task.message or "the service exited") if ended else None
        heard_at = (proplet.seen_at if proplet is not None else None) or 0.0
        is_unavailable = proplet is None or (
            is_offline(proplet, changes.link, at) and not _is_restarting(changes, task, proplet, at)
        )
        return DeviceStatus(
            task.id,
            name,
            is_unavailable=is_unavailable,
            is_healthy=is_well,
            heard_at=heard_at,
            problem=problem,
            is_refused=ended and last_refusal(task) is not None,
            lacks_input=lacks_input,
            restarts=restarts,
            is_running=local_broker_outages.is_running(task, heard_at),
        )
    if lacks_input:
        return DeviceStatus(task.id, name, is_unavailable=True, lacks_input=True)
    if proplet is None or not proplet.accepts_new(update.request):
        return DeviceStatus(task.id, name, is_unavailable=True)
    if not proplet.online(at):
        return DeviceStatus(task.id, name, is_unavailable=is_offline(proplet, changes.link, at))
    if _late_device_obstacle(changes, update, name, at):
        return DeviceStatus(task.id, name, is_unavailable=True)
    image = proplet.pick_image(update.request.images, changes.components)
    return DeviceStatus(
        task.id,
        name,
        can_update=image is not None
        and ensure_format_checked(changes, image, proplet, task.deadline_at - at, at)
        and ensure_image_available(changes, image, name, at),
        problem=incompatibility_reason(changes, update.request, proplet, at),
    )


def _lacks_input(changes: ManagerChanges, update: RollingUpdate, task: Task) -> bool:
    """Return whether a device's local broker is down, so that it cannot verify an update."""
    name = task.request.proplet or ""
    if local_broker_outages.reports_outage(changes, update.request, name):
        return True
    proplet = changes.proplet(name)
    heard_at = (proplet and proplet.seen_at) or 0.0
    return task.id in update.given and local_broker_outages.is_waiting_for_broker(task, heard_at)


def _is_excused(update: RollingUpdate, task: Task, *, is_reported: bool) -> bool:
    """Return whether an exit is the local broker's fault, and a rollback would not repair it.

    An exit that was recovered from a presence has no reason, so a known outage explains it.
    """
    needed_broker = local_broker_outages.uses_local_broker(update.before) or task.id in update.added
    if task.message is None:
        return needed_broker and (is_reported or update.given[task.id].away)
    return needed_broker and local_broker_outages.has_exited_for_outage(
        task, is_reported=is_reported
    )


def _late_device_obstacle(
    changes: ManagerChanges, update: RollingUpdate, name: str, at: float
) -> str | None:
    """Return why a device cannot run a declared service's completed update yet, or None."""
    proplet = changes.proplet(name)
    if not (update.awaits and proplet and changes.get(DECLARATION, update.request.task_id)):
        return None
    if proplet.cannot_run_images(update.request.images, changes.components, at):
        return f"{name} will be updated when it can run {update.request.image}"
    return None


def _is_restarting(changes: ManagerChanges, task: Task, proplet: Proplet, at: float) -> bool:
    """Return whether a device has just exited cleanly to restart into a new Roost release."""
    has_exited = task.group == ROLLOUT and proplet.presence is not None and proplet.presence.stopped
    return has_exited and at < quiet_since(proplet, changes.link) + RESTART_S


def _update_devices(
    changes: ManagerChanges, update: RollingUpdate, step: UpdateStep, at: float
) -> dict[str, DeviceProgress]:
    """Deploy a service's new version to the next devices, without restarting any that run it."""
    given = dict(step.given)
    for id_ in step.to_update:
        task = changes.get(TASK, id_)
        if task is None:
            membership.add_member(changes, _new_version(changes, update), _device_name(id_), at)
            given[id_] = DeviceProgress(at)
        elif switch_version(changes, task, update.request, update.launch, at):
            given[id_] = DeviceProgress(at, was_refused=current_refusal(task, at) is not None)
        else:
            given[id_] = _unchanged_progress(task, at)
    return given


def switch_version(
    changes: ManagerChanges, task: Task, request: TaskRequest, launch: Launch | None, at: float
) -> bool:
    """Switch a service's task to another version; return False if it already runs that version."""
    identity = {name: getattr(task.request, name) for name in ("task_id", "proplet", "proplets")}
    request = request.model_copy(update=identity)
    if is_same_version(request, task.request):
        return False
    dispatch_or_report_waiting(
        changes, changes.advance_task(task, ServiceVersionReplaced(at, request, launch)), at
    )
    return True


def roll_back(changes: ManagerChanges, update: RollingUpdate, why: str, at: float) -> None:
    """Roll all devices back to the previous version and publish the reason."""
    id_ = update.request.task_id
    _forget(changes, id_)
    for task_id in update.added:
        membership.remove_member(changes, task_id, at)
    if update.awaits:  # The previous version may select other devices.
        membership.reconcile_service(changes, id_, at)
    service = changes.require(TASK, id_)
    for task in [service] if service.pinned else changes.open_group_members(service):
        switch_version(changes, task, update.before, update.before_launch, at)
    membership.reconcile_service(changes, id_, at)
    _publish_status(changes, id_, replace(update, given={}), UpdateState.ROLLED_BACK, at, why)
    changes.emit(note("update.rolled_back", "warning", task_id=id_, why=why))


def _complete(
    changes: ManagerChanges,
    before: RollingUpdate,
    update: RollingUpdate,
    step: UpdateStep,
    at: float,
) -> None:
    """Complete a rolling update. Unavailable devices get the new version when they return."""
    id_ = update.request.task_id
    if not before.awaits:
        _forget(changes, id_)
        update = _commit(changes, update, at)
        changes.emit(note("update.completed", task_id=id_))
    if step.done:
        _forget(changes, id_)
    else:
        if update != before:
            changes.put(UPDATE, id_, update)
        changes.emit(SetTimer(AWAITS_TIMER + id_, step.check_at, durable=False))
    _publish_status(
        changes, id_, update, UpdateState.COMPLETED, at, _describe_pending(changes, update, at)
    )


def _commit(changes: ManagerChanges, update: RollingUpdate, at: float) -> RollingUpdate:
    """Make an update's version the declared one, and stop it on the devices that it drops."""
    service = _new_version(changes, update)
    service = replace(service, fallbacks=fallbacks.fallbacks_after(service, update))
    changes.store_task(service)
    if changes.get(DECLARATION, service.id) is None:
        return update
    # An offline device that is added now has no previous version, so the update is done with it.
    kept = dict.fromkeys(id_ for id_ in update.tasks if changes.get(TASK, id_))
    for task in changes.open_group_members(service):
        if task.id not in kept:
            membership.remove_member(changes, task.id, at)
    membership.reconcile_service(changes, service.id, at)
    return replace(update, tasks=tuple(kept), added=())


def _describe_pending(changes: ManagerChanges, update: RollingUpdate, at: float) -> str | None:
    """Describe the first few devices that a rolling update has not reached and why, if any."""
    tasks = {id_: changes.get(TASK, id_) for id_ in update.tasks if id_ not in update.given}
    pending = [task.request.proplet or "" for task in tasks.values() if task is not None]
    failed = [(id_, status) for id_, status in update.given.items() if status.failed is not None]
    lines = [
        f"{_device_name(id_)} still refuses the service: {status.failed}"
        if status.was_refused
        else f"{status.failed}: rolled back to the previous version"
        for id_, status in failed[:_MAX_NAMES_SHOWN]
    ]
    outages = _find_outages(changes, update)
    pending = [name for name in pending if name not in outages]
    lines += [_describe_skipped(changes, update, name, at) for name in pending[:_MAX_NAMES_SHOWN]]
    lines += map(_describe_outage, [*outages][:_MAX_NAMES_SHOWN])
    away = (_device_name(id_) for id_, given in update.given.items() if given.away)
    lost = [name for name in away if name not in outages]
    lines += [
        f"{name} went offline during the update, and is checked when it is back"
        for name in lost[:_MAX_NAMES_SHOWN]
    ]
    omitted = len(pending) + len(failed) + len(outages) + len(lost) - len(lines)
    return "; ".join([*lines, *([f"and {omitted} more"] if omitted else [])]) or None


def _find_outages(changes: ManagerChanges, update: RollingUpdate) -> dict[str, None]:
    """Return the names of the devices for whose local broker an update waits, in order."""
    if not local_broker_outages.uses_local_broker(update.request):
        return {}
    settled = {id_ for id_, given in update.given.items() if given.proven or given.failed}
    waiting = (id_ for id_ in update.tasks if id_ not in settled)
    tasks = filter(None, (changes.get(TASK, id_) for id_ in waiting))
    return {t.request.proplet or "": None for t in tasks if _lacks_input(changes, update, t)}


def _describe_outage(name: str) -> str:
    return f"{name} cannot reach its local broker, and is checked when that is back"


def _describe_skipped(changes: ManagerChanges, update: RollingUpdate, name: str, at: float) -> str:
    proplet = changes.proplet(name)
    if proplet is not None and proplet.draining:
        return f"{name} is drained, and will be updated after `roost device drain {name} --undo`"
    if proplet and proplet.incompatibility and not proplet.accepts_new(update.request):
        return proplet.incompatibility.describe(f"{name} keeps its version, because it")
    obstacle = _late_device_obstacle(changes, update, name, at)
    return obstacle or f"{name} will be updated when it is back"


def _forget(changes: ManagerChanges, id_: str) -> None:
    changes.put(UPDATE, id_, None)
    changes.emit(ClearTimer(TIMER + id_), ClearTimer(AWAITS_TIMER + id_))


def _publish_status(
    changes: ManagerChanges,
    id_: str,
    update: RollingUpdate,
    state: UpdateState,
    at: float,
    why: str | None = None,
) -> None:
    """Publish a rolling update's status if it changed."""
    service = changes.require(TASK, id_)
    last = service.update
    same_phase = last is not None and (last.state, last.id) == (state, update.policy.id)
    now = format_time(changes.clock_steps.wall_time(at), "UTC")
    status = UpdateStatus(
        state=state,
        id=update.policy.id,
        devices=len(update.tasks),
        updated=update.updated,
        message=why and why[:MAX_TEXT_CHARS],
        since=last.since if last is not None and same_phase else now,
    )
    if status != last:
        updated = replace(service, update=status)
        changes.store_task(updated)
        changes.publish_task_state(updated, at)
