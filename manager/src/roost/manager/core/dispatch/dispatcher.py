"""Task placement, and the handling of proplet reports, heartbeats and lease expiry."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from itertools import chain, islice
from typing import Final

from roost.chassis.effects import SetTimer, note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch import (
    group_selection,
    image_inspection,
    secure_sums,
    start_requests,
)
from roost.manager.core.dispatch.images import (
    choose_image,
    ensure_image_available,
    image_wait_reason,
    is_mutable_tag,
    mark_image_for_republish,
    upgrade_guests,
)
from roost.manager.core.dispatch.input_pinning import input_wait_reason
from roost.manager.core.events import Heartbeat, PresenceArrived, ReportArrived
from roost.manager.core.fleet import eviction, offline_task_status, pacing, proplet_records
from roost.manager.core.placement import capacity, task_queues, wait_reasons
from roost.manager.core.placement.capacity import TELEMETRY_INTERVAL_S
from roost.manager.core.placement.outdated_devices import NO_GUEST_OPTIONS
from roost.manager.core.placement.proplet import LINK, PROPLET, BrokerLink, Proplet, quiet_since
from roost.manager.core.placement.stream_support import describe_missing_support, stream_runtime
from roost.manager.core.states import (
    DECLARATION,
    KNOWN_PROPLET,
    PENDING_START,
    SINGLETON_ID,
    TASK,
    WAIT_REASON,
    Declaration,
    ImageInspection,
)
from roost.manager.core.task.effects import TIMER_PREFIX, stop_request, timer_effects
from roost.manager.core.task.group import GroupExpanded, TooFewPropletsMatched
from roost.manager.core.task.model import (
    AttemptLost,
    AttemptReported,
    DeadlinePassed,
    ImageMissing,
    LeaseRenewed,
    ListedInPresence,
    PropletAssigned,
    StartResendDue,
    Task,
    new_task,
)
from roost.manager.core.task.transitions import LEASE_S, is_current_attempt
from roost.protocol.task.labels import NO_LABELS
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.refusals import PROTOCOL_VERSION
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import Readers, TaskRequest
from roost.protocol.task.runtimes import GUEST_OPTIONS
from roost.protocol.task.state import Launch, TaskStatus
from roost.wire.name_lists import abbreviate_names

MAX_STOPS_PER_PRESENCE: Final = 10
"""The maximum number of stop requests sent in response to one presence."""
_RECHECK_S: Final = 1.0
_MAX_NAMES_SHOWN: Final = 20
_REASON_CACHE_S: Final = 10.0
"""How long a waiting reason is cached. It expires because proplets can go silent unannounced."""


def add_task(changes: ManagerChanges, request: TaskRequest, launch: Launch, at: float) -> None:
    """Accept a task and dispatch it immediately if a proplet can take it."""
    image_inspection.forget_old_assumptions(changes, request.images, at)
    task, rule = new_task(request, launch, at), changes.bindings.find_launch_rule(launch.topic)
    admit_task(
        changes, replace(task, unconfirmed=True) if rule and rule.confirm_charges else task, at
    )


def _awaits_confirmation(changes: ManagerChanges, task: Task) -> bool:
    """Return whether a task must be confirmed before it is dispatched (BIND-027).

    Any budget counts, because an owner can give a program other mounts than its task names.
    """
    proplet = changes.proplet(task.request.proplet or "") if task.unconfirmed else None
    return bool(proplet and proplet.presence and proplet.presence.budgets)


def admit_task(changes: ManagerChanges, task: Task, at: float) -> None:
    """Store a new task, and dispatch it or publish why it is waiting."""
    task = changes.continue_attempt_numbers(upgrade_guests(changes, task))
    must_queue = task_queues.queue_of(task) is not None and task_queues.has_equivalent_tasks_queued(
        changes, task
    )
    placed = task if must_queue else try_dispatch(changes, task, at)
    if placed is not task:
        changes.emit(*timer_effects(placed, None))
        return
    waiting = _wait(changes, task, at)
    changes.emit(note("task.queued", "debug", task_id=task.id, message=waiting.message))


def _wait(changes: ManagerChanges, task: Task, at: float) -> Task:
    """Queue a task, publish why it is waiting, and set a retry timer if time may unblock it."""
    again_at = None
    if task.request.proplets is not None:
        again_at = group_selection.next_discovery_check(changes.link, at)
    elif task.request.memory_free_mb is not None and not task.pinned:
        again_at = at + TELEMETRY_INTERVAL_S
    code, message = _why_waiting(changes, task, at)
    waiting = replace(task, message=message, message_code=code, again_at=again_at)
    stored = changes.get(TASK, task.id)
    changes.store_task(waiting)
    if stored is None or replace(stored, again_at=again_at) != waiting:
        changes.publish_task_state(waiting, at)
    changes.emit(*timer_effects(waiting, None))
    return waiting


def try_dispatch(changes: ManagerChanges, task: Task, at: float) -> Task:
    """Dispatch a queued task if a proplet can take it; return the resulting task."""
    is_due = task.awaits_dispatch and at >= (task.again_at or 0.0)
    if not is_due or input_wait_reason(changes, task.request):
        return task
    if task.request.proplets is not None:
        return _expand_group(changes, task, at)
    if _awaits_confirmation(changes, task):
        return _wait(changes, task, at)
    target = _target(changes, task, at)
    if target is None or _awaits_presence(changes, target, at):
        return task
    return _assign(changes, task, target, at)


def _awaits_presence(changes: ManagerChanges, proplet: Proplet, at: float) -> bool:
    """Return whether the manager still expects a proplet's first presence message after connecting.

    After a restart, the broker delivers queued reports before retained presences, and only a
    presence shows that a proplet is being drained.
    """
    return (
        proplet.presence is None
        and group_selection.next_discovery_check(changes.link, at) is not None
    )


def _assign(changes: ManagerChanges, task: Task, target: Proplet, at: float) -> Task:
    refusal = (
        target.unavailable_reason
        if target.cannot_be_updated_in_time(task, at)
        else incompatibility_reason(changes, task.request, target, at)
    )
    if refusal is not None:
        return changes.advance_task(task, ImageMissing(at, FailureReason.IMAGE_REFUSED, refusal))
    is_ready = target.accepts(task) and target.reachable(at)
    image = choose_image(changes, task, target) if is_ready else None
    left_s = task.deadline_at - at
    if (
        image is None
        or is_mutable_tag(image)
        or not image_inspection.ensure_format_checked(changes, image, target, left_s, at)
        or not ensure_image_available(changes, image, target.id, at)
    ):
        return task
    return start_requests.send_start(
        changes, task, PropletAssigned(at, target.id, image, changes.counted_from)
    )


def incompatibility_reason(
    changes: ManagerChanges, request: TaskRequest, target: Proplet, at: float
) -> str | None:
    """Return the reason that a proplet can never run a task, or None if there is no certain one."""
    images, presence = request.images, target.presence
    if target.cannot_run_images(images, changes.components, at):
        alternatives = changes.all_proplets(at).describe_capable(images)
        return (
            f"proplet '{target.id}' cannot run {wait_reasons.format_images(images)}; {alternatives}"
        )
    missing = None if presence is None else next(_missing_capabilities(request, presence), None)
    return None if missing is None else f"proplet '{target.id}' {missing}"


def _missing_capabilities(request: TaskRequest, presence: Presence) -> Iterator[str]:
    """Yield a description of each capability that the task needs and the proplet lacks."""
    stream, update = request.stream, "update Roost there"
    if stream is not None and stream_runtime(stream) not in presence.runtimes:
        yield f"cannot run it: {describe_missing_support(stream)}"
    if (
        stream is not None
        and stream.readers is Readers.ONE
        and not presence.supports_shared_streams
    ):
        yield f"does not support shared streams: {update}"
    if request.is_service and not presence.supports_services:
        yield f"does not support services: {update}"
    if request.is_summed and not presence.supports_secure_sums:
        yield f"does not support secure sums: {update}; on a phone, open the page over HTTPS"
    if request.has_int32_sum and not presence.supports_int32_sums:
        yield f"does not support secure sums of type int32: {update}; phones cannot take part"
    if request.has_guest_options and GUEST_OPTIONS not in presence.runtimes:
        yield f"cannot run it: {NO_GUEST_OPTIONS}"
    if request.gpu and not presence.has_gpu:
        yield f"reports no GPU: {wait_reasons.GPU_HINT}"
    if presence.cores < (request.cores or 0):
        yield f"has {presence.cores} of the {request.cores} cores that the task requires"
    if request.health is not None and not presence.supports_health_checks:
        yield f"does not support health checks: {update}"


def dispatch_or_report_waiting(changes: ManagerChanges, task: Task, at: float) -> None:
    """Dispatch a queued task, or publish the current reason that it is waiting."""
    after = try_dispatch(changes, task, at)
    if after.awaits_dispatch:
        _wait(changes, after, at)


def fill_free_slots(changes: ManagerChanges) -> None:
    """Dispatch queued, unpinned tasks to proplets that have freed a slot or come online."""
    while changes.freed:
        proplet_id, at = changes.freed.popitem()
        proplet = changes.proplet(proplet_id)
        if proplet is None or not proplet.is_selectable(at):
            continue
        for task_id in task_queues.iter_queue_heads(changes, partial(_fits, changes, proplet)):
            if changes.proplet_load(proplet_id) >= proplet.slots:
                break
            _assign(changes, changes.require(TASK, task_id), proplet, at)


def _fits(changes: ManagerChanges, proplet: Proplet, task_id: str) -> bool:
    task = changes.require(TASK, task_id)
    return proplet.meets_requirements(
        task.request, changes.components
    ) and capacity.can_fetch_image(changes, proplet, task.request)


def _expand_group(changes: ManagerChanges, task: Task, at: float) -> Task:
    """Expand a group task into one task per selected proplet, once the proplets are known."""
    is_unresolved = any(map(is_mutable_tag, task.request.images))
    if is_unresolved or group_selection.next_discovery_check(changes.link, at) is not None:
        return task
    if not image_inspection.ensure_group_formats_checked(changes, task, at):
        return task
    chosen = group_selection.choose_proplets(changes, task, at)
    if isinstance(chosen, TooFewPropletsMatched):
        return changes.advance_task(task, chosen)
    group = changes.advance_task(task, GroupExpanded(at, len(chosen)))
    if group_selection.is_reconciled(task.request):
        changes.put(DECLARATION, task.id, Declaration())
    secure_sums.request_sum(changes, task.id, task.request, chosen, group.deadline_at - at)
    for proplet in chosen:
        admit_task(changes, group_selection.new_member_task(group, proplet, at), at)
    return group


def _target(changes: ManagerChanges, task: Task, at: float) -> Proplet | None:
    """Return the proplet that a task is pinned to, or else the best available one."""
    pinned = task.request.proplet
    if pinned is not None:
        return changes.proplet(pinned)
    return capacity.choose_proplet(changes, task.request, _tried(task), at)


def _tried(task: Task) -> set[str | None]:
    """Return the proplets on which a task has failed, and its most recent proplet."""
    return {task.proplet, *(failure.proplet for failure in task.failures)}


def _why_waiting(changes: ManagerChanges, task: Task, at: float) -> tuple[MessageCode, str]:  # noqa: PLR0911 - one per reason
    if _awaits_confirmation(changes, task):
        reason = "the device has a privacy budget, and the launch is not confirmed yet"
        return MessageCode.AWAITING_CONFIRMATION, reason
    if input_reason := input_wait_reason(changes, task.request):
        return MessageCode.AWAITING_INPUT, input_reason
    image_reason = image_wait_reason(changes, task)
    if image_reason is not None:
        return MessageCode.AWAITING_IMAGE, image_reason
    pinned = task.request.proplet
    proplet = None if pinned is None else changes.proplet(pinned)
    awaits_presence = proplet is not None and _awaits_presence(changes, proplet, at)
    if task.request.proplets is not None or awaits_presence:
        reason = "the manager has just connected and is still discovering proplets"
        return MessageCode.MANAGER_CONNECTING, reason
    if pinned is None:
        return _no_proplet_reason(changes, task.request, at)
    if proplet is None:
        reason = f"proplet '{pinned}' was never seen; known: {changes.all_proplets(at).names}"
        return MessageCode.UNKNOWN_PROPLET, reason
    if not proplet.accepts(task):
        return MessageCode.PROPLET_UNAVAILABLE, proplet.unavailable_reason
    return MessageCode.PROPLET_OFFLINE, offline_task_status.offline_message(pinned)


def _no_proplet_reason(
    changes: ManagerChanges, request: TaskRequest, at: float
) -> tuple[MessageCode, str]:
    """Explain why no proplet takes a task. Cached, since thousands may have the same needs."""
    cache_key = repr(wait_reasons.task_requirements(request))
    cached = changes.get(WAIT_REASON, cache_key)
    if cached is None or at >= cached[0] + _REASON_CACHE_S:
        reason, slow = (
            changes.all_proplets(at).explain_no_match(request),
            capacity.proplets_slow_to_fetch(changes, request.images),
        )
        if slow:
            reason += (
                f"; its image is slow to download on {abbreviate_names(slow, _MAX_NAMES_SHOWN)}"
            )
        cached = (at, changes.all_proplets(at).reason_code(request), reason)
        changes.put(WAIT_REASON, cache_key, cached)
    return cached[1], cached[2]


def _clear_caches(changes: ManagerChanges, *, learnt: bool) -> None:
    """Clear the cached reasons why tasks wait and, optionally, the cache of suitable proplets.

    The latter is cleared if ``learnt`` is true.
    """
    if learnt:
        capacity.clear_match_cache(changes)
    for cache_key in changes.all(WAIT_REASON):
        changes.put(WAIT_REASON, cache_key, None)


def on_report(changes: ManagerChanges, event: ReportArrived) -> None:
    """Apply a report to its task; if the task is unknown, reply with a stop request."""
    task = changes.task(event.task_id)
    if task is not None and _is_misplaced_component(changes, task, event):
        assert task.image is not None  # it was assigned
        record_image_format(changes, task.image, ImageInspection(event.at), is_component=True)
        lost = AttemptLost(event.at, f"proplet '{event.proplet}' cannot run components")
        dispatch_or_report_waiting(changes, changes.advance_task(task, lost), event.at)
    elif task is not None:
        start_request = changes.get(PENDING_START, task.id)
        after = changes.advance_task(task, AttemptReported(event.at, event.proplet, event.report))
        start_requests.record_acceptance(changes, start_request, after, event.at)
        mark_image_for_republish(changes, after, event.at)
    else:
        changes.emit(
            stop_request(event.proplet, event.task_id, event.report.attempt, StopReason.STALE),
            note(
                "report.ignored",
                "info",
                "unknown_task",
                task_id=event.task_id,
                proplet=event.proplet,
            ),
        )
    # Do this last, or a task dispatched to this proplet now could mistake the report for its own.
    _mark_alive(changes, event.proplet, event.at)


def _is_misplaced_component(changes: ManagerChanges, task: Task, event: ReportArrived) -> bool:
    """Return whether a device found an unpinned task's unreadable image to be a component."""
    return (
        event.report.reason is FailureReason.IMAGE_REFUSED
        and event.report.message_code == MessageCode.COMPONENT_UNSUPPORTED
        and not (task.pinned or task.status.final)
        and is_current_attempt(task, event.proplet, event.report.attempt)
        and not image_inspection.was_read(changes, task.image or "")
    )


