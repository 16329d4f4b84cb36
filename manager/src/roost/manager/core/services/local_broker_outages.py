"""Detection of devices that cannot verify a service's version without their broker (TASK-209)."""

from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.manager.core.states import KNOWN_PROPLET
from roost.manager.core.task.model import Task
from roost.protocol.task.input_faults import LOCAL_BROKER_UNREACHABLE
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.services.health import strip_restart_prefix

_RETRY_DELAY_S: Final = 30.0
"""The time after a retry within which a device reports that it again found no broker."""


def uses_local_broker(request: TaskRequest) -> bool:
    """Return whether a version of a service needs its device's local broker."""
    return request.stream is not None and request.stream.uses_local_broker


def reports_outage(state: TypedChanges, request: TaskRequest, device: str) -> bool:
    """Return whether a device reports an outage of the local broker that a version needs."""
    known = state.get(KNOWN_PROPLET, device) if uses_local_broker(request) else None
    faults = () if known is None else known.input_faults
    return any(fault.code == ProblemCode.LOCAL_BROKER_DOWN for fault in faults)


def has_exited_for_outage(task: Task, *, is_reported: bool) -> bool:
    """Return whether an outage of the local broker explains a service's last exit.

    During a reported outage, so does a failed health check, because the program gets no input.
    """
    reason = strip_restart_prefix(task.message or "")
    return reason.startswith(f"{FailureReason.INPUT_UNAVAILABLE}: {LOCAL_BROKER_UNREACHABLE}") or (
        is_reported and reason.startswith(f"{FailureReason.UNHEALTHY}:")
    )


def is_waiting_for_broker(task: Task, heard_at: float) -> bool:
    """Return whether a service has found no local broker, and has not started since.

    A report may omit `restarting`. The service has then started if the device, last heard at
    `heard_at`, has outlived the next retry without reporting another exit.
    """
    if not (task.service and task.ends and has_exited_for_outage(task, is_reported=False)):
        return False
    if task.service.restarting is not None:
        return task.service.restarting
    return heard_at < task.ends[1] + (task.service.pause_s or 0.0) + _RETRY_DELAY_S


def is_running(task: Task, heard_at: float) -> bool:
    """Return whether a service's program has started, and has not exited since."""
    return not (
        task.service is None or task.service.restarting or is_waiting_for_broker(task, heard_at)
    )
