"""Secure sums: many devices submit masked values, and a committee unmasks their total."""

from enum import StrEnum
from typing import Annotated, ClassVar, Final, Literal, Self

from pydantic import Field, StringConstraints, model_validator
from roost.protocol.task.field_types import ShortText, TopicName
from roost.protocol.task.secure_sum.sum_thresholds import OptionalThresholds, SumThresholds
from roost.wire.ids import DerivedId, Id, Sha256
from roost.wire.message import Count, Message, MessagePart, Seconds

ABANDON_SUM: Final = "sum_abandoned"
"""The reason for cancelling a task that also cancels its secure sum, which then stays masked."""
MIN_SUM_DEVICES: Final = 3
"""Minimum number of devices in a sum. With two, each could work out the other's values."""
MAX_SUM_DEVICES: Final = 2_000
"""Maximum number of devices in a sum. More would overflow it."""
SUM_REQUEST_RETENTION_S: Final = 3_600
"""Seconds past the tasks' deadline that the broker retains a request for an offline sum server."""

Point = Annotated[str, StringConstraints(pattern=r"^04[0-9a-f]{128}$")]
"""An uncompressed P-256 public key, hex-encoded."""
Signature = Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{128}$")]
"""An ECDSA signature over P-256 with SHA-256: r and s, hex-encoded."""
HexBytes = Annotated[str, StringConstraints(pattern=r"^([0-9a-f]{2})*$")]
"""Hex-encoded bytes."""
ValueType = Literal["int32"]
"""The type of a sum's values, if they are neither text nor float32."""


class PrivateSum(MessagePart):
    """Settings for an output that leaves its devices only as part of a secure sum."""

    at_least: int = Field(
        default=MIN_SUM_DEVICES,
        ge=MIN_SUM_DEVICES,
        le=MAX_SUM_DEVICES,
        description="minimum number of devices in the sum",
    )
    enough: int | None = Field(
        default=None,
        ge=MIN_SUM_DEVICES,
        le=MAX_SUM_DEVICES,
        description="close the sum once this many devices have contributed",
    )
    plan_for: Count | None = Field(
        default=None,
        description="plan the masks for as few as this many inputs, as far as privacy allows. They "
        "always cover `enough` inputs and two thirds of the devices; 0 or absent: no fewer",
    )
    limit: float | None = Field(
        default=None,
        gt=0,
        le=1e12,
        description="maximum magnitude of a value in a little-endian float32 output; if absent, "
        "the output is text with whitespace-separated numbers, unless it has a `type`",
    )
    type: ValueType | None = Field(
        default=None,
        description="int32: the output and the total are little-endian 32-bit integers, which are "
        "added exactly, modulo 2^32",
    )
    extension_factor: int | None = Field(
        default=None,
        ge=2,
        le=1_000,
        description="an output that is at least this many times as long as another extends it: "
        "both are added, up to the end of the shorter one; absent: all must be equally long",
    )
    thresholds: OptionalThresholds = Field(
        default=None, description="pooled thresholds to apply before the total is published"
    )
    await_committee: bool | None = Field(
        default=None,
        strict=False,  # bindings substitute strings
        description="true: committee members may respond until the tasks' deadline; otherwise "
        "they have 60 s",
    )
    id: DerivedId | None = Field(default=None, description="id of the sum; set by the manager")

    @model_validator(mode="after")
    def _thresholds_need_text(self) -> Self:
        if self.thresholds is not None and self.limit is not None:
            raise ValueError("thresholds apply only to sums of text; remove limit or thresholds")
        return self

    @model_validator(mode="after")
    def _type_excludes_other_encodings(self) -> Self:
        if self.type is not None and (self.limit is not None or self.thresholds is not None):
            raise ValueError(f"a sum of type {self.type} cannot have a limit or thresholds")
        return self