def record_image_format(
    changes: ManagerChanges, image: str, inspection: ImageInspection, *, is_component: bool
) -> None:
    """Store an image's format, which may change the reasons why tasks wait."""
    image_inspection.record_format(changes, image, inspection, is_component=is_component)
    _clear_caches(changes, learnt=False)


def on_presence(changes: ManagerChanges, event: PresenceArrived) -> None:
    """Update a proplet's state and reconcile its tasks from a presence message."""
    presence, at = event.presence, event.at
    known = changes.proplet(presence.proplet_id) or Proplet(presence.proplet_id)
    if event.retained:
        if known.presence is None or not known.online(at):
            hinted = replace(known, presence=presence, hinted_at=at)
            if known.online(at):  # telemetry or a report is newer than the retained presence
                hinted = replace(hinted.with_heartbeat(at), seen_at=known.seen_at)
            _update(changes, hinted, known, at)
            _reclaim_tasks(changes, hinted, presence, at)
        proplet_records.record_retained_presence(changes, presence)
        _stop_unknown(changes, presence)
        if presence.status is not PresenceStatus.OFFLINE:
            _check_listing(changes, presence, at, is_retained=True)
        return
    rebooted = known.presence is not None and known.presence.boot_id != presence.boot_id
    alive = presence.status is not PresenceStatus.OFFLINE
    if rebooted and not alive and known.online(at):
        # This is the last will of a process whose successor has already announced itself.
        changes.emit(note("presence.ignored", "info", "earlier_process", proplet=known.id))
        return
    if not alive and known.presence is not None:
        # Last wills omit the drain state, and may also omit the programs.
        carried_over = ("draining", "mounts", "programs", "runtimes")
        presence = presence.model_copy(
            update={name: getattr(known.presence, name) for name in carried_over}
        )
    seen = replace(known, presence=presence)
    if alive:
        seen = replace(seen, seen_at=at, silent=False)
    _update(changes, seen, known, at, again=rebooted)
    proplet_records.update_record(changes, seen, known, at)
    if alive:
        _reclaim_tasks(changes, seen, presence, at)
        _reconcile_attempts(changes, presence, at)


