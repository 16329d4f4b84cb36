"""Payloads of the phone protocol. The message reference is generated from these models."""

from enum import StrEnum
from typing import Annotated, ClassVar, Final, Self

from pydantic import Field, StringConstraints, model_validator
from roost.protocol.task.consent import MAX_LABEL_CHARS
from roost.protocol.task.field_types import EnvName, FileName, MountName, ShortText, Text, TopicName
from roost.protocol.task.presence import Description, Resources
from roost.protocol.task.report import MAX_REPORT_BYTES, FailureReason, Usage
from roost.protocol.task.request import Limits
from roost.protocol.task.secure_sum.sums import (
    MAX_SUM_DEVICES,
    MIN_SUM_DEVICES,
    AgreeOnSum,
    OpenSum,
    Point,
    Signature,
    SumAgreed,
    SumOpened,
)
from roost.wire.blob import StablePart
from roost.wire.ids import ID_PATTERN, DerivedId, Id, Sha256, Token
from roost.wire.message import AnyJson, Count, Message, MessagePart, SafeInt, Seconds

MINUTES_PER_DAY: Final = 1440
MAX_MANUAL_READING_AGE_S: Final = 604_800.0
MAX_DETAILS_CHARS: Final = 32_768
MAX_CONSENT_QUESTIONS: Final = 16
ConsentSubject = Annotated[
    str, StringConstraints(pattern=rf"^({ID_PATTERN}|sha256:[0-9a-f]{{64}})$")
]
Word = Annotated[str, StringConstraints(max_length=64)]
Url = Annotated[str, StringConstraints(max_length=256, pattern=r"^https?://\S+$")]


class Reading(MessagePart):
    """A phone's sensor readings. Unavailable values are omitted."""

    battery: float | None = Field(default=None, ge=0, le=100, description="charge in percent")
    on_power: bool | None = Field(
        default=None, description="whether it is charging, or full and plugged in"
    )
    said_s: float | None = Field(
        default=None,
        ge=0,
        le=MAX_MANUAL_READING_AGE_S,
        description="seconds since the user entered `on_power`, at most a week; absent if it was "
        "just measured",
    )
    low_power: bool | None = Field(default=None, description="whether Low Power Mode is on")
    metered: bool | None = Field(
        default=None,
        description="whether it uses mobile data or saves data; false if its owner allows that",
    )
    thermal: Word | None = Field(
        default=None,
        description="nominal, fair, serious or critical; other values count as unknown",
    )
    local_minute: int | None = Field(
        default=None,
        ge=0,
        lt=MINUTES_PER_DAY,
        description="minutes since midnight in the phone's local time",
    )


class Holding(MessagePart):
    """The attempt that a phone is running, or has finished and still holds."""

    task_id: DerivedId
    attempt: int = Field(ge=1)


class PhoneKeys(MessagePart):
    """A phone's public keys, which other devices use to mask their values in a secure sum."""

    sign: Point = Field(description="key that signs the list of devices in a sum")
    agree: Point = Field(description="key agreement key, for pairwise secrets")
    signature: Signature = Field(description="signature of `agree` by `sign`")
    plan_version: Count | None = Field(
        default=None, description="latest version of a sum's plan that it supports; absent: 1"
    )


class PhoneTerms(MessagePart):
    """What may read a phone's datasets, and what its owner has been asked."""

    readers: tuple[Sha256, ...] = Field(
        default=(), max_length=128, description="digests of the guests that may read them"
    )
    purposes: dict[Id, Count] = Field(
        default_factory=dict, max_length=32, description="the allowed purposes, with their levels"
    )
    consents: dict[ConsentSubject, Word] = Field(
        default_factory=dict,
        max_length=64,
        description="for each purpose or `sha256:HEX` that was last requested: pending, approved, "
        "rejected or withdrawn",
    )


class PhoneState(Message):
    """The state of an awake phone, as reported to the bridge."""

    connection_id: Id = Field(description="unique to each connection; repeated in its last will")
    boot_id: Id = Field(description="changes when the app or page starts")
    app: Word = Field(description="name and version of the app")
    resources: Resources | None = None
    device_model: Description | None = Field(
        default=None, description="hardware model; absent if the platform does not report it"
    )
    os: Description | None = Field(
        default=None, description="operating system, with its version if known"
    )
    mounts: tuple[Id, ...] = Field(default=(), max_length=64, description="names of its datasets")
    built_in_images: tuple[Sha256, ...] | None = Field(
        default=None,
        max_length=64,
        description="digests of the only images that a native app can run; absent before 0.3.0",
    )
    terms: PhoneTerms | None = Field(
        default=None, description="its owner's consent; absent if it does not ask its owner"
    )
    keys: PhoneKeys | None = Field(
        default=None,
        description="public keys for secure sums; absent if it cannot contribute to them",
    )
    reading: Reading = Field(default_factory=Reading)
    order_id: Id | None = Field(default=None, description="id of its current assignment")
    holding: Holding | None = None


