"""Request handling: launch, cancel, resend, discard, rerun, relabel and reload."""

from collections.abc import Iterable
from dataclasses import replace
from hashlib import sha256

from roost.chassis.effects import Level, Publish, note
from roost.manager.core.authorization import check_may_manage, check_may_run
from roost.manager.core.bindings.launch_expansion import (
    NO_ID_HINT,
    expand_launch_message,
    read_launch_message,
)
from roost.manager.core.bindings.message_fields import fields_read_by, variables_read_by
from roost.manager.core.bindings.message_variables import PAYLOAD
from roost.manager.core.bindings.model import LaunchRule
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.control_topics import check_followed_topics, check_no_control_topics
from roost.manager.core.dispatch import secure_sums
from roost.manager.core.dispatch.dependencies import admit_tasks, check_dependencies
from roost.manager.core.dispatch.dispatcher import dispatch_or_report_waiting
from roost.manager.core.effects import ReadBindings
from roost.manager.core.events import LaunchDecided, RequestReceived
from roost.manager.core.handlers import (
    follow_ups,
    held_launches,
    numbered_launches,
    relabeling,
    rolling_updates,
    schedules,
    transient_launches,
)
from roost.manager.core.handlers.ignored_fields import decode_request, log_ignored_launch_fields
from roost.manager.core.handlers.workloads_state import (
    clear_rejected_launch,
    consumers_by_topic,
    record_rejected_launch,
    record_rejection,
)
from roost.manager.core.schedule_planning import Schedule
from roost.manager.core.states import ENDED, REQUEST, TASK, LaunchRecord
from roost.manager.core.states import LAUNCH as LAUNCH_KIND
from roost.manager.core.task.effects import discard_request, resend_request
from roost.manager.core.task.model import (
    MAX_STORED_REQUEST_BYTES,
    CancelRequested,
    RetryRequested,
    Task,
    is_id_reusable,
    request_for_rerun,
)
from roost.protocol.task.refusals import (
    LAUNCH_KEY_REUSED,
    LAUNCH_TASK,
    OUTPUTS_GONE,
    QUEUE_FULL,
    REQUEST_GONE,
    UNKNOWN_TASK,
)
from roost.protocol.task.request import CancelTask, LaunchReply, RerunTask, RetryTask, TaskRequest
from roost.protocol.task.state import Launch, TaskStatus
from roost.protocol.task.topics import (
    CANCEL,
    DISCARD,
    LAUNCH,
    LAUNCH_REPLY,
    RELABEL,
    RERUN,
    RESEND,
    SCHEDULE_RUN,
    WORKLOADS_RELOAD,
)
from roost.protocol.task.workloads import ReloadWorkloads
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.json import read_object
from roost.wire.refusal import RETAINED_REQUEST, RejectedError
from roost.wire.requester import name_of, require_administrator
from roost.wire.spelling import check_fields

_REPLY_EXPIRY_S = 60.0
_UNNAMED_RELOAD = "unnamed"
"""The id of a reload whose request has none. Bindings without an id are those read at startup."""
_ENVELOPE_FIELDS = ("v", "batch", "description")
"""Fields of any launch message: its version, and its labels in the audit trail."""


def on_request(changes: ManagerChanges, order: RequestReceived) -> None:
    """Execute a request, or reject it in a way that its sender can see."""
    if order.topic == LAUNCH.template:
        _on_launch(changes, order)
        return
    try:
        _execute(changes, order)
    except RejectedError as error:
        if order.retain or changes.bindings.find_launch_rule(order.topic) is None:
            record_rejection(changes, error, order.topic, order.at)
            return
        digest = sha256(order.payload).hexdigest()
        record_rejected_launch(changes, error, order.topic, digest, order.at)