def _reclaim_tasks(
    changes: ManagerChanges, proplet: Proplet, presence: Presence, at: float
) -> None:
    """Reassign or requeue the unaccepted tasks of a proplet that no longer takes tasks."""
    if proplet.takes_tasks:
        return
    held = {(entry.task_id, entry.attempt) for entry in presence.running}
    for task in changes.tasks_at(proplet.id):
        if proplet.accepts(task):
            continue
        sent = task.status is TaskStatus.DISPATCHED and not task.accepted
        if sent and (task.id, task.number) not in held:
            lose_attempt(changes, task, at, proplet.unavailable_reason)
        elif task.awaits_dispatch and task.message != proplet.unavailable_reason:
            waiting = replace(
                task,
                message=proplet.unavailable_reason,
                message_code=MessageCode.PROPLET_UNAVAILABLE,
            )
            changes.store_task(waiting)
            changes.publish_task_state(waiting, at)


def _stop_unknown(changes: ManagerChanges, presence: Presence) -> None:
    """Stop the unknown tasks that a proplet's retained presence lists, even if they may be over.

    A proplet sends its presence only once, so a manager that lost its state would otherwise not
    find out about these attempts until they finish.
    """
    held = ((entry.task_id, entry.attempt) for entry in presence.running)
    unknown = ((*entry, StopReason.STALE) for entry in held if changes.task(entry[0]) is None)
    _stop_some(changes, presence.proplet_id, unknown)


