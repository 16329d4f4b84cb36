"""Requests to the manager to run, rerun or cancel a task."""

import binascii
from base64 import b64decode
from enum import StrEnum
from itertools import combinations
from typing import Annotated, Final, Literal, Self

from pydantic import AfterValidator, Field, StringConstraints, model_validator
from pydantic.json_schema import SkipJsonSchema
from roost.protocol.task.field_types import (
    Attempt,
    BlobRef,
    EnvName,
    FileName,
    ImageRef,
    Images,
    MountName,
    ShortText,
    Text,
    TopicName,
    check_filter,
)
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.secure_sum.sums import PrivateSum
from roost.protocol.task.services.health import HealthCheck
from roost.protocol.task.services.rolling_update import UpdatePolicy
from roost.protocol.task.stream_topics import (
    LOCAL_PREFIX,
    PROPLET_FIELD,
    expand_filter,
    is_local,
    may_overlap,
)
from roost.wire.ids import MAX_DERIVED_LENGTH, DerivedId, Id, Sha256
from roost.wire.message import Count, Message, MessagePart
from roost.wire.topic import matches, overlaps

MAX_DEADLINE_S: Final = 604_800.0
DEFAULT_SESSION_EXPIRY_S: Final = 600
MAX_SESSION_EXPIRY_S: Final = 604_800
_SOURCES: Final = ("topic", "blob", "text", "base64")
MAX_PROPLETS: Final = 10_000
MAX_RETRIES: Final = 20
MAX_PRIORITY: Final = 9
_LONGEST_ID: Final = 64
MAX_GUEST_MB: Final = 4096
"""The largest memory or output limit of a guest: the address space of 32-bit WebAssembly."""
AUTO_LIMIT_FACTOR: Final = 16
"""A guest's automatic memory and output limits, as a multiple of the size of its inputs."""
_MB: Final = 1024 * 1024
Proplets = (
    Literal["all", "online"]
    | Annotated[int, Field(ge=1, le=MAX_PROPLETS)]
    | Annotated[tuple[Id, ...], Field(min_length=1, max_length=MAX_PROPLETS)]
)
"""A selection of proplets: all, those online now, a number of them, or a list of ids."""


class TaskInput(MessagePart):
    """One read-only file of ``/in``, taken from exactly one source."""

    name: FileName = Field(description="file name in /in")
    topic: TopicName | None = Field(default=None, description="retained topic to read")
    blob: BlobRef | None = Field(default=None, description="owner/sha256 of a blob")
    text: Text | None = Field(default=None, description="the content as text")
    base64: Text | None = Field(default=None, description="the content in base64")
    follow: bool | None = Field(
        default=None,
        strict=False,  # bindings substitute strings
        description="true: update the service whenever the retained message of `topic` changes",
    )
    followed_sha256: Sha256 | None = Field(
        default=None, description="digest of the followed content in use; the manager sets it"
    )
    if_missing: ShortText | None = Field(
        default=None, description="the service's message while the followed topic is empty"
    )

    @model_validator(mode="after")
    def _one_source(self) -> Self:
        given = [name for name in _SOURCES if getattr(self, name) is not None]
        if len(given) != 1:
            raise ValueError(f"input '{self.name}' needs exactly one of {', '.join(_SOURCES)}")
        if self.follow and (self.topic is None or PROPLET_FIELD in self.topic):
            raise ValueError(f"input '{self.name}' can follow only a topic without {PROPLET_FIELD}")
        return self

    def inline_content(self) -> bytes | None:
        """Return the content of an inline input, or None if it must be fetched.

        Raises:
            ValueError: If the base64 content is invalid.
        """
        if self.text is not None:
            return self.text.encode()
        if self.base64 is None:
            return None
        try:
            return b64decode(self.base64, validate=True)
        except binascii.Error as error:
            raise ValueError(f"invalid base64: {error}") from None


