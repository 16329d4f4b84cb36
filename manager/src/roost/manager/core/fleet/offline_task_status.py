"""Status messages for the tasks of an offline proplet, whose last report may be weeks old."""

from dataclasses import replace

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.placement.proplet import Proplet
from roost.manager.core.stored_messages import is_marked_offline
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.state import TaskStatus


def offline_message(proplet_id: str) -> str:
    """Return the status message for a task whose proplet is offline."""
    return f"proplet '{proplet_id}' is not online"


def update_offline_messages(
    changes: ManagerChanges, proplet: Proplet, before: Proplet, at: float
) -> None:
    """Set the offline message on a proplet's dispatched tasks, or clear it when it returns."""
    is_offline = _is_offline(proplet)
    if before.presence is not None and is_offline == _is_offline(before):
        return
    message, code = (
        (offline_message(proplet.id), MessageCode.PROPLET_OFFLINE) if is_offline else (None, None)
    )
    for task in changes.tasks_at(proplet.id):
        if task.status is not TaskStatus.QUEUED and is_offline != is_marked_offline(
            task, proplet.id
        ):
            updated = replace(task, message=message, message_code=code)
            changes.store_task(updated)
            changes.publish_task_state(updated, at)


def _is_offline(proplet: Proplet) -> bool:
    presence = proplet.presence
    return presence is not None and presence.status is PresenceStatus.OFFLINE
