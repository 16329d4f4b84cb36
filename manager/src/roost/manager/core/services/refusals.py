"""Detection of devices whose owners refuse to run a service (TASK-306)."""

from typing import Final

from roost.manager.core.task.model import Task
from roost.manager.core.task.service_faults import last_refusal
from roost.protocol.task.release import UPDATE as ROLLOUT

_REPORT_DELAY_S: Final = 5.0
"""The time after a retry within which a device reports that it refused the service again."""


def current_refusal(task: Task, at: float) -> str | None:
    """Return the refusal that prevents a member of a service from running now, or None.

    The message outlasts a successful retry. If the device does not state whether it is restarting,
    the refusal counts only until the next one is due.
    """
    if task.group in (None, ROLLOUT) or task.service is None or task.ends is None:
        return None
    is_current = task.service.restarting
    if is_current is None:
        is_current = at < task.ends[1] + (task.service.pause_s or 0.0) + _REPORT_DELAY_S
    return last_refusal(task) if is_current else None
