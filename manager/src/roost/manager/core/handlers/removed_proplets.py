"""The removal of a proplet by an operator, after which no task waits for it (TASK-098)."""

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch import dispatcher
from roost.manager.core.events import PresenceCleared
from roost.manager.core.fleet import eviction
from roost.manager.core.services.membership import REVOKED
from roost.manager.core.states import DECLARATION
from roost.manager.core.task.model import CancelRequested, PropletRemoved, Task
from roost.protocol.task.reason_codes import MessageCode


def on_presence_cleared(changes: ManagerChanges, event: PresenceCleared) -> None:
    """End or reassign the tasks of a proplet whose presence was cleared, unless it is online."""
    known = changes.proplet(event.proplet)
    if known is not None and known.online(event.at):
        return
    for task in changes.tasks_at(event.proplet):
        _release_task(changes, task, event.at)
    eviction.evict_removed(changes, event.proplet, event.at)


def _release_task(changes: ManagerChanges, task: Task, at: float) -> None:
    if not task.pinned:
        dispatcher.lose_attempt(changes, task, at, f"proplet '{task.proplet}' was removed")
    elif not task.request.is_service:
        changes.advance_task(task, PropletRemoved(at))
    elif changes.get(DECLARATION, task.group or "") is None:  # `membership` stops the others.
        # A failure would raise an alert, and could roll back an update on all other devices.
        changes.advance_task(task, CancelRequested(at, REVOKED, MessageCode.DESELECTED))