def _stop_some(
    changes: ManagerChanges, proplet_id: str, unwanted: Iterable[tuple[str, int, StopReason]]
) -> None:
    """Send a proplet stop requests for up to ``MAX_STOPS_PER_PRESENCE`` unwanted task attempts.

    Its next presence message lists the remaining attempts again.

    The limit exists because a presence is untrusted and may list thousands of attempts.
    """
    for task_id, attempt, reason in islice(unwanted, MAX_STOPS_PER_PRESENCE):
        changes.emit(stop_request(proplet_id, task_id, attempt, reason))


def on_heartbeat(changes: ManagerChanges, event: Heartbeat) -> None:
    """Record a proplet's heartbeat and telemetry."""
    if event.ended:
        proplet_records.record_fault(changes, event.proplet, event.trouble, event.at)
        return
    known = changes.proplet(event.proplet) or Proplet(event.proplet)
    updated = replace(
        known.with_heartbeat(event.at),
        memory_free_mb=event.memory_free_mb,
        telemetry_at=event.at,
        rests=event.rests,
        strain=event.strain,
        idle_period_s=pacing.idle_period_of(event.period_s),
    )
    _update(changes, updated, known, event.at)
    if updated.rests and not known.rests:
        _reassign_from_paused(changes, updated, event.at)
    proplet_records.update_record(changes, updated, known, event.at)
    proplet_records.record_fault(changes, known.id, event.trouble, event.at)
    proplet_records.record_input_faults(changes, known.id, event.input_faults)
    proplet_records.record_idle_period(changes, updated)
    if event.clock is not None:
        ahead_s = event.clock - changes.clock_steps.wall_time(event.at)
        proplet_records.record_clock_offset(changes, known.id, ahead_s, event.at)


