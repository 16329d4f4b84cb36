"""Scheduled rounds: whether a round is due, and when the next one is (RULE-007 ff.).

The wall clock may be adjusted at any time, so the schedule is re-evaluated at every reading.
"""

from dataclasses import dataclass, replace
from typing import Final

from roost.coordinator.core.experiment.state import ScheduleState
from roost.protocol.round.messages import ExperimentStart
from roost.protocol.round.planning.request_validation import find_schedule_error
from roost.protocol.task.cron import MIN_VALID_TIME, format_time, next_run_after

CLOCK_CHECK_INTERVAL_S: Final = 60.0
"""The longest interval between clock readings, which bounds the delay in noticing a jump."""
_DEFAULT_START_WINDOW_S: Final = 3600.0
_CLOCK_CORRECTION_S: Final = 3 * 3600.0
"""As in cron, a larger backward jump is a clock correction, and earlier runs are disregarded."""
_MIN_WAIT_S: Final = 0.1
_DEFAULT_SKIP_REASON: Final = (
    "the coordinator was not running, or the previous round had not finished"
)


@dataclass(frozen=True, slots=True)
class RoundStartDelay:
    """The reason why no round can start now, and the number of seconds until the next check."""

    reason: str
    seconds: float = CLOCK_CHECK_INTERVAL_S


def advance_schedule(
    table: ScheduleState, request: ExperimentStart, wall: float
) -> tuple[ScheduleState, RoundStartDelay | None]:
    """Check an experiment's cron schedule against the wall-clock time `wall`.

    Return the new schedule state and the delay, which is None if a round is due.
    """
    if wall < MIN_VALID_TIME:
        return table, RoundStartDelay(
            "waiting for the coordinator's clock to be set: it shows a date before 2025"
        )
    if (
        reason := find_schedule_error(request)
    ) is not None:  # A software update may remove a time zone.
        return table, RoundStartDelay(f"waiting on an invalid schedule: {reason}")
    cron, zone, served = request.cron or "", request.zone or "UTC", table.served
    if served is None or served > wall + _CLOCK_CORRECTION_S:
        served = wall
    earliest, due = (
        wall - (request.within_s or _DEFAULT_START_WINDOW_S),
        next_run_after(cron, zone, served),
    )
    if due <= earliest:
        cause = table.hindrance or _DEFAULT_SKIP_REASON
        left_out = f"skipped the round at {format_time(due, zone)}: {cause}"
        table = ScheduleState(left_out=left_out)
        served, due = earliest, next_run_after(cron, zone, earliest)
    if due <= wall:
        return replace(table, served=served, next_at=None), None
    table = replace(table, served=served, next_at=format_time(due, zone), hindrance=None)
    reason = "; ".join(filter(None, (f"waiting until {table.next_at}", table.left_out)))
    return table, RoundStartDelay(reason, min(max(due - wall, _MIN_WAIT_S), CLOCK_CHECK_INTERVAL_S))
