"""The model version that each device serves, according to the states of its services."""

from typing import Final

from pydantic import BaseModel, ConfigDict, Field
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.promotion import Promotion
from roost.protocol.round.topics import PRODUCTION_MODEL
from roost.protocol.task.request import TaskInput
from roost.protocol.task.services.rolling_update import UpdateState
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.message import DEFER_BUILD

_COUNTS: Final = ("printed", "error_lines", "warning_lines")


class ServingDevice(BaseModel):
    """A device whose service follows a model's production alias.

    The counts cover the service's current run. They are None until the device reports them, which
    its owner must allow.
    """

    model_config = ConfigDict(frozen=True, defer_build=DEFER_BUILD)

    device: str
    task_id: str
    version: int | None = Field(description="null if there is none yet, or it is no longer known")
    next_version: int | None = Field(description="version to which the device is switching")
    is_online: bool
    is_serving: bool = Field(default=False, description="whether it is online and runs `version`")
    fault: str | None = Field(
        default=None, description="why the service does not work, such as `refused` or `crashing`"
    )
    rollback: str | None = Field(description="why the service's last update was rolled back")
    message: str | None = Field(description="why the service is waiting or has restarted")
    why: str | None = Field(description="why the version was promoted")
    answers: int | None = None
    errors: int | None = None
    outside_schema: int | None = Field(None, description="answers with warnings about their input")


def follows_model(task: TaskState, name: str) -> bool:
    """Return whether a task is a service that follows a model's production alias."""
    return any(item.topic == _alias(name) for item in task.followed_inputs or ())


def describe_serving_device(
    task: TaskState, service: TaskState, name: str, index: ModelIndex, *, is_online: bool
) -> ServingDevice:
    """Describe one device's task of a service that follows the model `name`."""

    def find(inputs: tuple[TaskInput, ...] | None) -> Promotion | None:
        digests = {item.topic: item.followed_sha256 for item in inputs or ()}
        line = index.models.get(name)
        return line.find_promotion(digests.get(_alias(name)) or "") if line else None

    promotion, pending, update = find(task.followed_inputs), None, service.update
    if task.state is not TaskStatus.RUNNING:
        promotion, pending = find(task.replaced_inputs), promotion
    printed, errors, warnings = counts = [(task.progress or {}).get(key, 0) for key in _COUNTS]
    has_counts = "printed" in (task.progress or {}) and all(type(n) is int for n in counts)
    # A task's message keeps its last exit, even after the manager has seen it recover.
    fault = task.condition if task.state is TaskStatus.FAILED else task.fault
    has_recovered = task.ends and not fault and service.deployment and not service.deployment.failed
    return ServingDevice(
        device=task.proplet or "",
        task_id=task.task_id,
        version=promotion.version if promotion else None,
        next_version=pending.version if pending else None,
        is_online=is_online,
        is_serving=is_online and promotion is not None and fault is None,
        fault=fault,
        rollback=update.message if update and update.state is UpdateState.ROLLED_BACK else None,
        message=None if has_recovered and task.state is TaskStatus.RUNNING else task.message,
        why=promotion.describe() if promotion else None,
        answers=printed - errors if has_counts else None,
        errors=errors if has_counts else None,
        outside_schema=warnings if has_counts else None,
    )


def _alias(name: str) -> str:
    return PRODUCTION_MODEL.template.format(name=name)