def _reassign_from_paused(changes: ManagerChanges, proplet: Proplet, at: float) -> None:
    """Reassign the unpinned tasks that a paused device has not started."""
    for task in changes.tasks_at(proplet.id):
        if task.status is TaskStatus.DISPATCHED and not task.pinned:
            lose_attempt(
                changes, task, at, f"proplet '{proplet.id}' was paused before it started the task"
            )


def _mark_alive(changes: ManagerChanges, proplet_id: str, at: float) -> None:
    known = changes.proplet(proplet_id) or Proplet(proplet_id)
    alive = known.with_heartbeat(at)
    _update(changes, alive, known, at)
    proplet_records.update_record(changes, alive, known, at)


def restore_offline_proplets(changes: ManagerChanges, at: float) -> None:
    """Restore, as offline, the stored proplets for which the broker has no retained presence.

    An idle proplet with a long period stays online, since its next heartbeat may be minutes away.
    """
    for id_, known in changes.all(KNOWN_PROPLET).items():
        if known.idle_period_s and known.card.status is PresenceStatus.ONLINE:
            before = changes.proplet(id_) or Proplet(id_)
            after = replace(
                before,
                presence=before.presence or known.card,
                seen_at=at,
                silent=False,
                idle_period_s=known.idle_period_s,
            )
            _update(changes, after, before, at)
        elif changes.proplet(id_) is None:
            presence = known.card.model_copy(update={"status": PresenceStatus.OFFLINE})
            _update(changes, Proplet(id_, presence=presence), Proplet(id_), at)


