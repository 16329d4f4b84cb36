"""The steps between an experiment's submission and its first round."""

from enum import StrEnum
from typing import Final, Literal, TypeAlias

from pydantic import Field
from roost.wire.ids import DerivedId, Id, Sha256
from roost.wire.message import Count, MessagePart

MAX_WAITING_DEVICES: Final = 100
INITIAL_MODEL_TIMEOUT_S: Final = 1800.0
"""How long a program may take to load its data and build its model, which reports no progress."""
BaseRule: TypeAlias = Literal["exact", "latest", "fresh", "new"]
"""How the base version follows from a request's model; see `Preparation.base`."""


class PreparationError(Exception):
    """A step of a plan has failed, so training cannot start. The message is for the user."""


class PreparationTimeoutError(PreparationError):
    """A step of a plan has waited for too long."""


class ProjectDelivery(MessagePart):
    """A project that was sent to an experiment's devices, and the approvals that it needs."""

    name: Id
    digest: Sha256
    task_id: Id = Field(description="task that delivers it")
    superseded: tuple[str, ...] = Field(
        default=(), description="earlier delivery tasks, whose outcomes no longer count"
    )
    needed: int = Field(ge=1, le=10_000, description="number of participants that must be ready")
    timeout_s: float = Field(ge=0, description="seconds to wait for them")


class Preparation(MessagePart):
    """The parts of an experiment's request that the coordinator completes before round 1."""

    project: ProjectDelivery | None = None
    consent_timeout_s: float | None = Field(
        default=None,
        ge=0,
        description="seconds to wait for the consent that owners have yet to give; absent if the "
        "request is not known to lack any",
    )
    base: BaseRule = Field(
        default="exact",
        description="exact: start from model_uri; latest: from its model's newest version, or with "
        "promote from the version in production; fresh: from version 0, or from a new model if "
        "the project's tensors have changed; new: like latest, but a participant first creates "
        "the model if it does not exist",
    )
    defaults: tuple[Literal["k_of_n", "at_least", "timeout_s", "deadline_s"], ...] = Field(
        default=(), description="fields that the user left open, which follow the devices and model"
    )
    share: float | None = Field(
        default=None, gt=0, lt=1, description="participants_per_round, if it was a fraction"
    )
    nonce: Id | None = Field(default=None, description="distinguishes a new try from a resend")
    fingerprint: Sha256 | None = Field(
        default=None, description="digest of the user's options, which identifies a resubmission"
    )


class WaitReason(StrEnum):
    """The step that an experiment waits for before its first round."""

    APPROVAL = "approval"
    INSTALLATION = "installation"
    DEVICES = "devices"
    INITIAL_MODEL = "initial_model"
    ROW_COUNT = "row_count"


class Waiting(MessagePart):
    """The step and the devices that an experiment waits for. It quotes no task's output."""

    reason: str = Field(
        description="approval, installation, devices, initial_model, or row_count (for epsilon)"
    )
    devices: dict[str, str] = Field(
        default_factory=dict,
        description="the first 100 devices that are not ready: pending (the owner's approval), "
        "receiving, installing, offline, rejected, withdrawn, failed (the installation), "
        "undelivered, blocked, unsupported, or working (on the model or the row count)",
    )
    ready: Count = Field(default=0, description="number of participants that are ready")
    needed: Count = Field(default=0, description="number of participants that must be ready")
    project: str | None = Field(default=None, description="project name and abbreviated digest")
    task_id: DerivedId | None = Field(default=None, description="task that creates the model")
    timed_out: bool | None = Field(default=None, description="true if the wait has expired")


def changed_model_name(name: str, digest: str) -> str:
    """Return the name of the model for a project whose tensors no longer match the model `name`."""
    head, separator, last = name.rpartition("_")
    return f"{head}{separator}{last[:23]}-{digest[:8]}"
