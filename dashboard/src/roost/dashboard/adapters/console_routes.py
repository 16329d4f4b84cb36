"""Routes that operate a fleet: restarts, program logs, labels, drains and rollouts of Roost."""

import threading
from collections import deque
from http import HTTPStatus
from typing import Annotated, Final

from fastapi import APIRouter, HTTPException, Query, Request, Response
from pydantic import BaseModel, ConfigDict, Field
from roost.client.labels import label_proplet
from roost.client.state.read_model import EntityKind
from roost.client.state.task_logs import read_task_logs
from roost.dashboard.adapters.action_routes import LaunchedTask
from roost.dashboard.adapters.entity_responses import entity_response, not_found_error
from roost.dashboard.adapters.error_mapping import (
    RESPONSE_TIMEOUT_S,
    limit_concurrency_and_map_errors,
)
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.dashboard.core.response_models import PropletItem, TaskItem
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.runtimes import LOGS
from roost.site.fleet.draining import request_drain
from roost.wire.ids import Id

_MAX_LINES: Final = 500
_DEVICE_TIMEOUT_S: Final = 10.0
_LOG_LOCKS: Final = tuple(threading.Lock() for _ in range(16))
"""Locks chosen by device, because a shared connection delivers a topic to one subscriber."""
_LOG_SLOTS: Final = threading.BoundedSemaphore(8)
_ROLLOUT_SLOT: Final = threading.BoundedSemaphore(1)

router = APIRouter(tags=["Actions"])


class DrainOptions(BaseModel):
    """The requested drain state."""

    drain: bool = Field(default=True, description="false lets the device accept tasks again")


class LabelChanges(BaseModel):
    """The operator labels to set and to remove. A device's other labels stay."""

    model_config = ConfigDict(extra="forbid")

    labels: dict[str, str] = Field(default={}, description="labels to add or replace")
    remove: list[str] = Field(default=[], description="names of the labels to remove")


class RolloutOptions(BaseModel):
    """The devices to update."""

    model_config = ConfigDict(extra="forbid")  # A misspelled field must not update every device.

    proplets: list[Id] | None = Field(
        default=None, min_length=1, description="null selects every device that can be updated"
    )


class PrintedLine(BaseModel):
    """A line that a program printed, or a notice of a gap in the log."""

    at: float = Field(description="Unix seconds")
    source: str = Field(description="stdout or stderr")
    text: str


class TaskLog(BaseModel):
    """The latest lines of a task's log, oldest first."""

    lines: list[PrintedLine]
    truncated: bool = Field(description="whether earlier lines of the period were omitted")


@router.post("/tasks/{task_id}/restart", response_model=TaskItem, summary="Restart a service")
def _restart(watch: LiveModelDep, task_id: Id) -> Response:
    """Restarts it on all its devices. An analyst may restart only their own running services."""
    from roost.client.services import restart_service  # noqa: PLC0415 - loads NumPy

    with limit_concurrency_and_map_errors():
        restart_service(watch.sharing.wire, task_id, RESPONSE_TIMEOUT_S)
    return entity_response(watch, EntityKind.TASK, task_id)


@router.get("/tasks/{task_id}/logs", summary="Get the latest lines that a task printed")
def _logs(
    watch: LiveModelDep,
    task_id: str,
    since_s: Annotated[float, Query(ge=0, le=604_800, description="maximum age of a line")] = 600,
) -> TaskLog:
    """Returns up to 500 lines from the task's device. Viewers may not read them."""
    device = _device_with_log(watch, task_id)
    with (
        limit_concurrency_and_map_errors(_LOG_SLOTS, "logs are being read"),
        _LOG_LOCKS[hash(device) % len(_LOG_LOCKS)],
        watch.sharing.wire() as connection,
    ):
        entries = read_task_logs(
            connection, [device], _DEVICE_TIMEOUT_S, since_s=since_s, task_id=task_id
        )
        latest = deque(entries, _MAX_LINES + 1)
    lines = [PrintedLine(at=line.at, source=line.source, text=line.text) for line in latest]
    return TaskLog(lines=lines[-_MAX_LINES:], truncated=len(lines) > _MAX_LINES)


def _device_with_log(watch: LiveReadModel, task_id: str) -> str:
    """Return the device that can send a task's log, or raise an HTTP error."""
    with watch.lock_for_reading() as site:
        task = site.summaries(EntityKind.TASK).get(task_id)
        presence = site.presence(task.proplet) if task and task.proplet else None
    if task is None:
        raise not_found_error(EntityKind.TASK, task_id)
    if task.proplet is None:
        reason = f"task {task_id} has no single device; for a group, request {task_id}:DEVICE"
    elif presence is None or presence.status is not PresenceStatus.ONLINE:
        reason = f"{task.proplet} is not online, and the log is stored only there"
    elif LOGS not in presence.runtimes:
        reason = f"{task.proplet} does not store logs"
    else:
        return task.proplet
    raise HTTPException(HTTPStatus.CONFLICT, reason)


@router.post("/proplets/{name}/drain", response_model=PropletItem, summary="Drain a device")
def _drain(watch: LiveModelDep, name: Id, body: DrainOptions | None = None) -> Response:
    """Requires an administrator. Responds once the device confirms; its tasks may still run."""
    with watch.lock_for_reading() as site:
        if name not in site.summaries(EntityKind.PROPLET):
            raise not_found_error(EntityKind.PROPLET, name)
    with limit_concurrency_and_map_errors(), watch.sharing.wire() as connection:
        request_drain(connection, name, _DEVICE_TIMEOUT_S, drain=body is None or body.drain)
    return entity_response(watch, EntityKind.PROPLET, name)


@router.post("/proplets/{name}/labels", response_model=PropletItem, summary="Label a device")
def _label(watch: LiveModelDep, name: Id, body: LabelChanges) -> Response:
    """Requires an administrator. The device may be offline. Labels affect only selection."""
    with limit_concurrency_and_map_errors(), watch.sharing.wire() as connection:
        label_proplet(connection, name, body.labels, body.remove, RESPONSE_TIMEOUT_S)
    return entity_response(watch, EntityKind.PROPLET, name)


@router.post("/rollouts", response_model=LaunchedTask, summary="Update Roost on devices")
def _roll_out(request: Request, watch: LiveModelDep, body: RolloutOptions) -> Response:
    """Roll out the server's release, as `roost device update` does. Requires an administrator.

    Responds once the rollout has begun, with the task whose `update` shows its progress.
    """
    from roost.dashboard.adapters.rollouts import start_rollout  # noqa: PLC0415 - large libraries

    with limit_concurrency_and_map_errors(_ROLLOUT_SLOT, "rollouts are being prepared"):
        task_id, notes = start_rollout(
            watch.sharing.wire, request.app.state.site, tuple(body.proplets or ())
        )
    return entity_response(watch, EntityKind.TASK, task_id, notes=notes)
