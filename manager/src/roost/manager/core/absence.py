"""What the tasks of a proplet say while it is away: their last news may be weeks old."""

from dataclasses import replace

from roost.manager.core.changes import Changes
from roost.manager.core.legacy_messages import is_marked_offline
from roost.manager.core.proplet import Proplet
from roost.manager.core.task_effects import state_of
from roost.protocol.task.codes import MessageCode
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.state import TaskStatus


def why_away(proplet_id: str) -> str:
    """Say why nothing is heard of a task, or why it waits."""
    return f"proplet '{proplet_id}' is not online"


def tell(changes: Changes, proplet: Proplet, before: Proplet, at: float) -> None:
    """Let tasks that were given to a proplet say that it has gone, until it is back."""
    gone = _is_gone(proplet)
    if before.presence is not None and gone == _is_gone(before):
        return
    why, code = (why_away(proplet.id), MessageCode.PROPLET_OFFLINE) if gone else (None, None)
    for task in changes.tasks_at(proplet.id):
        if task.status is not TaskStatus.QUEUED and gone != is_marked_offline(task, proplet.id):
            told = replace(task, message=why, message_code=code)
            changes.keep(told)
            changes.emit(state_of(told, at))


def _is_gone(proplet: Proplet) -> bool:
    card = proplet.presence
    return card is not None and card.status is PresenceStatus.OFFLINE
