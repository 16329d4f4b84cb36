"""Private sums: numbers of many devices of which only the total becomes readable."""

from enum import StrEnum
from typing import Annotated, Final, Self

from pydantic import Field, StringConstraints, model_validator
from roost.protocol.task.fields import ShortText, TopicName
from roost.wire.ids import DerivedId, Id, Sha256
from roost.wire.message import Count, Message, Part, Seconds

LEAST: Final = 3
"""Of a sum of two each device knows the other's numbers."""
MOST: Final = 2_000
"""Devices of one sum; more would overflow it."""
ORDER_KEPT_S: Final = 3_600
"""So long after the tasks' deadline the broker keeps an order, for a sum server that was away."""

Point = Annotated[str, StringConstraints(pattern=r"^04[0-9a-f]{128}$")]
"""A public key of P-256, uncompressed, in hexadecimal digits."""
Signature = Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{128}$")]
"""ECDSA over P-256 with SHA-256: r and s, in hexadecimal digits."""
Digits = Annotated[str, StringConstraints(pattern=r"^([0-9a-f]{2})*$")]
"""Bytes in hexadecimal digits."""


class PrivateSum(Part):
    """Lets an output leave its devices only inside a sum."""

    at_least: int = Field(
        default=LEAST, ge=LEAST, le=MOST, description="how many devices must be in it"
    )
    enough: int | None = Field(
        default=None, ge=LEAST, le=MOST, description="close it with so many, without the others"
    )
    limit: float | None = Field(
        default=None,
        gt=0,
        le=1e12,
        description="the output is little-endian float32, no number beyond this; absent: it is "
        "text, numbers with white space between them",
    )
    extension_factor: int | None = Field(
        default=None,
        ge=2,
        le=1_000,
        description="an output that is at least this many times as long as another extends it: "
        "both are added, up to the end of the shorter one; absent: all must be equally long",
    )
    id: DerivedId | None = Field(default=None, description="which sum; the manager fills it in")


class OrderSum(Message):
    """What the manager asks the sum server for, when it launches the tasks."""

    devices: tuple[Id, ...] = Field(min_length=1, max_length=MOST)
    at_least: int = Field(ge=LEAST, le=MOST)
    enough: int | None = Field(default=None, ge=LEAST, le=MOST)
    limit: float | None = Field(default=None, gt=0)
    extension_factor: int | None = Field(default=None, ge=2, le=1_000)
    topic: TopicName = Field(description="where the total goes")
    keep_s: float | None = Field(default=None, gt=0, le=604_800)
    within_s: Seconds = Field(description="seconds until the tasks' deadline")


class Card(Part):
    """A site's word that a signing key is a device's."""

    until: Count = Field(description="when it ends, in Unix seconds")
    signature: Signature = Field(description="of the device's id, its key and `until`")
    registrar: Point = Field(description="the site's key that signed it")
    registrar_until: Count = Field(description="when that one ends, in Unix seconds")
    certificates: tuple[Signature, ...] = Field(
        min_length=1,
        max_length=2,
        description="of the registrar, by the site's authority, and by the one before",
    )


class CardAnswer(Part):
    """What a board gets that asks its site for a card."""

    card: Card | None = Field(description="none: nobody has vouched for this key yet")


class DeviceKeys(Message):
    """Retained public keys of a device, by which others hide their numbers from the server."""

    sign: Point = Field(description="signs which devices a sum has")
    agree: Point = Field(description="makes the secrets that two devices share")
    signature: Signature = Field(description="of `agree`, by `sign`")
    leaves: bool = Field(
        default=False, description="it may be gone once it has handed in, such as a phone"
    )
    card: Card | None = Field(default=None, description="who vouches for `sign`; absent: nobody")


class SummingDevice(Part):
    """A device of a sum, and its keys."""

    id: Id
    sign: Point
    agree: Point
    signature: Signature
    leaves: bool = False
    card: Card | None = None


class SumPlan(Message):
    """Who adds what: retained; its digest goes into every key of the sum, byte for byte."""

    sum_id: DerivedId
    devices: tuple[SummingDevice, ...] = Field(min_length=LEAST, max_length=MOST)
    members: tuple[Count, ...] = Field(
        min_length=LEAST, description="the devices, by their number from 0, that help to open it"
    )
    need: Count = Field(description="how many of them must")
    at_least: int = Field(ge=LEAST, le=MOST)
    limit: float | None = Field(default=None, gt=0)
    pair_chance: float = Field(
        default=1.0, gt=0, le=1, description="how likely two devices share a mask"
    )
    least_pairs: Count = Field(
        default=1, description="devices present with which each one must share a mask"
    )

    @model_validator(mode="after")
    def _adds_up(self) -> Self:
        ids = {each.id for each in self.devices}
        members = sorted(set(self.members))
        if len(ids) < len(self.devices) or list(self.members) != members:
            raise ValueError("a device or a member occurs twice")
        if members[-1] >= len(self.devices):
            raise ValueError(f"there is no device {members[-1]}")
        return self


class PartHead(Message):
    """What a device sends before its masked numbers, on a line of its own."""

    plan: Sha256
    count: Count = Field(description="how many numbers follow, as little-endian uint32")
    boxes: tuple[Digits, ...] = Field(description="for each member its shares, which it can read")
    checks: Digits = Field(description="8 bytes for each seed, by which it is recognised")


class AgreeOnSum(Message):
    """Asks a member to sign which devices are in a sum."""

    plan: Sha256
    present: tuple[Count, ...]


class SumAgreed(Message):
    """A member's signature of plan and devices, or why there is none."""

    signature: Signature | None = None
    refused: ShortText | None = None


class OpenSum(Message):
    """Asks a member for its shares, with the proof that enough members signed the same devices."""

    plan: Sha256
    present: tuple[Count, ...]
    signatures: dict[str, Signature] = Field(description="by the member's number from 1")
    boxes: tuple[Digits, ...] = Field(description="those of the devices present, in their order")


class SumOpened(Message):
    """A member's shares of the seeds that are wanted, or why there are none."""

    shares: Digits | None = None
    refused: ShortText | None = None


class SumStatus(StrEnum):
    """Where a sum stands."""

    COLLECTING = "collecting"
    OPENING = "opening"
    ADDED = "added"
    FAILED = "failed"

    @property
    def final(self) -> bool:
        """Whether nothing follows."""
        return self in (SumStatus.ADDED, SumStatus.FAILED)


class SumState(Message):
    """Retained state of a sum; expires 7 days after its end."""

    state: SumStatus
    devices: Count = Field(description="how many it was planned with")
    parts: Count = Field(default=0, description="how many have handed in")
    missing: tuple[Id, ...] = Field(default=(), description="those that have not")
    unextended: tuple[Id, ...] | None = Field(
        default=None, description="devices whose shorter output truncated the total; absent: none"
    )
    topic: TopicName = Field(description="where the total goes")
    reason: str | None = None
    message: ShortText | None = None
    vouched: bool = Field(default=False, description="whether all devices have cards")
