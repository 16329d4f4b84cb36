"""Retransmission of start requests until the proplet accepts the attempt.

None of this state is persisted. Timing starts when the broker acknowledges a request. A new process
resends every unaccepted request, since it cannot know which ones its predecessor had yet to send.
The same happens after each reconnect, since the broker may have lost them. Proplets tolerate
duplicate requests.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from roost.chassis.core import Published
from roost.chassis.effects import SetTimer
from roost.chassis.packet_sizes import describe_unanswered
from roost.manager.core.changes import START_TIMER, ManagerChanges
from roost.manager.core.states import (
    DEFERRED_START,
    PACE,
    PENDING_START,
    SINGLETON_ID,
    START_WINDOW,
    TASK,
    AcceptanceProgress,
    PendingStart,
)
from roost.manager.core.task.effects import start_request
from roost.manager.core.task.model import PropletAssigned, StartResendDue, Task
from roost.protocol.task.state import TaskStatus
from roost.wire.backoff import backoff

START_BACKOFF_S: Final = (2.0, 30.0)
QUIET_S: Final = 2.0
WAIT_PER_PENDING_S: Final = 0.02
"""Extra wait per pending request, since thousands of acceptances take over 2 s to process."""
MAX_WAIT_S: Final = 60.0
_SOON_S: Final = 0.5
_DELAYED_SHARE: Final = 0.1
"""The share of the window for requests that may be answered late, and so stay in it longer."""


def send_start(
    changes: ManagerChanges, task: Task, event: PropletAssigned | StartResendDue
) -> Task:
    """Send or resend a task's start request once the window has room, and return the task."""
    window = _window(changes) | {task.id}
    has_room = not changes.start_window or len(window) <= changes.start_window
    is_nearly_empty = (
        not changes.start_window or len(window) <= changes.start_window * _DELAYED_SHARE
    )
    if is_nearly_empty and isinstance(event, PropletAssigned):
        event = replace(event, may_delay_reports=True)
    after = changes.advance_task(task, event, may_start=has_room)
    if not has_room:
        changes.put(DEFERRED_START, task.id, event.at)
    elif changes.start_window:
        changes.put(DEFERRED_START, task.id, None)
        changes.put(START_WINDOW, SINGLETON_ID, window)
    before = changes.get(PENDING_START, task.id)
    same_attempt = before is not None and before.attempt == after.attempt
    sends = before.sends if before is not None and same_attempt else 0
    changes.put(PENDING_START, task.id, PendingStart(after.attempt, sends + has_room))
    return after


def send_deferred_starts(changes: ManagerChanges, deferred: Iterable[str], at: float) -> None:
    """Remove answered requests from the window, and fill it with the oldest deferred ones."""
    if answered := [id_ for id_ in changes.removed(PENDING_START) if id_ in _window(changes)]:
        _release(changes, answered)
    for task_id in deferred:
        if len(_window(changes)) >= changes.start_window:
            return
        is_wanted = changes.get(DEFERRED_START, task_id) and changes.get(PENDING_START, task_id)
        changes.put(DEFERRED_START, task_id, None)
        if is_wanted and at < (task := changes.require(TASK, task_id)).deadline_at:
            send_start(changes, task, StartResendDue(at))


def _window(changes: ManagerChanges) -> frozenset[str]:
    return changes.get(START_WINDOW, SINGLETON_ID) or frozenset()


def _release(changes: ManagerChanges, task_ids: Iterable[str]) -> None:
    changes.put(START_WINDOW, SINGLETON_ID, _window(changes).difference(task_ids) or None)


def resend_pending_starts(changes: ManagerChanges, at: float) -> None:
    """Resend every unaccepted start request that is not still in the outgoing queue."""
    for task in changes.open_tasks():
        awaited = task.status is TaskStatus.DISPATCHED and not task.accepted
        if awaited and at < task.deadline_at and not _is_queued(changes, task.id):
            send_start(changes, task, StartResendDue(at))


def _is_queued(changes: ManagerChanges, task_id: str) -> bool:
    """Return whether a start request is in the outgoing MQTT queue, which survives reconnects."""
    order = changes.get(PENDING_START, task_id)
    return order is not None and order.sent_at is None


def on_start_request_sent(changes: ManagerChanges, event: Published) -> None:
    """Start the resend timer once the broker has acknowledged a request."""
    attempt, _, task_id = event.key.partition(" ")
    order = changes.get(PENDING_START, task_id)
    if order is None or str(order.attempt) != attempt:
        return  # already accepted or ended
    changes.put(PENDING_START, task_id, replace(order, sent_at=event.at))
    if order.sends > 1:
        _release(changes, [task_id])
    _wait(changes, task_id, event.at + resend_delay_s(order.sends - 1))


def on_resend_timer(changes: ManagerChanges, task_id: str, at: float) -> None:
    """Resend an unaccepted start request, unless its acceptance may still be in transit."""
    order = changes.get(PENDING_START, task_id)
    if order is None or order.sent_at is None:
        return  # no longer pending, or already resent
    _release(changes, [task_id])  # A silent proplet must not hold up the others.
    waited = at - order.sent_at
    timeout_s = resend_delay_s(order.sends - 1) + changes.count(PENDING_START) * WAIT_PER_PENDING_S
    remaining_s = min(timeout_s, MAX_WAIT_S) - waited
    if _is_behind(changes, order.sent_at, at):
        remaining_s = max(remaining_s, min(waited, START_BACKOFF_S[-1]))
    if remaining_s > _SOON_S:
        _wait(changes, task_id, at + remaining_s)
    else:
        task = changes.require(TASK, task_id)
        message = describe_unanswered(changes.topic_prefix, start_request(task, at))
        send_start(changes, task, StartResendDue(at, message))


def _is_behind(changes: ManagerChanges, sent_at: float, at: float) -> bool:
    """Return whether proplets' replies to earlier start requests are still arriving."""
    pace = changes.get(PACE, SINGLETON_ID)
    return pace is not None and at - pace.heard_at < QUIET_S and pace.sent_at <= sent_at


def record_acceptance(
    changes: ManagerChanges, order: PendingStart | None, task: Task, at: float
) -> None:
    """Record that a proplet accepted a start request, and when that request was sent."""
    if task.accepted and order is not None and order.sent_at is not None:
        changes.put(PACE, SINGLETON_ID, AcceptanceProgress(order.sent_at, at))


def resend_delay_s(sends: int) -> float:
    """Return the delay in seconds before resending a request already resent ``sends`` times."""
    return backoff(sends + 1, *START_BACKOFF_S)


def _wait(changes: ManagerChanges, task_id: str, until: float) -> None:
    changes.emit(SetTimer(START_TIMER + task_id, until, durable=False))
