"""Rolling updates of services whose followed inputs change (TASK-310 ff.).

A topic holds only its latest message, so the manager stores a copy of each content in use. A
device that joins late, or rolls back, then gets the same bytes as the others.
"""

from dataclasses import replace
from typing import Final

from roost.chassis.effects import SetTimer, note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.dispatcher import dispatch_or_report_waiting
from roost.manager.core.dispatch.input_pinning import (
    followed_topic,
    input_wait_reason,
    pin_latest,
    unpinned,
)
from roost.manager.core.effects import CopyInput, WatchInput, WithdrawInputs
from roost.manager.core.events import InputChanged, InputCopied
from roost.manager.core.handlers import input_history
from roost.manager.core.handlers.rolling_updates import advance_update, start_update
from roost.manager.core.services.fallbacks import with_fallbacks
from roost.manager.core.states import (
    FOLLOWED,
    FOLLOWER,
    INPUT_HISTORY,
    TASK,
    UPDATE,
    FollowedTopic,
    Follower,
    InputHistory,
)
from roost.manager.core.task.model import Task
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import TaskStatus

RETRY_TIMER: Final = "input "
RETRY_S: Final = 30.0


def watch_all(changes: ManagerChanges) -> None:
    """Reread the followed topics and republish their copies, which the broker may have lost."""
    for topic, followed in changes.all(FOLLOWED).items():
        changes.emit(WatchInput(topic, followed.stored))
    for topic in changes.all(FOLLOWED):
        input_history.restore_if_missing(changes, topic)


def on_input_changed(changes: ManagerChanges, event: InputChanged) -> None:
    """Request a copy of a followed topic's latest message, unless it is stale."""
    if changes.get(FOLLOWED, event.topic) and input_history.admit_message(changes, event):
        changes.emit(CopyInput(event.topic, event.fingerprint))


def retry_copy(changes: ManagerChanges, topic: str) -> None:
    """Request another attempt to copy a followed topic's latest message."""
    history: InputHistory = changes.get(INPUT_HISTORY, topic) or InputHistory()
    changes.emit(CopyInput(topic, history.current or ""))


def on_input_copied(changes: ManagerChanges, event: InputCopied) -> None:
    """Record a followed topic's new content, and update the services that follow it."""
    followed = followed_topic(changes, event.topic)
    if event.problem is None:
        stored = dict.fromkeys(filter(None, (*followed.stored, event.sha256)))
        changes.put(FOLLOWED, event.topic, FollowedTopic(event.sha256, tuple(stored)))
        changes.emit(note("input.copied", topic=event.topic, sha256=event.sha256))
        input_history.record_copy(changes, event)
    else:
        changes.put(FOLLOWED, event.topic, replace(followed, problem=event.problem))
        changes.emit(
            note("input.copy_failed", "warning", topic=event.topic, why=event.problem),
            SetTimer(RETRY_TIMER + event.topic, event.at + RETRY_S, durable=False),
        )
    for service_id in list(changes.all(FOLLOWER)):
        _reconcile(changes, service_id, event.at)
    withdraw_unused(changes)


def reconcile_changed_services(changes: ManagerChanges, at: float) -> None:
    """Check the followed inputs of each service that the current event started or changed."""
    for id_, state in (*changes.written(TASK), *changes.written(UPDATE)):
        if changes.get(FOLLOWER, id_) or (state and state.request.followed_inputs):
            _reconcile(changes, id_, at)


def _reconcile(changes: ManagerChanges, service_id: str, at: float) -> None:
    service = changes.get(TASK, service_id)
    if service is None:
        changes.put(FOLLOWER, service_id, None)
        return
    if service.group is not None:
        return
    changes.put(FOLLOWER, service_id, changes.get(FOLLOWER, service_id) or Follower())
    update = changes.get(UPDATE, service_id)
    _watch(changes, (update or service).request)
    if update is not None and input_wait_reason(changes, update.request):
        pinned = replace(update, request=pin_latest(changes, update.request))
        changes.put(UPDATE, service_id, pinned)
        advance_update(changes, service_id, at)
    _start_if_queued(changes, changes.get(TASK, service_id), at)
    _roll_out_latest(changes, changes.get(TASK, service_id), at)


def _watch(changes: ManagerChanges, request: TaskRequest) -> None:
    for topic in (str(item.topic) for item in request.followed_inputs):
        if changes.get(FOLLOWED, topic) is None:
            changes.put(FOLLOWED, topic, FollowedTopic())
            changes.emit(WatchInput(topic))


def _start_if_queued(changes: ManagerChanges, service: Task | None, at: float) -> None:
    if service is not None and service.status is TaskStatus.QUEUED:
        if input_wait_reason(changes, service.request):
            service = replace(service, request=pin_latest(changes, service.request))
        dispatch_or_report_waiting(changes, service, at)


def _roll_out_latest(changes: ManagerChanges, service: Task | None, at: float) -> None:
    """Start an update to the latest content, unless a user's update is still in progress."""
    if service is None or service.launch is None:
        return
    update = changes.get(UPDATE, service.id)
    if update and not update.awaits and unpinned(update.request) != unpinned(update.before):
        changes.put(FOLLOWER, service.id, Follower())  # A rollback may not be the content's fault.
        return
    current = (update or service).request
    latest = pin_latest(changes, current)
    digests = tuple(item.followed_sha256 for item in latest.followed_inputs)
    if digests != (follower := changes.require(FOLLOWER, service.id)).tried:
        changes.put(FOLLOWER, service.id, replace(follower, tried=digests))
        if latest != current:
            start_update(changes, service, latest, service.launch, at)


def withdraw_unused(changes: ManagerChanges) -> None:
    """Stop following the topics, and delete the copies, that no service or rollback needs."""
    requests = list(with_fallbacks(changes.open_tasks()))
    for update in changes.all(UPDATE).values():
        requests += (update.request, update.before)
    in_use: dict[str | None, set[str | None]] = {}
    for item in (item for request in requests for item in request.followed_inputs):
        in_use.setdefault(item.topic, set()).add(item.followed_sha256)
    topics: dict[str, FollowedTopic] = dict(changes.all(FOLLOWED))
    unused = {sha256 for followed in topics.values() for sha256 in followed.stored}
    dropped = sorted(topics.keys() - in_use.keys())
    for topic in dropped:
        changes.put(FOLLOWED, topic, None)
        changes.put(INPUT_HISTORY, topic, None)
        del topics[topic]
    for topic, followed in topics.items():
        needed = {followed.latest, *in_use[topic]}
        stored = tuple(sha256 for sha256 in followed.stored if sha256 in needed)
        changes.put(FOLLOWED, topic, replace(followed, stored=stored))
        unused.difference_update(stored)
    if dropped or unused:
        changes.emit(WithdrawInputs(tuple(dropped), tuple(sorted(unused))))
