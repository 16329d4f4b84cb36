"""What the sum server remembers."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

SUM: Final = "sum"
PART: Final = "part"
KEYS: Final = "keys"
ORDER: Final = "order"


class Phase(StrEnum):
    """Where a sum stands."""

    COLLECTING = "collecting"  # devices hand in their parts
    AGREEING = "agreeing"  # members sign which devices are in it: from here on nobody joins
    OPENING = "opening"  # members tell their shares of the masks that are left
    ADDING = "adding"  # the total is made and sent
    ENDED = "ended"


@dataclass(frozen=True, slots=True)
class Sum:
    """One sum.

    Attributes:
        id: Its id.
        plan: The text of its plan, as it was published; empty: there was none.
        topic: Where the total goes.
        keep_s: How long the broker keeps that.
        enough: With how many parts it closes, without the others; None: with all.
        until: When it stops waiting: for parts, later for members.
        phase: Where it stands.
        here: Numbers of the devices whose part is here.
        gone: Numbers of the devices whose task has ended without a part.
        owed: Numbers of those whose task succeeded, and whose part has not come.
        present: Numbers of the devices that are in it, once that is fixed.
        signatures: Of members, by their number from 1.
        answers: Shares of members, by their number from 1, in hexadecimal digits.
        why: What the first device said whose task failed.
        apart: Why devices that handed in are not in it, once that is fixed.
        asked: How often members, or devices without a part, were asked.
        ended_at: When it ended.
        kept: Whether its total is here, to be sent again.
        extension_factor: How many times as long a part must be to extend another; None: none does.
        unextended: Numbers of the devices whose shorter parts truncate the total.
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


@dataclass(frozen=True, slots=True)
class Part:
    """What one device handed in.

    Attributes:
        sum_id: Of which sum.
        device: Its number in the plan.
        file: Where its masked numbers lie.
        offset: Where they begin in there.
        count: How many they are.
        boxes: For each member its shares, in hexadecimal digits.
        checks: By which its seeds are recognised, in hexadecimal digits.
    """

    sum_id: str
    device: int
    file: str
    offset: int
    count: int
    boxes: tuple[str, ...]
    checks: str


def part_id(sum_id: str, device: int) -> str:
    """Return the id of a part's state."""
    return f"{sum_id}/{device}"
