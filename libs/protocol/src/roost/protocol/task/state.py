"""The task state that the manager publishes."""

from enum import StrEnum
from functools import cached_property
from typing import Any

from pydantic import Field
from roost.protocol.task.field_types import Attempt, Images, ShortText, TopicName
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.request import Restart, TaskInput, TaskOutput, TaskStream
from roost.protocol.task.services.deployment import Deployment
from roost.protocol.task.services.health import ServiceStatus
from roost.protocol.task.services.rolling_update import UpdateStatus
from roost.wire.ids import DerivedId, Id, Sha256
from roost.wire.message import AnyJson, Count, Message, MessagePart, SafeInt, Seconds
from roost.wire.redaction import hide_message, hide_text


class TaskStatus(StrEnum):
    """The states of a task."""

    QUEUED = "queued"
    DISPATCHED = "dispatched"
    RUNNING = "running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    CANCELLED = "cancelled"
    EXPIRED = "expired"

    @cached_property
    def final(self) -> bool:
        """Whether the task has ended."""
        return self not in (TaskStatus.QUEUED, TaskStatus.DISPATCHED, TaskStatus.RUNNING)


class Durations(MessagePart):
    """Seconds spent in each state so far."""

    queued_s: Seconds = 0.0
    dispatched_s: Seconds = 0.0
    running_s: Seconds = 0.0


class Launch(MessagePart):
    """The message that launched a task."""

    topic: TopicName
    sha256: Sha256 = Field(description="SHA-256 of the launch message")
    key: DerivedId
    requested_by: Id | None = Field(
        default=None, description="user who sent it; absent if the request named nobody"
    )
    ignored_fields: tuple[str, ...] | None = Field(
        default=None, description="first unknown fields of the request, which had no effect"
    )
    retries: Count | None = Field(
        default=None, description="maximum number of retries that its consumer may request per task"
    )
    transient: bool | None = Field(
        default=None, description="true if it is one of a series, whose older tasks are forgotten"
    )


class FailedAttempt(MessagePart):
    """An attempt that failed and was retried."""

    attempt: Attempt
    proplet: Id
    reason: FailureReason
    message: ShortText | None = None


class Tally(MessagePart):
    """The progress of a task that runs on several proplets."""

    proplets: Count = Field(description="number of proplets that the task runs on")
    succeeded: Count = 0
    failed: Count = Field(
        default=0, description="number of proplets on which it ended without success"
    )

    @property
    def left(self) -> int:
        """The number of proplets on which the task has not ended."""
        return self.proplets - self.succeeded - self.failed


class TaskState(Message):
    """Retained state of a task."""

    task_id: DerivedId
    state: TaskStatus
    image: Images | None = Field(
        default=None,
        description="image that it runs, or the candidates; a tag includes the digest that it "
        "resolved to at launch",
    )
    proplet: Id | None = None
    attempt: Count = 0
    failures: tuple[FailedAttempt, ...] | None = Field(
        default=None, description="earlier attempts that failed"
    )
    reason: str | None = None
    message: ShortText | None = None
    message_code: ShortText | None = Field(
        default=None, description="reason code of `message`, such as `proplets_busy`"
    )
    exit_code: SafeInt | None = None
    stderr_tail: ShortText | None = None
    stdout_tail: ShortText | None = Field(
        default=None, description="end of the standard output of a task without outputs"
    )
    progress: dict[str, AnyJson] | None = None
    usage: Usage | None = None
    restart: Restart | None = Field(
        default=None, strict=False, description="`always` for a service; omitted for other tasks"
    )
    service: ServiceStatus | None = Field(
        default=None, description="status of a service, once its program has started"
    )
    fault: ShortText | None = Field(
        default=None,
        description="why a service in the state `running` does not work: `refused`, `restarting`, "
        "`crashing`, `unhealthy` or `erroring` on one device; `failing` or `pending` if no device "
        "runs it",
    )
    ends: tuple[ShortText, ShortText] | None = Field(
        default=None,
        description="for a service: times of the first and latest exit of a crash loop",
    )
    update: UpdateStatus | None = Field(
        default=None, description="for a service: its last rolling update"
    )
    deployment: Deployment | None = Field(
        default=None, description="for a service that has not ended: its desired and actual devices"
    )
    durations: Durations = Field(default_factory=Durations)
    since: ShortText | None = Field(
        default=None, description="when the current state began, such as 2026-01-06T02:00:00+00:00"
    )
    launch: Launch | None = None
    group: DerivedId | None = Field(
        default=None, description="id of the group task that this task is a member of"
    )
    tally: Tally | None = Field(
        default=None, description="for a group task: member counts, once its proplets are selected"
    )
    outputs: tuple[TaskOutput, ...] | None = Field(
        default=None,
        description="published outputs and their topics; absent until the task succeeds",
    )
    stream: TaskStream | None = Field(default=None, description="its stream, until the task ends")
    followed_inputs: tuple[TaskInput, ...] | None = Field(
        default=None, description="inputs that a service follows, with the digests of its version"
    )
    replaced_inputs: tuple[TaskInput, ...] | None = Field(
        default=None, description="followed inputs of the previous version, until this one runs"
    )

    @property
    def is_service(self) -> bool:
        """Whether the task is a service or a member of one, even if its program never started."""
        # Stored: 0.4.0, whose retained states lack `restart`.
        return self.restart is Restart.ALWAYS or bool(self.service or self.deployment)

    @property
    def condition(self) -> str:
        """The word to display for the task: its fault if it has one, or else its state."""
        return self.fault or self.state.value


def redact_task_state(state: dict[str, Any]) -> None:
    """Remove everything that the task may have printed from the JSON of a `TaskState`."""
    hide_text(state, "stdout_tail", "stderr_tail")
    state.pop("progress", None)
    if state.get("attempt"):  # Until the first attempt, only the manager writes the message.
        hide_message(state)
    for part in (*(state.get("failures") or ()), state.get("update") or {}):
        hide_message(part)
