"""Detecting a full disk or an exceeded privacy budget by its reason code."""

from roost.protocol.task.presence import Telemetry
from roost.protocol.task.reason_codes import MessageCode, TroubleCode
from roost.protocol.task.state import TaskState


def is_disk_full(telemetry: Telemetry) -> bool:
    """Return whether the fault that a device reports is a full disk."""
    return telemetry.trouble_code == TroubleCode.DISK_FULL


def is_over_budget(task: TaskState) -> bool:
    """Return whether a device refused a task because it would exceed a privacy budget."""
    return task.message_code == MessageCode.BUDGET_EXCEEDED
