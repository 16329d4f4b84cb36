"""The removal of a proplet by an operator, after which no task waits for it (TASK-098)."""

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch import dispatcher
from roost.manager.core.events import PresenceCleared
from roost.manager.core.fleet import eviction
from roost.manager.core.task.model import PropletRemoved, Task


def on_presence_cleared(changes: ManagerChanges, event: PresenceCleared) -> None:
    """End or reassign the tasks of a proplet whose presence was cleared, unless it is online."""
    known = changes.proplet(event.proplet)
    if known is not None and known.online(event.at):
        return
    for task in changes.tasks_at(event.proplet) if event.is_removal else ():
        _release_task(changes, task, event.at)
    eviction.evict_removed(changes, event.proplet, event.at)


def _release_task(changes: ManagerChanges, task: Task, at: float) -> None:
    if not task.pinned:
        dispatcher.lose_attempt(changes, task, at, f"proplet '{task.proplet}' was removed")
    elif not task.request.is_service:  # A service waits for a replacement of that name.
        changes.advance_task(task, PropletRemoved(at))