class TaskOutput(MessagePart):
    """A file in ``/out`` that is published if the guest succeeds."""

    file: FileName = Field(
        description="file name in /out; stdout is used if the guest did not write the file"
    )
    topic: TopicName = Field(description="topic to publish the content to")
    keep_s: float | None = Field(
        default=None,
        gt=0,
        le=604_800,
        description="seconds for which the broker retains the output as an input for later "
        "tasks; if absent, only current subscribers receive it",
    )
    sum: PrivateSum | None = Field(
        default=None,
        description="release the output only as part of a secure sum, whose total is published "
        "to `topic`",
    )
    on_demand: bool | None = Field(
        default=None,
        strict=False,  # bindings substitute strings
        description="true if the receiver can request chunks; a large output is then served from "
        "the device until the task is discarded, instead of being stored in the broker",
    )


class LineFormat(StrEnum):
    """The format in which a message is passed to a program as a line of input."""

    TEXT = "text"
    JSON = "json"
    BASE64 = "base64"
    JSON_BASE64 = "json-base64"


class Readers(StrEnum):
    """Whether each message goes to all devices that run a task, or to only one."""

    ALL = "all"
    ONE = "one"


def _check_stream_filter(topic: str) -> str:
    check_filter(topic.removeprefix(LOCAL_PREFIX))
    return topic


_StreamFilter = Annotated[
    str, StringConstraints(min_length=1, max_length=1024), AfterValidator(_check_stream_filter)
]


class TaskStream(MessagePart):
    """The topics that a program reads on standard input, and the topic for its output lines."""

    topics: tuple[_StreamFilter, ...] = Field(
        default=(),
        max_length=16,
        description="MQTT filters; each message becomes a line. `{proplet}` is replaced with "
        "the proplet's id, and a level `{sensor}` with `+`. Empty if the task only publishes. "
        "The prefix `$local/`, here and in `to`, selects the device's local broker",
    )
    to: TopicName = Field(
        description="topic for each line that the program prints; `{proplet}` is replaced with "
        "the proplet's id"
    )
    lines: LineFormat = Field(
        default=LineFormat.TEXT,
        description="text: the payload, which must be one line; json: `{topic, payload}`; base64: "
        "the encoded payload, also for printed lines; json-base64: json with an encoded payload",
    )
    readers: Readers = Field(
        default=Readers.ALL,
        description="whether each message goes to all devices that run the task, or to only one",
    )
    session_expiry_s: int | None = Field(
        default=None,
        ge=1,
        le=MAX_SESSION_EXPIRY_S,
        description="seconds for which local messages wait for a service that is not running; "
        f"if absent, {DEFAULT_SESSION_EXPIRY_S}",
    )

    @property
    def local_topics(self) -> tuple[str, ...]:
        """The filters that the stream reads from the device's local broker, with their prefix."""
        return tuple(filter(is_local, self.topics))

    @property
    def uses_local_broker(self) -> bool:
        """Whether the stream reads or publishes on the device's local broker."""
        return bool(self.local_topics) or is_local(self.to)

    @property
    def is_extended(self) -> bool:
        """Whether the stream uses a feature that needs the runtime `streams-2` (STREAM-011)."""
        return (
            not self.topics
            or self.uses_local_broker
            or self.lines not in (LineFormat.TEXT, LineFormat.JSON)
            or any(may_overlap(*pair) for pair in combinations(self.topics, 2))
        )

    def for_proplet(self, proplet: str) -> Self:
        """Return the stream with the placeholders in its topics expanded for one device."""
        topics = tuple(expand_filter(topic, proplet) for topic in self.topics)
        to = self.to.replace(PROPLET_FIELD, proplet)
        return self.model_copy(update={"topics": topics, "to": to})

    @model_validator(mode="after")
    def _check_local_topics(self) -> Self:
        if self.local_topics and self.readers is Readers.ONE:
            raise ValueError("devices cannot share local topics; set readers to 'all'")
        if self.session_expiry_s is not None and not self.local_topics:
            raise ValueError("session_expiry_s applies only to `$local/` topics; remove it")
        if is_local(self.to):
            _check_stream_filter(self.to)
        return self

    @model_validator(mode="after")
    def _no_feedback(self) -> Self:
        anywhere = self.to.replace("{proplet}", "+")  # each device substitutes its own id
        if any(matches(topic, self.to) or overlaps(topic, anywhere) for topic in self.topics):
            raise ValueError(
                f"the task would read its own output: '{self.to}' matches its input topics"
            )
        return self


