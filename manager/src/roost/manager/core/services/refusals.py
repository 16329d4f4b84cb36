"""Detection of devices whose owners refuse to run a service (TASK-306)."""

from typing import Final

from roost.manager.core.task.model import Task
from roost.protocol.task.health import LOCAL_BROKER_CHANGED, strip_restart_prefix
from roost.protocol.task.release import UPDATE as ROLLOUT
from roost.protocol.task.report import FailureReason

_REFUSALS: Final = (FailureReason.DATA_REFUSED, FailureReason.IMAGE_REFUSED)
_REPORT_DELAY_S: Final = 5.0
"""The time after a retry within which a device reports that it refused the service again."""


def last_refusal(task: Task) -> str | None:
    """Return the reason for a service's last exit if it was the owner's refusal, or else None."""
    reason = strip_restart_prefix(task.message or "")
    is_refusal = reason.partition(":")[0] in _REFUSALS and LOCAL_BROKER_CHANGED not in reason
    return reason if is_refusal else None


def current_refusal(task: Task, at: float) -> str | None:
    """Return the refusal that prevents a member of a service from running now, or None.

    The message outlasts a successful retry, so it counts only until the next refusal is due.
    """
    if task.group in (None, ROLLOUT) or task.service is None or task.ends is None:
        return None
    due_at = task.ends[1] + (task.service.pause_s or 0.0) + _REPORT_DELAY_S
    return last_refusal(task) if at < due_at else None
