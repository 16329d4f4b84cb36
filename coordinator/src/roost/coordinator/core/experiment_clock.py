"""Rounds by the clock: whether one may begin now, and when the next may (RULE-007 ff.).

Nothing is planned ahead: the wall clock may be set at any time, so each reading is judged anew.
"""

from dataclasses import dataclass, replace
from typing import Final

from roost.protocol.round.messages import ExperimentStart
from roost.protocol.task import calendar
from roost.wire.refusal import Refused

LOOK_EVERY_S: Final = 60.0
"""So soon a jump of the wall clock is noticed."""
_WITHIN_S: Final = 3600.0
_CORRECTED_S: Final = 3 * 3600.0
"""As for cron, a clock that goes back further was wrong, and what ran by it does not count."""
_SOON_S: Final = 0.1
_NOT_THEN: Final = "the coordinator was not running, or the round before had not ended"


@dataclass(frozen=True, slots=True)
class Timetable:
    """What an experiment remembers of the clock.

    Attributes:
        served: Times up to this moment of the wall clock have had their round, or were left out.
        next_at: The time that it waits for, in words.
        hindrance: Why the round of a time that has come does not begin.
        left_out: Which time had no round since the last one, and why.
    """

    served: float | None = None
    next_at: str | None = None
    hindrance: str | None = None
    left_out: str | None = None


@dataclass(frozen=True, slots=True)
class Wait:
    """That no round may begin now: why, and after how many seconds to look again."""

    why: str
    seconds: float = LOOK_EVERY_S


def problem(order: ExperimentStart) -> str | None:
    """Say why the times of an order cannot be read, or None."""
    if order.cron is None:
        is_stray = order.zone is not None or order.within_s is not None
        return "zone and within_s are for rounds by the clock: say cron, too" if is_stray else None
    try:
        calendar.first_after(order.cron, order.zone or "UTC", calendar.NOT_SET)
    except Refused as refused:
        return refused.detail
    return None


def look(table: Timetable, order: ExperimentStart, wall: float) -> tuple[Timetable, Wait | None]:
    """Return a timetable at a reading of the wall clock, and what it waits for; None: nothing."""
    if wall < calendar.NOT_SET:
        return table, Wait("waits until the coordinator's clock is set: it is before 2025")
    if (why := problem(order)) is not None:  # an update may drop a zone
        return table, Wait(f"waits in vain: {why}")
    cron, zone, served = order.cron or "", order.zone or "UTC", table.served
    if served is None or served > wall + _CORRECTED_S:
        served = wall
    earliest, due = wall - (order.within_s or _WITHIN_S), calendar.first_after(cron, zone, served)
    if due <= earliest:
        left_out = f"{calendar.in_words(due, zone)} had no round: {table.hindrance or _NOT_THEN}"
        table = Timetable(left_out=left_out)
        served, due = earliest, calendar.first_after(cron, zone, earliest)
    if due <= wall:
        return replace(table, served=served, next_at=None), None
    table = replace(table, served=served, next_at=calendar.in_words(due, zone), hindrance=None)
    why = "; ".join(filter(None, (f"waits until {table.next_at}", table.left_out)))
    return table, Wait(why, min(max(due - wall, _SOON_S), LOOK_EVERY_S))