class Limits(MessagePart):
    """A guest's resource limits. Exceeding one fails the task with that limit as the reason."""

    memory_mb: int = Field(
        default=256, ge=1, le=MAX_GUEST_MB, description="linear memory limit in MiB"
    )
    wall_s: float | None = Field(
        default=None,
        gt=0,
        le=604_800,
        description="run time limit in seconds; if absent, only the deadline applies",
    )
    out_mb: int = Field(
        default=64,
        ge=1,
        le=MAX_GUEST_MB,
        description="total size limit of the files in /out, in MiB",
    )
    stdout_mb: int = Field(
        default=16, ge=1, le=1024, description="size limit of each of stdout and stderr, in MiB"
    )
    auto: bool | None = Field(
        default=None,
        strict=False,  # bindings substitute strings
        description="true: `memory_mb` and `out_mb` are minimums. A guest's limits grow with its "
        "inputs and its memory requests, and a program's outputs are limited only by the device's "
        "free disk space",
    )

    def for_guest(self, input_bytes: int) -> Self:
        """Return the limits of a guest whose inputs have the given total size (GUEST-038)."""
        if not self.auto:
            return self
        scaled_mb = min(MAX_GUEST_MB, AUTO_LIMIT_FACTOR * input_bytes // _MB)
        scaled = {name: max(getattr(self, name), scaled_mb) for name in ("memory_mb", "out_mb")}
        return self.model_copy(update=scaled)


class Restart(StrEnum):
    """The restart policy for a task whose program has exited."""

    NEVER = "never"
    ALWAYS = "always"


class TaskSpec(MessagePart):
    """The definition of a task: image, env, args, inputs, outputs, datasets and limits."""

    image: ImageRef = Field(
        description="oci://host/name:tag, oci://…@sha256:…, blob:owner/sha256, file:, "
        "or program:name, a command that the device's owner allowed"
    )
    args: tuple[ShortText, ...] = Field(default=(), max_length=256)
    env: dict[EnvName, Text] = Field(default_factory=dict, max_length=256)
    inputs: tuple[TaskInput, ...] = Field(default=(), max_length=64)
    outputs: tuple[TaskOutput, ...] = Field(default=(), max_length=16)
    mounts: tuple[MountName, ...] = Field(
        default=(),
        max_length=16,
        description="datasets under /data; a trailing ? makes one optional",
    )
    limits: Limits = Field(default_factory=Limits)
    stream: TaskStream | None = Field(
        default=None,
        description="process MQTT messages as they arrive, until the task is cancelled",
    )
    restart: Restart = Field(
        default=Restart.NEVER,
        strict=False,  # bindings substitute strings
        description="always: run as a service, which is restarted whenever it exits until it is "
        "cancelled",
    )
    health: HealthCheck | None = Field(
        default=None, description="health check of a service; requires `restart` always"
    )
    invoke: ShortText | None = Field(
        default=None,
        min_length=1,
        description="exported function of a guest to call with `args`; its result is printed",
    )
    writable_root: bool | None = Field(
        default=None,
        strict=False,  # bindings substitute strings
        description="true: give a guest a private, writable `/` with a copy of its inputs",
    )
    log_group: DerivedId | None = Field(
        default=None,
        description="id shared by a long run of similar tasks. Devices merge their entries in the "
        "egress log, and log only their failures",
    )
    linger_s: float | None = Field(
        default=None,
        ge=0,
        le=MAX_DEADLINE_S,
        description="seconds for which a task whose only output is summed waits for a follow-up "
        "run after each input that it submits; 0 or absent: it ends",
    )
    requested_by: Id | None = Field(
        default=None,
        description="user who requested the task, as verified by the broker; only the manager "
        "sets it, and omits it if the request named nobody",
    )

    @model_validator(mode="after")
    def _only_services_use_local_topics(self) -> Self:
        if self.stream is not None and self.stream.uses_local_broker and not self.is_service:
            raise ValueError("only a task with restart 'always' can use local topics")
        return self

    @model_validator(mode="after")
    def _only_services_follow_inputs(self) -> Self:
        if self.followed_inputs and not self.is_service:
            raise ValueError("only a task with restart 'always' can follow an input")
        return self

    @property
    def followed_inputs(self) -> tuple[TaskInput, ...]:
        """The inputs whose changes cause a rolling update."""
        return tuple(item for item in self.inputs if item.follow)

    @property
    def is_service(self) -> bool:
        """Whether the task is a service, which is restarted whenever it exits."""
        return self.restart is Restart.ALWAYS

    @property
    def has_guest_options(self) -> bool:
        """Whether the task needs a proplet with the `guest-options` capability."""
        return bool(self.invoke or self.writable_root)

    @property
    def is_summed(self) -> bool:
        """Whether any output leaves its devices only as part of a secure sum."""
        return any(output.sum is not None for output in self.outputs)

    @property
    def lingers(self) -> bool:
        """Whether the task waits for follow-up runs once it has submitted its masked input."""
        return bool(self.linger_s) and self.is_summed and len(self.outputs) == 1

    @property
    def has_int32_sum(self) -> bool:
        """Whether the task needs a proplet with the `sums-int32` capability."""
        return any(output.sum is not None and output.sum.type for output in self.outputs)


class RunIf(StrEnum):
    """The condition on the outcome of a task's dependencies under which it runs."""

    SUCCEEDED = "succeeded"
    FAILED = "failed"
    ENDED = "ended"


class TaskRequest(Message, TaskSpec):
    """Request to run a task (``tasks/launch``): the `TaskSpec`, plus placement and deadline."""

    image: Images = Field(
        description="an image reference, or several separated by spaces in order of preference; "
        "each proplet runs the first one that it supports"
    )
    requested_by: SkipJsonSchema[Id | None] = Field(default=None, exclude=True)  # has no effect
    task_id: DerivedId
    proplet: Id | None = Field(default=None, description="run only on this proplet")
    proplets: Proplets | None = Field(
        default=None,
        description="run on several proplets: `all` that match, those `online` now, a number of "
        "online ones, or a list of ids",
    )
    selector: dict[Id, ShortText] = Field(
        default_factory=dict,
        max_length=32,
        description="labels that a proplet must have to be selected",
    )
    memory_free_mb: Count | None = Field(
        default=None,
        description="minimum free memory of the device, in MiB; ignored with `proplet` or "
        "`proplets`",
    )
    cores: Count | None = Field(
        default=None, description="minimum number of CPU cores of the device"
    )
    gpu: bool | None = Field(
        default=None,
        strict=False,  # bindings substitute strings
        description="true: run only on a proplet whose device has a GPU",
    )
    priority: int = Field(
        default=0,
        ge=0,
        le=MAX_PRIORITY,
        description="queued tasks with a higher priority are dispatched first",
    )
    retries: int = Field(
        default=0,
        ge=0,
        le=MAX_RETRIES,
        description="maximum number of retries after a transient failure, on another proplet if "
        "possible",
    )
    deadline_s: float = Field(
        default=300.0,
        gt=0,
        le=MAX_DEADLINE_S,
        description="seconds from receipt until the task expires",
    )
    after: tuple[DerivedId, ...] = Field(
        default=(),
        max_length=32,
        description="dependencies: tasks that must end before this one starts",
    )
    run_if: RunIf = Field(
        default=RunIf.SUCCEEDED,
        strict=False,  # bindings substitute strings
        description="with `after`: run if all dependencies succeeded, if any did not, or "
        "regardless",
    )
    continues: DerivedId | Literal[""] | None = Field(
        default=None,
        description="key of an earlier launch of the same transient series, whose lingering task "
        "on `proplet` runs this request as a follow-up; empty or absent: start a new task",
    )

    update: UpdatePolicy | None = Field(
        default=None,
        description="if a service with this id is running, replace it in a rolling update, and "
        "roll back on failure",
    )

    @model_validator(mode="after")
    def _services_have_a_place(self) -> Self:
        if self.is_service and self.proplet is None and self.proplets is None:
            raise ValueError(
                "a task with restart 'always' needs proplet or proplets to select its devices"
            )
        if self.health is not None and not self.is_service:
            raise ValueError("only a task with restart 'always' can have a health check")
        if self.update is not None and not self.is_service:
            raise ValueError("only a task with restart 'always' can be updated")
        if self.is_service and self.outputs:
            raise ValueError("a task with restart 'always' never ends, so it has no outputs")
        return self

    @model_validator(mode="after")
    def _options_need_a_guest(self) -> Self:
        if self.has_guest_options and any(i.startswith(PROGRAM_SCHEME) for i in self.images):
            raise ValueError("invoke and writable_root apply only to WebAssembly images")
        return self

    @model_validator(mode="after")
    def _one_sum(self) -> Self:
        summed = [output for output in self.outputs if output.sum is not None]
        if len(summed) > 1:
            raise ValueError("only one output can have `sum`; write all values to one file")
        if summed and "{proplet}" in summed[0].topic:
            raise ValueError(
                "the topic of a sum is shared by all devices, so it cannot contain {proplet}"
            )
        return self

    @model_validator(mode="after")
    def _one_choice(self) -> Self:
        if self.proplets is None:
            return self
        if self.proplet is not None:
            raise ValueError("set either proplet or proplets, not both")
        if isinstance(self.proplets, tuple) and len(set(self.proplets)) < len(self.proplets):
            raise ValueError("a proplet occurs twice in proplets")
        if len(self.task_id) + 1 + _LONGEST_ID > MAX_DERIVED_LENGTH:
            raise ValueError("the task id is too long to be combined with proplet ids")
        return self

    @property
    def images(self) -> tuple[str, ...]:
        """The requested images, in order of preference."""
        return tuple(self.image.split(" "))

    def spec(self, image: str | None = None) -> TaskSpec:
        """Return the ``TaskSpec`` part of the request, which a proplet needs to run the task.

        Args:
            image: The image to run, or None for the preferred one.
        """
        fields = {name: getattr(self, name) for name in TaskSpec.model_fields}
        fields |= {"image": image or self.images[0], "requested_by": None}
        fields["inputs"] = tuple(
            item.model_copy(update={"if_missing": None}) if item.if_missing else item
            for item in self.inputs
        )
        return TaskSpec.model_validate(fields)


class LaunchReply(Message):
    """Reply to a ``tasks/launch`` request that has a response topic."""

    task_id: DerivedId | None = None
    accepted: bool
    code: Count | None = Field(default=None, description="refusal code")
    reason: str | None = None
    ignored_fields: tuple[str, ...] | None = Field(
        default=None, description="first unknown fields of the request, which had no effect"
    )


class RerunTask(Message):
    """Request to run a task again under a new id."""

    task_id: Id = Field(description="id of the new task")


class RetryTask(Message):
    """Request to retry a task whose failure the manager holds for a decision."""

    attempt: Attempt = Field(description="the failed attempt, as numbered in the task's state")


class CancelTask(Message):
    """Request to cancel an unfinished task."""

    reason: ShortText = "cancelled"