def _execute(changes: ManagerChanges, order: RequestReceived) -> None:
    _refuse_retained(order)
    rule = changes.bindings.find_launch_rule(order.topic)
    if order.topic == WORKLOADS_RELOAD.template:
        require_administrator(order.requester, "reload the workload bindings")
        reload = decode_request(changes, ReloadWorkloads, order.payload)
        changes.emit(ReadBindings(reload.reload_id or _UNNAMED_RELOAD))
    elif ids := RELABEL.match(order.topic):
        relabeling.on_request(changes, order, ids["proplet_id"])
    elif cancel_ids := CANCEL.match(order.topic):
        _cancel(changes, order, _require_task(changes, cancel_ids["task_id"]))
    elif ids := RESEND.match(order.topic):
        _resend(changes, order, _require_task(changes, ids["task_id"]))
    elif discard_ids := DISCARD.match(order.topic):
        task = _require_task(changes, discard_ids["task_id"])
        check_may_manage(order.requester, task, "discard the outputs of")
        _discard(changes, task, order.at)
    elif ids := RERUN.match(order.topic):
        _rerun(changes, order, _require_task(changes, ids["task_id"]))
    elif ids := SCHEDULE_RUN.match(order.topic):
        _run_schedule(changes, order, schedules.require_own(changes, order, ids["schedule_id"]))
    elif schedules.is_schedule_request(order.topic):
        schedules.on_request(changes, order)
    elif rule is not None:
        (_launch_numbered if rule.every_message else _launch_by_key)(changes, order, rule)
    else:
        changes.emit(note("order.ignored", "warning", "no_rule", topic=order.topic))


def _refuse_retained(order: RequestReceived) -> None:
    if order.retain:
        raise RejectedError(
            RETAINED_REQUEST, "a retained request would be repeated after every reconnect"
        )


def _require_task(changes: ManagerChanges, task_id: str) -> Task:
    task = changes.task(task_id)
    if task is None:
        raise RejectedError(UNKNOWN_TASK, f"no task '{task_id}'")
    return task


def _cancel(changes: ManagerChanges, order: RequestReceived, task: Task) -> None:
    request = decode_request(changes, CancelTask, order.payload or b"{}")
    if task.status.final:
        changes.emit(note("cancel.ignored", "info", "task_ended", task_id=task.id))
        return
    check_may_manage(order.requester, task, "cancel")
    cancel(changes, task, request.reason, order.at)


def cancel(changes: ManagerChanges, task: Task, reason: str, at: float) -> None:
    """Cancel an open task, including all its members if it is a group task."""
    members = []
    if task.tally is not None:
        members = changes.open_group_members(task)
        secure_sums.clear_sum_request(changes, task.id, task.request)
    for target in (task, *members):
        changes.advance_task(target, CancelRequested(at, reason))


def _resend(changes: ManagerChanges, order: RequestReceived, task: Task) -> None:
    at = order.at
    if task.is_failure_held and order.payload:
        check_may_manage(order.requester, task, "retry")
        attempt = decode_request(changes, RetryTask, order.payload).attempt
        retried = changes.advance_task(task, RetryRequested(at, attempt))
        dispatch_or_report_waiting(changes, retried, at)
    elif task.status is TaskStatus.SUCCEEDED:
        if at >= task.deadline_at:
            text = (
                f"the outputs of '{task.id}' have been deleted; devices store outputs only until "
                "the task's deadline or until they are discarded"
            )
            raise RejectedError(OUTPUTS_GONE, text)
        for part in _parts(changes, task):
            changes.emit(
                resend_request(part), note("task.resend_passed_on", "info", task_id=part.id)
            )
    elif task.awaits_dispatch and task.unconfirmed:
        dispatch_or_report_waiting(changes, replace(task, unconfirmed=False), at)
    else:
        changes.emit(note("resend.ignored", "info", task.status.value, task_id=task.id))


def _discard(changes: ManagerChanges, task: Task, at: float) -> None:
    """Ask proplets to delete a succeeded task's stored outputs before the task's deadline.

    If the request is lost, the outputs still expire at the deadline. A lingering task ends instead.
    """
    if follow_ups.is_lingering(task):
        follow_ups.release(changes, task, at)
        return
    if task.status is not TaskStatus.SUCCEEDED:
        changes.emit(note("discard.ignored", "debug", task.status.value, task_id=task.id))
        return
    if at >= task.deadline_at:
        return  # they are deleted already
    changes.put(ENDED, task.id, replace(task, deadline_at=at))
    changes.emit(*map(discard_request, _parts(changes, task)))


