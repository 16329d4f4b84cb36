"""Reason codes for stored state and reports from releases that had no codes.

The sentences are those of released managers and proplets. Never reword them.
"""

# Compatibility: 0.2.0

from typing import Final

from roost.manager.core.states import KnownProplet
from roost.manager.core.task.model import Task
from roost.protocol.task.reason_codes import MessageCode, OfflineCode
from roost.protocol.task.report import FailureReason, Report

_OFFLINE_CODES: Final[dict[str | None, OfflineCode]] = {
    "it was stopped, or its device was shut down": OfflineCode.STOPPED,
    "it is restarting to change its release of Roost": OfflineCode.UPDATING,
    "it went without a goodbye: no network, no power, or a crash": OfflineCode.LOST,
}


def offline_code(known: KnownProplet) -> str | None:
    """Return the code for why a proplet is offline; None if it is not, or the cause is unknown."""
    return known.why_code or _OFFLINE_CODES.get(known.why)


def is_component_refusal(report: Report) -> bool:
    """Return whether a device refused an image because it cannot run components."""
    if report.reason is not FailureReason.IMAGE_REFUSED:
        return False
    if report.message_code is not None:
        return report.message_code == MessageCode.COMPONENT_UNSUPPORTED
    return (report.message or "").startswith("the image was refused: it is a component;")


def is_marked_offline(task: Task, proplet_id: str) -> bool:
    """Return whether a task's message reports that its proplet is offline."""
    if task.message_code is not None:
        return task.message_code == MessageCode.PROPLET_OFFLINE
    return task.message == f"proplet '{proplet_id}' is not online"
