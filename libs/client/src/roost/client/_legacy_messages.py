"""Detecting a full disk or an exceeded privacy budget by reason code, or else by message text.

The phrases are those of released services and devices. Never reword them.
"""

from typing import Final

from roost.protocol.task.presence import Telemetry
from roost.protocol.task.reason_codes import MessageCode, TroubleCode
from roost.protocol.task.state import TaskState

# Compatibility: 0.1.0
NO_PARTICIPANTS: Final = "participants is empty"
"""The message of a coordinator that predates availability rules and has ignored one."""
# Compatibility: 0.2.0, for the phrases of a full disk and an exceeded budget.
_DISK_FULL: Final = (
    "disk is full", "No space left", "quota exceeded", "; 0 MB are free", "no inodes",
)  # fmt: skip
_OVER_BUDGET: Final = " is spent, and this task would make it "


def is_disk_full(telemetry: Telemetry) -> bool:
    """Return whether the fault that a device reports is a full disk."""
    if telemetry.trouble_code is not None:
        return telemetry.trouble_code == TroubleCode.DISK_FULL
    return any(phrase in (telemetry.trouble or "") for phrase in _DISK_FULL)


def is_over_budget(task: TaskState) -> bool:
    """Return whether a device refused a task because it would exceed a privacy budget."""
    if task.message_code is not None:
        return task.message_code == MessageCode.BUDGET_EXCEEDED
    return _OVER_BUDGET in (task.message or "")
