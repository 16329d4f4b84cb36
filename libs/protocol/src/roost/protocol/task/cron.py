"""Computes when a cron expression is due. The caller supplies the time; no clock is read.

Times are wall-clock Unix seconds. Daylight saving time is handled as in Debian's cron: a run
scheduled in a skipped hour happens right after that hour, and a run scheduled in a repeated hour
happens once. An expression whose minute or hour starts with ``*`` follows elapsed time instead.
"""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, tzinfo
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from roost.protocol.task.refusals import SCHEDULE_INVALID
from roost.wire.refusal import RejectedError

MIN_VALID_TIME: Final = 1_735_689_600.0
"""The start of 2025. A wall clock earlier than this has not been set since boot."""
_FIELDS: Final = 5
_NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_WEEKDAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_MONTHS: Final = (
    "jan",
    "feb",
    "mar",
    "apr",
    "may",
    "jun",
    "jul",
    "aug",
    "sep",
    "oct",
    "nov",
    "dec",
)
_NUMBERS: Final = {name: number for number, name in (*enumerate(_WEEKDAYS), *enumerate(_MONTHS, 1))}
_CYCLES: Final = (
    (range(60), (), "minute", "hour"),
    (range(24), (), "hour", "day"),
    (range(1, 32), (), "day", "month"),
    (range(1, 13), _MONTHS, "month", "year"),
    (range(7), _WEEKDAYS, "day", "week"),
)
"""For each field: its values, their names, its unit, and the period after which it restarts."""
_RANGE: Final = re.compile(r"([a-z]{3}|[0-9]{1,2})-([a-z]{3}|[0-9]{1,2})(?:/([1-9][0-9]?))?")
_STEP: Final = re.compile(r"(?:\*|([0-9]{1,2})(?:-([0-9]{1,2}))?)/([1-9][0-9]{0,8})")
_SYNTAX_HINT: Final = (
    "write minute (0-59), hour (0-23), day of month (1-31), month (1-12) and day of week (0-7, "
    "0 and 7 are Sunday), such as '0 3 * * *' for 03:00 every day"
)


def next_run_after(cron: str, zone: str, after: float) -> float:
    """Return the first time later than ``after`` at which a cron expression is due.

    Raises:
        RejectedError: If the expression is malformed or never due, or the time zone is unknown
            (schedule_invalid).
    """
    start = datetime.fromtimestamp(after, _zone(zone))
    for due in _times(cron, start):
        moment = due.timestamp()
        if moment > after:  # a repeated hour can yield times that have already passed
            return moment
    raise RejectedError(SCHEDULE_INVALID, f"cron '{cron}' is not due within 50 years")


def last_run_until(cron: str, zone: str, after: float, until: float) -> float | None:
    """Return when a cron expression was last due in ``(after, until]``, or None.

    This is slow for long intervals.
    """
    last, due = None, next_run_after(cron, zone, after)
    while due <= until:
        last, due = due, next_run_after(cron, zone, due)
    return last


def find_misleading_steps(cron: str) -> list[str]:
    """Return a warning for each cron step that is not the interval it suggests, such as `*/90`."""
    warnings = []
    for field, (values, _, unit, period) in zip(cron.split(), _CYCLES, strict=False):
        for match in filter(None, map(_STEP.fullmatch, field.split(","))):
            first, last = int(match[1] or values.start), int(match[2] or values[-1])
            step = int(match[3])
            is_window = match[2] is not None and last - first + 1 != len(values)
            is_uneven = unit != "day" and not is_window and len(values) % step
            if first <= last and (step > len(values) or is_uneven):
                due = ", ".join(map(str, range(first, last + 1, step)))
                warnings.append(
                    f"'{match[0]}' in cron '{cron}' is not every {step} {unit}s: it runs at {unit} "
                    f"{due} of the {period}, because a step restarts each {period}. List the times "
                    "instead, in several schedules if necessary"
                )
    return warnings


def parse_time(text: str) -> float:
    """Return the Unix time of a result of `format_time`."""
    return datetime.fromisoformat(text).timestamp()


def format_time(moment: float, zone: str) -> str:
    """Format a time as ISO 8601 in the given time zone, including the UTC offset."""
    try:
        tz: tzinfo = _zone(zone)
    except RejectedError:  # a time zone database update may remove a zone
        tz = UTC
    return datetime.fromtimestamp(moment, tz).isoformat(timespec="seconds")


def format_id_timestamp(moment: float) -> str:
    """Format a time as a compact UTC timestamp for use in an id."""
    return datetime.fromtimestamp(moment, UTC).strftime("%Y%m%dT%H%MZ")


def _zone(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        text = f"unknown time zone '{name}'; use a name such as 'Europe/Berlin' or 'UTC'"
        raise RejectedError(SCHEDULE_INVALID, text) from None


def _times(cron: str, start: datetime) -> Iterator[datetime]:
    from cronsim import CronSim, CronSimError  # noqa: PLC0415 - devices parse bindings without it

    fields = _NICKNAMES.get(cron.strip().lower(), cron).split()
    if len(fields) != _FIELDS:
        text = f"cron '{cron}' has {len(fields)} fields, not {_FIELDS}: {_SYNTAX_HINT}"
        raise RejectedError(SCHEDULE_INVALID, text)
    fields = [
        ",".join(_unwrap(term, values, names) for term in field.lower().split(","))
        for field, (values, names, _, _) in zip(fields, _CYCLES, strict=True)
    ]
    try:
        return CronSim(" ".join(fields), start)
    except CronSimError as error:
        raise RejectedError(
            SCHEDULE_INVALID, f"cron '{cron}': {_explain_error(fields, start, error)}"
        ) from None


def _unwrap(term: str, values: range, names: tuple[str, ...]) -> str:
    """Expand a cron range that wraps around, such as `sat-sun`, to a list. Keep other terms."""
    if (match := _RANGE.fullmatch(term)) is None:
        return term
    first, last = (
        _NUMBERS[end] if end in names else int(end) if end.isdigit() else -1
        for end in match.group(1, 2)
    )
    highest = values.stop if names == _WEEKDAYS else values[-1]  # 7 is Sunday too
    if not values.start <= last < first <= highest:
        return term
    listed = [*range(first, values.stop), *range(values.start, last + 1)]
    return ",".join(map(str, listed[:: int(match[3] or 1)]))


def _explain_error(fields: list[str], start: datetime, error: Exception) -> str:
    """Explain a cron parse error, telling a malformed field from a day that the month lacks."""
    from cronsim import CronSim, CronSimError  # noqa: PLC0415 - as above

    try:
        CronSim(" ".join([*fields[:3], "*", fields[4]]), start)
    except CronSimError:
        return f"{str(error).lower()}; {_SYNTAX_HINT}"
    if "day" in str(error):
        return f"month {fields[3]} never has a day {fields[2]}; choose another day"
    return f"{str(error).lower()}; {_SYNTAX_HINT}"
