"""Reason codes for the state that a release without codes stored.

The sentences are those of released managers. Never reword them.
"""

# Stored: 0.2.0

from typing import Final

from roost.manager.core.states import KnownProplet
from roost.manager.core.task.model import Task
from roost.protocol.task.reason_codes import MessageCode, OfflineCode

_OFFLINE_CODES: Final[dict[str | None, OfflineCode]] = {
    "it was stopped, or its device was shut down": OfflineCode.STOPPED,
    "it is restarting to change its release of Roost": OfflineCode.UPDATING,
    "it went without a goodbye: no network, no power, or a crash": OfflineCode.LOST,
}


def offline_code(known: KnownProplet) -> str | None:
    """Return the code for why a proplet is offline; None if it is not, or the cause is unknown."""
    return known.why_code or _OFFLINE_CODES.get(known.why)


def is_marked_offline(task: Task, proplet_id: str) -> bool:
    """Return whether a task's message reports that its proplet is offline."""
    if task.message_code is not None:
        return task.message_code == MessageCode.PROPLET_OFFLINE
    return task.message == f"proplet '{proplet_id}' is not online"