def on_relabeled(changes: ManagerChanges, proplet_id: str, at: float) -> None:
    """Apply a proplet's stored operator labels, and dispatch the tasks that now select it."""
    if (proplet := changes.proplet(proplet_id)) is not None:
        _apply_change(changes, proplet, proplet, at, again=False)


def _update(
    changes: ManagerChanges, proplet: Proplet, before: Proplet, at: float, *, again: bool = False
) -> None:
    """Store a proplet's state and, if it became available, dispatch the tasks waiting for it."""
    if not again and proplet.is_only_refresh_of(before, at):
        changes.refresh_proplet(replace(proplet, heard_at=at))
    else:
        _apply_change(changes, proplet, before, at, again=again)


def _apply_change(
    changes: ManagerChanges, proplet: Proplet, before: Proplet, at: float, *, again: bool
) -> None:
    if changes.proplet(proplet.id) is None:
        eviction.evict_if_full(changes, at)
    known = changes.get(KNOWN_PROPLET, proplet.id)
    proplet = replace(proplet, operator_labels=known.operator_labels if known else NO_LABELS)
    changes.put(PROPLET, proplet.id, replace(proplet, heard_at=at))
    offline_task_status.update_offline_messages(changes, proplet, before, at)
    changed = proplet.capabilities_differ(before)
    if (
        changed
        or proplet.rests != before.rests
        or proplet.is_selectable(at) != before.is_selectable(at)
    ):
        _clear_caches(changes, learnt=changed)
    if proplet.incompatibility and not before.incompatibility:
        reason = PROTOCOL_VERSION.name
        changes.emit(note("proplet.refused", "warning", reason, why=proplet.unavailable_reason))
    if proplet.draining:
        return
    first_presence = before.presence is None and proplet.presence is not None
    resumed = before.rests is not None and proplet.rests is None
    came_online = proplet.online(at) and (first_presence or resumed or not before.online(at))
    was_reachable = before.reachable(at) and before.incompatibility == proplet.incompatibility
    became_reachable = proplet.reachable(at) and not was_reachable
    no_presence = proplet.presence is None  # its presence may never arrive
    if not (came_online or became_reachable or again or changed or no_presence):
        return
    if proplet.online(at):
        changes.freed[proplet.id] = at
    for task in changes.tasks_at(proplet.id):
        if task.status is TaskStatus.QUEUED:
            try_dispatch(changes, task, at)
        elif not task.accepted and proplet.accepts(task) and (became_reachable or again):
            start_requests.send_start(changes, task, StartResendDue(at))