def _parts(changes: ManagerChanges, task: Task) -> list[Task]:
    """Return the members of an ended group task, or else the task itself."""
    return changes.ended_members(task) if task.tally is not None else [task]


def _rerun(changes: ManagerChanges, order: RequestReceived, task: Task) -> None:
    """Launch a copy of a task under a new id, using the same image digest as the original."""
    new_id = decode_request(changes, RerunTask, order.payload).task_id
    request_json: str | None = (
        changes.get(REQUEST, task.id) if task.status.final else request_for_rerun(task)
    )
    if request_json is None:
        raise RejectedError(
            REQUEST_GONE,
            f"cannot rerun '{task.id}' as '{new_id}': only requests of up to "
            f"{MAX_STORED_REQUEST_BYTES // 1024} KiB are stored",
        )
    request = TaskRequest.model_validate_json(request_json).model_copy(
        update={"task_id": new_id, "after": ()}
    )
    launch(changes, order, order.topic, new_id, (request,))


def _run_schedule(changes: ManagerChanges, order: RequestReceived, schedule: Schedule) -> None:
    """Launch a schedule's task immediately, in addition to its planned runs."""
    new_id = decode_request(changes, RerunTask, order.payload).task_id
    launch(
        changes,
        order,
        order.topic,
        new_id,
        (schedule.request.model_copy(update={"task_id": new_id}),),
    )


def _launch_numbered(changes: ManagerChanges, order: RequestReceived, rule: LaunchRule) -> None:
    """Launch a message that has no id. Its key cannot recur, so no launch record is stored."""
    if not order.payload:  # An empty message clears a retained reading.
        changes.emit(note("launch.skipped", "info", "empty_message", topic=order.topic))
        return
    if numbered_launches.was_launched(changes, order):
        changes.emit(note("launch.repeated", "info", "redelivered", topic=order.topic))
        return
    number = numbered_launches.next_number(changes, order.at)
    message = read_launch_message(rule, order.payload, order.topic, number)
    requests = tuple(expand_launch_message(rule, message))
    _check_allowed(changes, order, requests)
    cause = Launch(
        topic=order.topic,
        sha256=sha256(order.payload).hexdigest(),
        key=message.key,
        requested_by=name_of(order.requester),
    )
    _launch_new(changes, f"{rule.topic} {message.key}", requests, cause, order.at)
    numbered_launches.record_launch(changes, order, number)


def _launch_by_key(changes: ManagerChanges, order: RequestReceived, rule: LaunchRule) -> None:
    try:
        message = read_launch_message(rule, order.payload, order.topic)
    except RejectedError:
        if known := fields_read_by(rule):
            check_fields(read_object(order.payload), known)  # The key may be misspelled.
        raise
    before = changes.get(LAUNCH_KIND, f"{rule.topic} {message.key}")
    ignored: tuple[str, ...] = ()
    if before is None or before.stays_up:
        if order.topic in consumers_by_topic(changes):
            held_launches.hold(changes, order, message.key)
            return
        if PAYLOAD not in message.variables:  # Otherwise the task may read any field.
            unread = check_fields(message.fields, fields_read_by(rule), _ENVELOPE_FIELDS)
            ignored = () if rule.confirm_charges else unread  # The consumer reads further fields.
    launch(changes, order, rule.topic, message.key, expand_launch_message(rule, message), ignored)


def on_launch_decided(changes: ManagerChanges, event: LaunchDecided) -> None:
    """Launch or drop a held message. Its consumer has checked the spelling of its fields."""
    held = held_launches.release(changes, event.sha256)
    if held is None or (rule := changes.bindings.find_launch_rule(held.topic)) is None:
        return
    if not event.accepted:
        changes.emit(note("launch.declined", topic=held.topic, sha256=event.sha256))
        return
    try:
        message = read_launch_message(rule, held.payload, held.topic)
        requests = expand_launch_message(rule, message)
        order = RequestReceived(event.at, held.topic, held.payload, requester=held.requester)
        launch(changes, order, rule.topic, message.key, requests, retries=event.retries)
    except RejectedError as error:
        record_rejected_launch(changes, error, held.topic, event.sha256, event.at)


