"""The state of the active workload bindings, and the request to reload them."""

from typing import Final

from pydantic import Field
from roost.protocol.task.field_types import TopicName
from roost.protocol.task.request import Limits
from roost.wire.ids import Id, Sha256
from roost.wire.message import Message, MessagePart

MAX_REFUSED_LAUNCHES: Final = 20


class BindingState(MessagePart):
    """One workload binding file as the manager sees it."""

    file: str
    sha256: Sha256
    launches: tuple[str, ...] = Field(default=(), description="topics that launch tasks")
    forwards: tuple[str, ...] = Field(default=(), description="'source -> destination'")
    schedules: tuple[str, ...] = Field(default=(), description="names of its schedules")
    services: tuple[str, ...] = Field(default=(), description="names of its services")
    defaults: tuple[str, ...] = Field(
        default=(), description="fields of launch messages for which it has a default"
    )
    limits: dict[str, Limits] | None = Field(
        default=None,
        description="size limits of the tasks that it launches, by topic, unless they depend on "
        "the message",
    )


class RefusedLaunch(MessagePart):
    """A launch message that a binding rejected, recorded because the sender gets no reply."""

    topic: str
    sha256: Sha256 = Field(description="SHA-256 of the launch message")
    reason: str


class ServiceResult(MessagePart):
    """The effect of loading the bindings on one service."""

    name: str
    result: str = Field(
        description="`started`, `updating`, `unchanged`, `stopped`, `rolled_back` or `refused`"
    )
    message: str | None = None


class DeviceTopics(MessagePart):
    """Topic filters that the broker's ACL grants to tasks; `{proplet}` is the device's id."""

    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()


class WorkloadsState(Message):
    """Retained list of the active workload bindings."""

    bindings: tuple[BindingState, ...] = ()
    folders: tuple[str, ...] = Field(
        default=(), description="folders that the manager read, the user's before the built-in one"
    )
    refused: str | None = Field(
        default=None,
        description="why the last reload was rejected, with file and line; the previous "
        "bindings stay active",
    )
    reload_id: str | None = Field(default=None, description="id of the last reload")
    services: tuple[ServiceResult, ...] | None = Field(
        default=None, description="effect of the last accepted load on each declared service"
    )
    refusals: dict[str, int] = Field(
        default_factory=dict, description="counts of rejected requests, by reason"
    )
    last_refusal: str | None = None
    refused_launches: tuple[RefusedLaunch, ...] = Field(
        default=(),
        description="most recent launch messages that bindings rejected and that have not "
        "been accepted since",
    )
    device_topics: DeviceTopics | None = Field(
        default=None,
        description="topic filters that tasks may use, where `{proplet}` is the device's id; "
        "absent unless the broker enforces the ACL that Roost generates",
    )
    launch_fields: dict[str, tuple[str, ...]] | None = Field(
        default=None,
        description="top-level message fields that the bindings read, by launch topic; omitted "
        "by earlier releases",
    )
    output_defaults: dict[str, dict[str, str]] | None = Field(
        default=None,
        description="defaults of the message fields that select a task's outputs, by launch topic",
    )
    confirmed_topics: tuple[str, ...] | None = Field(
        default=None, description="topics whose launch messages wait for a consumer's decision"
    )


class LaunchConsumer(Message):
    """Retained announcement that a service accepts or declines every launch on some topics."""

    confirms: tuple[TopicName, ...] = Field(max_length=16, description="launch topics")


class LaunchDecision(Message):
    """A consumer's decision on a launch message that the manager holds."""

    sha256: Sha256 = Field(description="SHA-256 of the launch message")
    accepted: bool
    retries: int | None = Field(
        default=None,
        ge=1,
        le=20,
        description="number of failures of each task that the manager holds, so that the consumer "
        "can retry them",
    )


class ReloadWorkloads(Message):
    """Request to reload the binding files."""

    reload_id: Id | None = Field(
        default=None, description="repeated in the state, so that the sender can find its result"
    )