def _reconcile_attempts(changes: ManagerChanges, presence: Presence, at: float) -> None:
    """Reconcile the task attempts that a proplet's presence lists with those assigned to it."""
    proplet_id = presence.proplet_id
    held = {entry.task_id: entry.attempt for entry in presence.running}
    _check_listing(changes, presence, at, is_retained=False)
    judged = (
        (*entry, _unwanted(changes.task(entry[0]), proplet_id, entry[1])) for entry in held.items()
    )
    unwanted = ((id_, attempt, reason) for id_, attempt, reason in judged if reason is not None)
    _stop_some(changes, proplet_id, chain(unwanted, _missed_discards(changes, presence, at)))


def _check_listing(
    changes: ManagerChanges, presence: Presence, at: float, *, is_retained: bool
) -> None:
    """Record which accepted attempts a presence lists.

    A retained presence counts only for services, which no deadline would ever correct.
    """
    held = {entry.task_id: entry.attempt for entry in presence.running}
    for task in changes.tasks_at(presence.proplet_id):
        is_in_doubt = task.missing_at is not None or held.get(task.id) != task.number
        if task.accepted and is_in_doubt and (task.request.is_service or not is_retained):
            listed = ListedInPresence(at, presence.proplet_id, held.get(task.id), is_retained)
            changes.advance_task(task, listed)


def _missed_discards(
    changes: ManagerChanges, presence: Presence, at: float
) -> Iterator[tuple[str, int, StopReason]]:
    """Yield the attempts whose outputs a proplet still serves although they were discarded."""
    for task in map(changes.task, presence.serving or ()):
        if task and task.proplet == presence.proplet_id and at >= task.deadline_at:
            yield task.id, task.number, StopReason.EXPIRED


