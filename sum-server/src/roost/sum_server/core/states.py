"""The sum server's stored states."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.protocol.task.secure_sum.sum_thresholds import SumThresholds
from roost.protocol.task.secure_sum.sums import DeviceKeys
from roost.sum_server.core.events import SumRequested

SUM: Final[Kind["Sum"]] = Kind("sum")
PART: Final[Kind["Part"]] = Kind("part")
SEGMENT: Final[Kind["Segment"]] = Kind("segment")
KEYS: Final[Kind[DeviceKeys]] = Kind("keys")
ORDER: Final[Kind[SumRequested]] = Kind("order")


class Phase(StrEnum):
    """The phase of a sum."""

    COLLECTING = "collecting"  # devices submit their masked inputs
    AGREEING = "agreeing"  # the device list is final, and committee members sign it
    OPENING = "opening"  # committee members reveal their shares of the remaining masks
    ADDING = "adding"  # the total is computed and published
    ENDED = "ended"


@dataclass(frozen=True, slots=True)
class Sum:
    """The state of one secure sum.

    Attributes:
        id: The sum's ID.
        plan: The published text of its plan, or empty if it has none.
        topic: The topic for the total.
        keep_s: How long the broker retains the total.
        enough: The number of parts at which it closes early, or None to wait for all.
        until: The current deadline: for parts, then for committee members, then for deletion.
        phase: The current phase.
        here: The indexes of the devices whose part has arrived.
        gone: The indexes of the devices whose task ended without a part.
        owed: The indexes of the devices whose task succeeded before their part arrived.
        present: The indexes of the included devices, once that list is final.
        signatures: The members' signatures, by 1-based member number.
        answers: The members' shares in hex, by 1-based member number.
        why: The error message of the first device whose task failed.
        apart: Why some submitted parts were excluded, once the device list is final.
        asked: How many times requests were sent to members, or to devices with a missing part.
        ended_at: When the sum ended.
        kept: Whether its total is stored and can be resent.
        extension_factor: How many times as long a part must be to extend another; None: none does.
        unextended: The indexes of the devices whose shorter parts truncate the total.
        on_demand: Whether large parts and a large total are sent on demand.
        thresholds: The pooled thresholds for the total, or None.
        outdated: A notice about the devices that restrict the sum to plan version 1, or None.
        pages: The pages of incomplete answers in hex, by `page_key`.
        segments: The names of the segments that hold a large sum's bulk. Empty after `load_sum`.
        awaits_committee: Whether committee members may respond until the deadline for parts.
        is_transient: Whether it is deleted when its request is cleared.
        skips_agreement: Whether its committee is asked for shares without signing the device list.
        latest_follow_up: The id of the latest further sum that its tasks run, or None.
    """

    id: str
    plan: str
    topic: str
    keep_s: float | None
    until: float
    enough: int | None = None
    phase: Phase = Phase.COLLECTING
    here: frozenset[int] = frozenset()
    gone: frozenset[int] = frozenset()
    owed: frozenset[int] = frozenset()
    present: tuple[int, ...] = ()
    signatures: dict[str, str] = field(default_factory=dict)
    answers: dict[str, str] = field(default_factory=dict)
    why: str | None = None
    apart: str | None = None
    asked: int = 0
    ended_at: float | None = None
    kept: bool = False
    extension_factor: int | None = None
    unextended: tuple[int, ...] = ()
    on_demand: bool = False
    thresholds: SumThresholds | None = None
    outdated: str | None = None
    pages: dict[str, str] = field(default_factory=dict)
    segments: tuple[str, ...] = ()
    awaits_committee: bool = False
    is_transient: bool = False
    skips_agreement: bool = False
    latest_follow_up: str | None = None


@dataclass(frozen=True, slots=True)
class Segment:
    """A separately stored portion of a large sum's fields, which `Sum` describes."""

    plan: str = ""
    here: frozenset[int] = frozenset()
    gone: frozenset[int] = frozenset()
    owed: frozenset[int] = frozenset()
    answers: dict[str, str] = field(default_factory=dict)
    pages: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Part:
    """One device's masked input.

    Attributes:
        sum_id: The sum's ID.
        device: The device's index in the plan.
        file: The name of the file with the masked values.
        offset: The byte offset of the values in the file.
        count: The number of values.
        boxes: The encrypted shares for each committee member, in hex.
        checks: The check values of its seeds, in hex.
        partners: The check value of its mask with each named partner, by device ID.
    """

    sum_id: str
    device: int
    file: str
    offset: int
    count: int
    boxes: tuple[str, ...]
    checks: str
    partners: dict[str, str] = field(default_factory=dict)


def page_key(member: int, page: int) -> str:
    """Return the key of one page of a committee member's answer."""
    return f"{member}/{page}"


def masked_input_id(sum_id: str, device: int) -> str:
    """Return the id under which one device's masked input for a sum is stored."""
    return f"{sum_id}/{device}"