class OrderSum(Message):
    """Request from the manager to the sum server to start a sum, sent as the tasks launch."""

    VERSION: ClassVar[int] = 3

    devices: tuple[Id, ...] = Field(min_length=1, max_length=MAX_SUM_DEVICES)
    at_least: int = Field(ge=MIN_SUM_DEVICES, le=MAX_SUM_DEVICES)
    enough: int | None = Field(default=None, ge=MIN_SUM_DEVICES, le=MAX_SUM_DEVICES)
    plan_for: Count | None = None
    limit: float | None = Field(default=None, gt=0)
    extension_factor: int | None = Field(default=None, ge=2, le=1_000)
    topic: TopicName = Field(description="topic to publish the total to")
    keep_s: float | None = Field(default=None, gt=0, le=604_800)
    within_s: Seconds = Field(description="seconds until the tasks' deadline")
    on_demand: bool | None = Field(
        default=None, description="true if the receiver of the total can request a large blob"
    )
    thresholds: SumThresholds | None = Field(default=None, description="sent with `v` 2")
    await_committee: bool | None = None
    type: ValueType | None = Field(default=None, description="sent with `v` 3")
    transient: bool | None = Field(
        default=None, description="true if clearing this request deletes the sum, once it has ended"
    )
    continues: DerivedId | None = Field(
        default=None, description="id of the earlier sum whose lingering tasks run this one"
    )


class Card(MessagePart):
    """A key certificate, in which a site attests that a signing key belongs to a device."""

    until: Count = Field(description="expiry time in Unix seconds")
    signature: Signature = Field(description="signature of the device's id, its key and `until`")
    registrar: Point = Field(description="the site's intermediate key that signed the certificate")
    registrar_until: Count = Field(description="expiry time of that key, in Unix seconds")
    certificates: tuple[Signature, ...] = Field(
        min_length=1,
        max_length=2,
        description="signatures of the registrar by the site's current CA and, during a "
        "rotation, the previous one",
    )


class CardAnswer(MessagePart):
    """The site's reply to a device's request for a key certificate."""

    card: Card | None = Field(description="null if this key has not been certified yet")


class DeviceKeys(Message):
    """Retained public keys of a device, which others use to mask their values in a secure sum."""

    sign: Point = Field(description="key that signs the list of devices in a sum")
    agree: Point = Field(description="key agreement key, for pairwise secrets")
    signature: Signature = Field(description="signature of `agree` by `sign`")
    leaves: bool = Field(
        default=False,
        description="true if the device may disconnect after contributing, as a phone does",
    )
    card: Card | None = Field(
        default=None, description="key certificate for `sign`; absent if uncertified"
    )
    plan_version: Count | None = Field(
        default=None, description="latest version of a sum's plan that it supports; absent: 1"
    )
    skips_agreement: bool | None = Field(
        default=None,
        description="true if it reveals shares without signatures when a plan requires all devices",
    )

    @property
    def is_outdated(self) -> bool:
        """Whether the device lacks support for the latest version of a sum's plan."""
        return (self.plan_version or 1) < SumPlan.VERSION


class SummingDevice(MessagePart):
    """A device in a secure sum, with its public keys."""

    id: Id
    sign: Point
    agree: Point
    signature: Signature
    leaves: bool = False
    card: Card | None = None