def _unwanted(task: Task | None, proplet_id: str, attempt: int) -> StopReason | None:
    """Return the reason to stop an attempt on a proplet, or None if it may continue."""
    if task is None or task.proplet != proplet_id or task.number != attempt:
        return StopReason.STALE
    if task.reason == FailureReason.LOST.value:
        return StopReason.STALE
    if task.is_failure_held:
        return None
    return {
        TaskStatus.QUEUED: StopReason.STALE,
        TaskStatus.CANCELLED: StopReason.CANCELLED,
        TaskStatus.EXPIRED: StopReason.EXPIRED,
    }.get(task.status)


def on_task_timer(changes: ManagerChanges, task: Task, at: float, heard_at: float) -> None:
    """Handle a task's due deadline, lease check or placement retry.

    Args:
        changes: The changes of the current event.
        task: The task whose timer fired.
        at: The current time.
        heard_at: The time up to which proplet messages have been processed. It can lag after
            thousands of launches, and the lag must not count as silence.
    """
    if at >= task.deadline_at:
        changes.advance_task(task, DeadlinePassed(at))
        return
    if any(due is not None and heard_at < due <= at for due in (task.missing_at, task.lease_at)):
        changes.emit(SetTimer(TIMER_PREFIX + task.id, at + _RECHECK_S))
        return
    if task.missing_at is not None and at >= task.missing_at:
        lose_attempt(changes, task, at, f"proplet '{task.proplet}' no longer has the task")
        return
    if task.lease_at is not None and at >= task.lease_at:
        task = _check_lease(changes, task, at, heard_at)
    if task.again_at is not None and at >= task.again_at:
        dispatch_or_report_waiting(changes, task, at)
        return
    # Reset a timer that fired early or is obsolete.
    changes.emit(*timer_effects(task, None))


def _check_lease(changes: ManagerChanges, task: Task, at: float, heard_at: float) -> Task:
    """Renew a task's lease, or reassign the task if its proplet is silent or slow to start it."""
    silent_since = quiet_since(changes.proplet(task.proplet or ""), changes.link)
    expires_at = silent_since + LEASE_S if changes.link.up else at + LEASE_S
    if expires_at <= heard_at:
        return lose_attempt(
            changes, task, at, f"proplet '{task.proplet}' stopped sending heartbeats"
        )
    if _is_better_elsewhere(changes, task, at, heard_at):
        reason = f"proplet '{task.proplet}' did not start the task within {LEASE_S:g} s"
        return lose_attempt(changes, task, at, reason)
    return changes.advance_task(task, LeaseRenewed(at, min(expires_at, at + LEASE_S)))


def _is_better_elsewhere(changes: ManagerChanges, task: Task, at: float, heard_at: float) -> bool:
    """Return whether a task should move: unstarted after a lease, while another proplet is free.

    A task moves only once for this reason, since a large image may be equally slow everywhere.
    """
    is_first = task.attempt == len(task.failures) + 1
    not_started = task.status is TaskStatus.DISPATCHED and not task.compiling
    is_overdue = not_started and task.since + LEASE_S <= heard_at
    if not (is_first and is_overdue and changes.link.up):
        return False
    other = capacity.choose_proplet(changes, task.request, _tried(task), at)
    return other is not None and other.id not in _tried(task)


def lose_attempt(changes: ManagerChanges, task: Task, at: float, why: str) -> Task:
    """Give up a task's current attempt, and dispatch the next attempt if there is one."""
    lost = changes.advance_task(task, AttemptLost(at, why))
    if lost.status is TaskStatus.QUEUED:
        return try_dispatch(changes, lost, at)
    return lost


def on_connection_change(changes: ManagerChanges, *, up: bool, at: float) -> None:
    """Record that the broker connection was lost or restored; on reconnect, renew task leases.

    No heartbeat could arrive while the connection was down.
    """
    changes.put(LINK, SINGLETON_ID, BrokerLink(up=up, since=at))
    if up:
        changes.emit(SetTimer(group_selection.TIMER, at + group_selection.SETTLE_S, durable=False))
    for task in changes.open_tasks():
        if task.lease_at is not None:
            changes.advance_task(task, LeaseRenewed(at, at + LEASE_S))