class PhoneAsleep(Message):
    """Notice that a phone is going to sleep or lost its connection. Also its last will."""

    connection_id: Id = Field(description="id of the connection that is closing")


class PhoneReportStatus(StrEnum):
    """The status of an attempt on a phone."""

    RUNNING = "running"
    PROGRESS = "progress"
    PAUSED = "paused"
    SUCCEEDED = "succeeded"
    FAILED = "failed"

    @property
    def final(self) -> bool:
        """Whether the attempt has ended."""
        return self in (PhoneReportStatus.SUCCEEDED, PhoneReportStatus.FAILED)


class PhoneReport(Message):
    """A status report on the attempt that is assigned to the phone."""

    MAX_BYTES: ClassVar[int] = MAX_REPORT_BYTES

    task_id: DerivedId
    attempt: int = Field(ge=1)
    status: PhoneReportStatus
    reason: FailureReason | None = Field(default=None, description="failure reason")
    pause: Word | None = Field(default=None, description="why the attempt is paused")
    message: ShortText | None = Field(
        default=None, description="status or error message, with the fix"
    )
    message_code: Word | None = Field(
        default=None, description="`needs_consent` or `consent_withdrawn`, with `data_refused`"
    )
    exit_code: SafeInt | None = None
    stderr_tail: ShortText | None = None
    progress: dict[str, AnyJson] | None = Field(
        default=None, description="the guest's last JSON line"
    )
    usage: Usage | None = None

    @model_validator(mode="after")
    def _failure_has_a_reason(self) -> Self:
        if (self.status is PhoneReportStatus.FAILED) != (self.reason is not None):
            raise ValueError(
                "a reason is required if the attempt failed, and not allowed otherwise"
            )
        return self


class FileParts(MessagePart):
    """Two downloads from which a phone can assemble a file. Later files repeat the first."""

    stable: StablePart
    rest: Sha256 = Field(description="SHA-256 of the file's other bytes, in their order")


class PhoneFile(MessagePart):
    """A file that the phone downloads over HTTP by its digest."""

    name: FileName
    sha256: Sha256
    size: int = Field(ge=0, description="size in bytes")
    parts: FileParts | None = Field(default=None, description="an alternative to the whole file")


class PhoneSum(MessagePart):
    """An output that leaves the phone only masked, as part of a secure sum."""

    file: FileName = Field(
        description="name of the summed output, which is not listed in `outputs`"
    )
    id: DerivedId = Field(description="id of the sum")
    at_least: int = Field(
        ge=MIN_SUM_DEVICES, le=MAX_SUM_DEVICES, description="minimum number of devices in the sum"
    )
    limit: float | None = Field(
        default=None,
        gt=0,
        le=1e12,
        description="maximum magnitude of a value in a little-endian float32 output; absent for "
        "a text output",
    )
    plan: PhoneFile = Field(description="the sum's plan (SumPlan)")
    program: PhoneFile = Field(
        description="Wasm program that adds values and masks; the same for all devices"
    )


class PhoneTask(MessagePart):
    """One attempt of a task, with everything that a phone needs to run it."""

    task_id: DerivedId
    attempt: int = Field(ge=1)
    remaining_s: Seconds = Field(
        description="seconds until the deadline when the assignment was sent"
    )
    image: PhoneFile = Field(description="the guest; its name is argv[0]")
    args: tuple[ShortText, ...] = Field(default=(), max_length=256)
    env: dict[EnvName, Text] = Field(default_factory=dict, max_length=256)
    inputs: tuple[PhoneFile, ...] = Field(default=(), max_length=64, description="files in /in")
    outputs: tuple[FileName, ...] = Field(
        default=(),
        max_length=16,
        description="files in /out to upload; stdout is used for a missing file",
    )
    sum: PhoneSum | None = Field(
        default=None, description="output to upload masked, in addition to `outputs`"
    )
    mounts: tuple[MountName, ...] = Field(
        default=(),
        max_length=16,
        description="datasets under /data; a trailing ? makes one optional",
    )
    limits: Limits = Field(default_factory=Limits)

    @property
    def has_uploads(self) -> bool:
        """Whether the task has any output to upload."""
        return bool(self.outputs) or self.sum is not None


class ConsentQuestion(MessagePart):
    """A request that a phone's owner let a purpose or a guest read the phone's datasets."""

    subject: ConsentSubject = Field(description="name of a purpose, or `sha256:HEX`")
    label: Annotated[str, StringConstraints(max_length=MAX_LABEL_CHARS)] | None = Field(
        default=None, description="the requester's own description, which is not verified"
    )