class SumPlan(Message):
    """Retained plan of a sum: its devices, their keys and its committee.

    The digest of the plan's exact bytes goes into every key of the sum.
    """

    VERSION: ClassVar[int] = 2

    sum_id: DerivedId
    devices: tuple[SummingDevice, ...] = Field(
        min_length=MIN_SUM_DEVICES, max_length=MAX_SUM_DEVICES
    )
    members: tuple[Count, ...] = Field(
        min_length=MIN_SUM_DEVICES,
        description="zero-based indexes of the devices on the committee that unmasks the sum",
    )
    need: Count = Field(description="number of committee members required to unmask it")
    at_least: int = Field(ge=MIN_SUM_DEVICES, le=MAX_SUM_DEVICES)
    limit: float | None = Field(default=None, gt=0)
    pair_chance: float = Field(
        default=1.0, gt=0, le=1, description="probability that two devices share a mask"
    )
    least_pairs: Count = Field(
        default=1, description="minimum number of present devices with which each must share a mask"
    )
    on_demand: bool | None = Field(
        default=None, description="true if the sum server can request a large masked input"
    )
    type: ValueType | None = None

    @property
    def is_text(self) -> bool:
        """Whether the outputs and the total are numbers in text."""
        return self.limit is None and self.type is None

    @model_validator(mode="after")
    def _adds_up(self) -> Self:
        ids = {device.id for device in self.devices}
        members = sorted(set(self.members))
        if len(ids) < len(self.devices) or list(self.members) != members:
            raise ValueError("a device or a committee member occurs twice in the sum plan")
        if members[-1] >= len(self.devices):
            raise ValueError(f"member index {members[-1]} is out of range")
        return self


class PartHead(Message):
    """The header line that precedes a device's masked values."""

    VERSION: ClassVar[int] = 2

    plan: Sha256
    count: Count = Field(description="number of little-endian uint32 values that follow")
    boxes: tuple[HexBytes, ...] = Field(description="encrypted shares for each committee member")
    checks: HexBytes = Field(description="an 8-byte check value for each seed")
    partners: dict[Id, HexBytes] | None = Field(
        default=None,
        description="a check value for the mask shared with each named partner; sent with `v` 2",
    )


class AgreeOnSum(Message):
    """Request for a committee member to sign the set of devices in a sum."""

    plan: Sha256
    present: tuple[Count, ...]


class SumAgreed(Message):
    """A committee member's signature of the plan and devices, or its reason for refusing."""

    signature: Signature | None = None
    refused: ShortText | None = None


class OpenSum(Message):
    """Request for a committee member's shares, with proof that enough signed the same devices."""

    plan: Sha256
    present: tuple[Count, ...]
    signatures: dict[str, Signature] = Field(
        description="signatures by one-based member number; may be empty if the plan requires all "
        "its devices"
    )
    boxes: tuple[HexBytes, ...] = Field(
        description="this member's encrypted shares from each device in `present`, in order; "
        "with `page`, only their nonces"
    )
    page: Count | None = Field(
        default=None, description="zero-based page of the seeds; only for a plan with `v` 2"
    )


class SumOpened(Message):
    """A committee member's shares of the requested seeds, or its reason for refusing."""

    shares: HexBytes | None = None
    page: Count | None = Field(
        default=None, description="the request's `page`; `shares` then holds the shares' keystream"
    )
    refused: ShortText | None = None


class SumStatus(StrEnum):
    """The status of a secure sum."""

    COLLECTING = "collecting"
    OPENING = "opening"
    ADDED = "added"
    FAILED = "failed"

    @property
    def final(self) -> bool:
        """Whether the sum has ended."""
        return self in (SumStatus.ADDED, SumStatus.FAILED)


class SumState(Message):
    """Retained state of a sum. It expires 7 days after the sum ends."""

    state: SumStatus
    devices: Count = Field(description="number of devices in the plan")
    parts: Count = Field(default=0, description="number of devices that have contributed")
    missing: tuple[Id, ...] = Field(default=(), description="devices that have not contributed")
    excluded: tuple[Id, ...] | None = Field(
        default=None,
        description="devices in `missing` whose inputs arrived but could not be added, as "
        "`message` explains; absent: none",
    )
    unextended: tuple[Id, ...] | None = Field(
        default=None, description="devices whose shorter output truncated the total; absent: none"
    )
    topic: TopicName = Field(description="topic to publish the total to")
    reason: str | None = None
    message: ShortText | None = None
    vouched: bool = Field(
        default=False, description="whether all devices except phones have key certificates"
    )
    min_count: Count | None = Field(
        default=None, description="minimum count of the pooled thresholds; absent: it has none"
    )