def _on_launch(changes: ManagerChanges, order: RequestReceived) -> None:
    """Launch one task from a ``tasks/launch`` request and reply to the sender."""
    request: TaskRequest | None = None
    try:
        _refuse_retained(order)
        request, ignored = TaskRequest.decode_handwritten(order.payload)
        _refuse_derived_id(request.task_id)
        check_no_control_topics(request)
        launch(changes, order, LAUNCH.template, request.task_id, (request,), ignored)
    except RejectedError as error:
        record_rejection(changes, error, order.topic, order.at)
        task_id = request.task_id if request else None
        code, reason = error.refusal.code, str(error)
        _reply(
            changes, order, LaunchReply(task_id=task_id, accepted=False, code=code, reason=reason)
        )
        return
    _reply(
        changes,
        order,
        LaunchReply(task_id=request.task_id, accepted=True, ignored_fields=ignored or None),
    )


def _refuse_derived_id(task_id: str) -> None:
    if DERIVED_SEPARATOR in task_id:
        text = (
            f"'{task_id}': ids that contain '{DERIVED_SEPARATOR}' are reserved for launches by a "
            "binding"
        )
        raise RejectedError(LAUNCH_TASK, text)


def _reply(changes: ManagerChanges, order: RequestReceived, message: LaunchReply) -> None:
    topic = order.response_topic
    if topic is None:
        return
    if LAUNCH_REPLY.match(topic) is None:
        text = f"the response topic must match {LAUNCH_REPLY.template}"
        changes.emit(
            note("reply.refused", "warning", "response_topic", topic=topic[:200], why=text)
        )
        return
    changes.emit(
        Publish(
            topic,
            message.encode(),
            expiry_s=_REPLY_EXPIRY_S,
            correlation=order.correlation,
            durable=False,
        )
    )


def launch(
    changes: ManagerChanges,
    order: RequestReceived,
    topic: str,
    key: str,
    requests: Iterable[TaskRequest],
    ignored: tuple[str, ...] = (),
    *,
    retries: int | None = None,
) -> None:
    """Launch the tasks of a request, unless its idempotency key shows that it is a repeat.

    A long-running task (service) whose key was used before is updated or restarted instead.

    Args:
        changes: The changes of the current event.
        order: The launch message.
        topic: The rule's topic filter, or else the message's topic.
        key: The launch's idempotency key.
        requests: The tasks. Not consumed for a repeat, so that repeating a large launch is cheap.
        ignored: The unknown fields of the message.
        retries: The number of retries that its consumer may request per task; None means none.

    Raises:
        RejectedError: If the key was used with different content (launch_key_reused).
    """
    digest = sha256(order.payload).hexdigest()
    record = f"{topic} {key}"
    before = changes.get(LAUNCH_KIND, record)
    rule = changes.bindings.find_launch_rule(order.topic)
    cause = Launch(
        topic=order.topic,
        sha256=digest,
        key=key,
        requested_by=name_of(order.requester),
        ignored_fields=ignored or None,
        retries=retries,
        transient=(rule is not None and rule.transient) or None,
    )
    log_ignored_launch_fields(changes, key, ignored)
    is_same = before is not None and before.sha256 == digest and before.topic in (None, order.topic)
    used_topic = order.topic if rule is not None and variables_read_by(rule) - {PAYLOAD} else None
    service: Task | None = None if is_same else changes.get(TASK, key)
    if service is not None and service.request.is_service:
        request = next(iter(requests := tuple(requests)))
        if request.task_id == key and request.update is not None:
            check_may_manage(order.requester, service, "update")
            _check_allowed(changes, order, (request,))
            rolling_updates.start_update(changes, service, request, cause, order.at)
            updated = LaunchRecord(digest, order.at, 1, stays_up=True, topic=used_topic)
            changes.put(LAUNCH_KIND, record, updated)
            clear_rejected_launch(changes, digest, order.at)
            return
    if before is not None and not (before.stays_up and has_task_ended(changes, key)):
        _launched_before(changes, order, key, same=is_same)
        clear_rejected_launch(changes, digest, order.at)
        return
    _check_allowed(changes, order, requests := tuple(requests))
    if not requests[0].continues:
        _launch_new(changes, record, requests, cause, order.at)
    elif not follow_ups.launch(changes, record, requests, cause, order.at):
        return
    stays_up = requests[0].is_service and requests[0].task_id == key
    image = requests[0].image if requests[0].lingers else None
    launched = LaunchRecord(digest, order.at, len(requests), stays_up, used_topic, image)
    changes.put(LAUNCH_KIND, record, launched)