class PhoneOrder(Message):
    """A phone's complete current assignment, which replaces the previous one."""

    order_id: Id
    task: PhoneTask | None = Field(
        default=None, description="task to run; if absent, the phone discards its task and idles"
    )
    pause: Word | None = Field(
        default=None, description="why work must pause; absent if it may continue"
    )
    readiness: Word | None = Field(
        default=None, description="the bridge's decision: preferred, eligible, standby or paused"
    )
    why: Word | None = Field(default=None, description="reason for `readiness`")
    questions: tuple[ConsentQuestion, ...] | None = Field(
        default=None,
        max_length=MAX_CONSENT_QUESTIONS,
        description="requests for consent that the phone's state does not list yet",
    )


class PhoneAsk(Message):
    """Request for a phone to help unmask a secure sum, repeated until it answers."""

    sum_id: DerivedId
    agree: AgreeOnSum | None = Field(
        default=None, description="request to sign the list of devices in the sum"
    )
    open: OpenSum | None = Field(
        default=None, description="request for the shares that unmask the total"
    )


class PhoneAnswer(Message):
    """A phone's answer to a request to help unmask a secure sum."""

    sum_id: DerivedId
    agreed: SumAgreed | None = None
    opened: SumOpened | None = None


class PhoneFeed(MessagePart):
    """The location of a changing file that a phone may download outside of tasks."""

    topic: TopicName = Field(description="retained topic of a JSON document")
    path: tuple[ShortText | SafeInt, ...] = Field(
        max_length=8,
        description="keys and indexes that lead to an object with the file's `topic`, `sha256` and "
        "`size`; -1 is the last item",
    )


class FeedEntry(Message, PhoneFile):
    """The current file of a phone's feed, as returned by ``/feed``."""

    topic: TopicName


class PhoneActivity(MessagePart):
    """The location of a list of names for which more tasks may follow."""

    topic: TopicName = Field(description="retained topic of a JSON object")
    key: ShortText = Field(description="key of the list in that object")


class InvitePhone(Message):
    """Request to the bridge to let a token's holder pair once as the given device."""

    invite_id: Id
    token_sha256: Sha256 = Field(description="SHA-256 of the token, which itself stays secret")
    device: Id = Field(description="device and proplet id to assign to the phone")
    expires_s: float = Field(
        default=300.0,
        gt=0,
        le=604_800,
        description="seconds until the invitation expires; capped at an hour",
    )
    details: str | None = Field(
        default=None,
        max_length=MAX_DETAILS_CHARS,
        description="text that the token's holder can read before pairing; opaque to the bridge",
    )
    feed: PhoneFeed | None = Field(default=None, description="file that the phone may download")
    activity: PhoneActivity | None = Field(
        default=None, description="list in which the phone may look up names"
    )


class RevokePhone(Message):
    """Request to the bridge to unpair a phone."""

    reason: ShortText = "revoked"


class Wakefulness(StrEnum):
    """Whether a phone is awake, asleep or gone."""

    AWAKE = "awake"
    ASLEEP = "asleep"
    GONE = "gone"


class PhoneLine(MessagePart):
    """A phone's entry in the bridge's list."""

    device: Id
    presence: Wakefulness
    readiness: Word = Field(description="preferred, eligible, standby or paused")
    why: Word = Field(description="reason for `readiness`")
    app: Word | None = None
    device_model: Description | None = None
    os: Description | None = None
    task_id: DerivedId | None = Field(default=None, description="its current task")
    lacks: ShortText | None = Field(
        default=None, description="missing capabilities, and how to fix them"
    )


class InviteLine(MessagePart):
    """An unused invitation in the bridge's list."""

    invite_id: Id
    device: Id


class PhonesState(Message):
    """Retained list of the bridge's phones and open invitations."""

    phones: tuple[PhoneLine, ...] = ()
    invites: tuple[InviteLine, ...] = ()
    refusals: dict[str, int] = Field(
        default_factory=dict, description="counts of rejected requests, by reason"
    )
    last_refusal: str | None = None


class BridgeStatus(StrEnum):
    """Whether the bridge is online."""

    ONLINE = "online"
    OFFLINE = "offline"


class BridgeCard(Message):
    """Retained status and address of the bridge. Its last will sets the status to ``offline``."""

    status: BridgeStatus
    boot_id: Id
    url: Url | None = Field(default=None, description="URL at which phones reach the bridge")
    trust_url: Url | None = Field(
        default=None,
        description="setup URL for a phone that does not trust the bridge's certificate yet",
    )
    trust_sha256: Sha256 | None = Field(
        default=None, description="SHA-256 of the certificate offered there, for manual comparison"
    )
    invitation_details: bool | None = Field(
        default=None, description="true if invitations can have `details` and a `feed`"
    )


class PairRequest(Message):
    """The body of ``POST /pair``."""

    token: Token = Field(description="128 bits in URL-safe base64")


class PairReply(Message):
    """The credentials that a phone receives in exchange for its token."""

    device: Id
    secret: str = Field(description="password for HTTP and MQTT; stored only on the phone")
    topic_prefix: str = Field(default="", description="prefix for all MQTT topics")
