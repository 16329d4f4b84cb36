"""The model version that each device serves, according to the states of its services."""

from typing import Final

from pydantic import BaseModel, ConfigDict, Field
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.topics import PRODUCTION_MODEL
from roost.protocol.task.state import TaskState, TaskStatus

_COUNTS: Final = ("printed", "error_lines", "warning_lines")


class ServingDevice(BaseModel):
    """A device whose service follows a model's production alias.

    The counts cover the service's current run. They are None until the device reports them, which
    its owner must allow.
    """

    model_config = ConfigDict(frozen=True)

    device: str
    task_id: str
    version: int | None = Field(description="null if there is none yet, or it is no longer known")
    is_started: bool = Field(description="false until the device has switched to this version")
    message: str | None = Field(description="why the service is waiting or has restarted")
    why: str | None = Field(description="why the version was promoted")
    answers: int | None = None
    errors: int | None = None
    outside_schema: int | None = Field(None, description="answers with warnings about their input")


def follows_model(task: TaskState, name: str) -> bool:
    """Return whether a task is a service that follows a model's production alias."""
    return any(item.topic == _alias(name) for item in task.followed_inputs or ())


def describe_serving_device(task: TaskState, name: str, index: ModelIndex) -> ServingDevice:
    """Describe one device's task of a service that follows the model `name`."""
    digests = {item.topic: item.followed_sha256 for item in task.followed_inputs or ()}
    line = index.models.get(name)
    promotion = line.find_promotion(digests.get(_alias(name)) or "") if line else None
    printed, errors, warnings = counts = [(task.progress or {}).get(key, 0) for key in _COUNTS]
    has_counts = "printed" in (task.progress or {}) and all(type(n) is int for n in counts)
    return ServingDevice(
        device=task.proplet or "",
        task_id=task.task_id,
        version=promotion.version if promotion else None,
        is_started=task.state is TaskStatus.RUNNING,
        message=task.message,
        why=promotion.describe() if promotion else None,
        answers=printed - errors if has_counts else None,
        errors=errors if has_counts else None,
        outside_schema=warnings if has_counts else None,
    )


def _alias(name: str) -> str:
    return PRODUCTION_MODEL.template.format(name=name)