def _check_allowed(
    changes: ManagerChanges, order: RequestReceived, requests: tuple[TaskRequest, ...]
) -> None:
    check_may_run(order.requester, requests)
    for request in requests:
        check_followed_topics(request, (rule.topic for rule in changes.bindings.launches))


def _with_declaring_file(changes: ManagerChanges, cause: Launch) -> Launch:
    """Attribute a restart of a binding file's service to that file, which still governs it."""
    ended = changes.get(ENDED, cause.key)
    original = ended.launch if ended else None
    if original is None or original.topic != WORKLOADS_RELOAD.template:
        return cause
    is_declared = any(rule.name == cause.key for rule in changes.bindings.services)
    if not is_declared or cause.topic != RERUN.format(task_id=cause.key):
        return cause
    return cause.model_copy(update={"topic": original.topic, "sha256": original.sha256})


def _launch_new(
    changes: ManagerChanges,
    record: str,
    requests: tuple[TaskRequest, ...],
    cause: Launch,
    at: float,
) -> None:
    count, key = len(requests), cause.key
    if changes.count(TASK) + count > changes.max_tasks:
        text = (
            f"'{key}': {changes.count(TASK)} tasks are open, and the limit is {changes.max_tasks}"
        )
        raise RejectedError(QUEUE_FULL, text)
    for request in requests:
        _check_id_unused(changes, request)
    check_dependencies(changes, requests)
    secure_sums.check_device_count(requests)
    secure_sums.check_total_topic(changes, key, requests[0])
    if requests[0].proplets is None and requests[0].is_summed:  # a binding launched them together
        devices = [request.proplet or "" for request in requests]
        secure_sums.request_sum(
            changes, key, requests[0], devices, requests[0].deadline_s, transient=cause.transient
        )
        requests = tuple(secure_sums.with_sum_id(request, key) for request in requests)
    clear_rejected_launch(changes, cause.sha256, at)
    level: Level = "debug" if cause.transient else "info"
    changes.emit(note("launch.accepted", level, topic=cause.topic, key=key, tasks=count))
    if cause.transient:
        transient_launches.add_launch(changes, record, requests)
    admit_tasks(changes, record, requests, _with_declaring_file(changes, cause), at)


def _launched_before(
    changes: ManagerChanges, order: RequestReceived, key: str, *, same: bool
) -> None:
    if not same:
        task = changes.get(TASK, key)
        is_service = task is not None and task.request.is_service
        hint = "; to replace that service, set `update`" if is_service else ""
        rule = changes.bindings.find_launch_rule(order.topic)
        if rule is not None and not is_service and _may_lack_ids(rule):
            hint = f"; {NO_ID_HINT} ({rule.key.where})"
        raise RejectedError(
            LAUNCH_KEY_REUSED, f"'{key}' was already launched with different content{hint}"
        )
    changes.emit(note("launch.repeated", "info", "same_bytes", topic=order.topic, key=key))


def _may_lack_ids(rule: LaunchRule) -> bool:
    """Return whether a rule could use ``every_message``."""
    return not (rule.confirm_charges or rule.transient)


def has_task_ended(changes: ManagerChanges, task_id: str) -> bool:
    """Return whether a launched task has ended or was already pruned."""
    task = changes.task(task_id)
    return task is None or task.status.final


def _check_id_unused(changes: ManagerChanges, request: TaskRequest) -> None:
    """Reject a request whose task id is already used by a launch on another topic."""
    task = changes.task(request.task_id)
    if task is not None and not (request.is_service and is_id_reusable(task)):
        topic = task.launch.topic if task.launch else "another topic"
        raise RejectedError(LAUNCH_KEY_REUSED, f"task '{task.id}' was launched on {topic}")
