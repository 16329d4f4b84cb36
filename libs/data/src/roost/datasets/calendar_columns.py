"""Combining columns such as year, month and day into one time (rule DATASET-039)."""

from __future__ import annotations

import datetime as dt
import math
import re
from array import array
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from statistics import median_low
from typing import Final

from roost.datasets.recordings import Values
from roost.datasets.series_rows import SECONDS_PER_DAY
from roost.tables import Column
from roost.tables.parsing.dates import month_number

_NAMES: Final = {
    "year": "year|yr|yyyy|yy|jahr|année|annee|año|ano|anno|jaar|年",
    "month": "month|mon|mo|mm|mnth|monat|mois|mes|mês|mese|maand|月",
    "quarter": "quarter|qtr|quartal",
    "day": "day|dy|dd|day[ _]?of[ _]?month|tag|jour|día|dia|giorno|dag|日",
    "ordinal": "doy|yday|day[ _]?of[ _]?year",
    "hour": "hour|hr|hh|stunde|heure|hora|ora|uur",
    "minute": "minute|min|mi|mn|mm|minuto",
    "second": "second|sec|ss|sekunde",
    "hhmm": "time|hhmm",
}
_RIVALS: Final = {"min": "max minute", "mn": "mx minute", "sec": "second", "hr": "hour"}
"""Abbreviations that name a reading if the table also has one of these columns."""
_DATES: Final = ("year month day", "year ordinal", "year day")
_CLOCKS: Final = ("clock", "hour minute second", "hour minute", "hour", "hhmm", "")
_COMBINATIONS: Final = (
    *(f"{date} {clock}" for date in _DATES for clock in _CLOCKS),
    *("year month", "year quarter", "year", "day hhmm", "ordinal hhmm"),
)
"""The fields that can form a time, most precise first."""
_LIMITS: Final = {"ordinal": 366, "hour": 24, "minute": 59, "second": 60}
_YEARS: Final = range(1500, 2200)
_MAX_UNUSABLE: Final = 0.05
"""The fraction of rows that may lack a time, or repeat that of the previous row."""
_MIN_REGULARITY: Final = 0.5
_MIN_BUSINESS_DAYS: Final = 10
_EPOCH: Final = dt.date(1970, 1, 1).toordinal()


def find_calendar_fields(columns: Sequence[Column], skip: Collection[str]) -> dict[str, int]:
    """Return the index of the column for each field of a date or time, such as `year`."""
    fields: dict[str, int] = {}
    header = {column.name.lower() for column in columns}
    for at, column in enumerate(columns):
        if header.intersection(_RIVALS.get(column.name.lower(), "").split()):
            continue
        matches = [f for f, names in _NAMES.items() if re.fullmatch(names, column.name.lower())]
        if column.kind == "time":
            matches = ["clock"]
        elif column.kind != "number":
            matches = [f for f in matches if f in ("month", "quarter") and column.kind == "words"]
        if column.name not in skip and (unused := [f for f in matches if f not in fields]):
            fields[unused[0]] = at
    return fields if any(set(names.split()) <= fields.keys() for names in _COMBINATIONS) else {}


def combine_calendar_fields(
    fields: Mapping[str, tuple[Column, Values]], sources: Sequence[Values]
) -> tuple[list[str], array[float]] | None:
    """Return the fields that form a time, and its seconds; None if none tells the rows apart.

    Args:
        fields: The column of each field, with its values.
        sources: The columns that identify a row's source. Different sources may share a time.
    """
    numbers = {field: _as_numbers(*column) for field, column in fields.items()}
    for field in ("minute", "second"):
        if any(value % 1 > 0 for value in numbers.get(field, ())):
            del numbers[field]
    candidates = _usable_combinations(numbers, sources)
    if (finest := next(candidates, None)) is None:
        return None
    names, times, unusable = finest
    while names[-1] in ("hour", "minute", "second") and (coarser := next(candidates, None)):
        fewer_names, coarse_times, coarse_unusable = coarser
        regularity = _regularity(times)
        # A field that only disturbs regular times is a reading, such as a minimum named `min`.
        if (
            {*fewer_names} < {*names}
            and _regularity(coarse_times) > max(regularity, _MIN_REGULARITY)
            and (coarse_unusable <= unusable or regularity < _MIN_REGULARITY)
        ):
            names, times, unusable = coarser
    return names, times


def has_business_days(times: Iterable[float]) -> bool:
    """Return whether times, in seconds, skip the same one or two days of every week."""
    days = {time // SECONDS_PER_DAY for time in times if not math.isnan(time)}
    return len(days) >= _MIN_BUSINESS_DAYS and len({day % 7 for day in days}) in (5, 6)


def find_reopenings(times: Values, rows: range, tolerance: float) -> Iterator[int]:
    """Yield the rows that follow a night, weekend or holiday, as opposed to an outage.

    Apart from whole days, such a break is at most `tolerance` seconds longer than is usual after
    its weekday.
    """
    weekdays: dict[float, dict[int, float]] = defaultdict(dict)
    for row in rows[1:]:
        last_day, closing = divmod(times[row - 1], SECONDS_PER_DAY)
        day, opening = divmod(times[row], SECONDS_PER_DAY)
        if last_day < day < last_day + 7:
            weekdays[last_day % 7][row] = opening - closing
    for nights in weekdays.values():
        limit = median_low(nights.values()) + tolerance
        yield from (row for row, night in nights.items() if night <= limit)


def _regularity(times: Iterable[float]) -> float:
    """Return the fraction of the steps between distinct times that have the most common length."""
    distinct = sorted({time for time in times if not math.isnan(time)})
    steps = Counter(round(later - earlier) for earlier, later in pairwise(distinct))
    return max(steps.values()) / steps.total() if steps else 0


def _usable_combinations(
    numbers: Mapping[str, Values], sources: Sequence[Values]
) -> Iterator[tuple[list[str], array[float], int]]:
    """Yield the fields that tell the rows apart, their times, and the number of unusable rows."""
    repetitive: set[str] = set()
    for names in map(str.split, _COMBINATIONS):
        if not {*names} <= numbers.keys() or ("month" in numbers and names[:2] == ["year", "day"]):
            continue
        if {*names} < repetitive:
            continue
        rows = zip(*(numbers[name] for name in names), strict=True)
        times = array("d", (_to_seconds(dict(zip(names, row, strict=True))) for row in rows))
        repeats = sum(
            all(values[row] == values[row - 1] for values in (times, *sources))
            for row in range(1, len(times))
        )
        unusable = repeats + sum(map(math.isnan, times))
        if repeats > _MAX_UNUSABLE * len(times):
            repetitive = {*names}
        elif unusable <= _MAX_UNUSABLE * len(times) and _is_ordered_enough(names, times):
            yield names, times, unusable


def _is_ordered_enough(names: Sequence[str], times: Iterable[float]) -> bool:
    """Rule out a year that is an attribute, and days without a year that restart each month."""
    rises, falls = (sum(sign * (b - a) > 0 for a, b in pairwise(times)) for sign in (1, -1))
    if "year" not in names:
        return not (rises and falls)
    return len(names) > 1 or 3 * min(rises, falls) < max(rises, falls)


def _as_numbers(column: Column, values: Values) -> Values:
    if column.kind != "words":
        return values
    numbers = [int(w[1]) if re.fullmatch("[Qq][1-4]", w) else month_number(w) for w in column.words]
    return array("d", (v if math.isnan(v) else numbers[int(v)] or math.nan for v in values))


def _to_seconds(row: dict[str, float]) -> float:
    """Return a row's time in seconds, since 1970 if it has a year; NaN if it is invalid."""
    if "hhmm" in row:
        row["hour"], row["minute"] = divmod(row["hhmm"], 100)
    if "day" in row and "month" not in row:
        row["ordinal"] = row.pop("day")
    year, day = row.get("year", 1970), row.get("day", 1)
    month = row.get("month", 3 * row.get("quarter", 1) - 2)
    if year % 1 or month % 1 or day % 1 or int(year) not in _YEARS:
        return math.nan
    if not all(0 <= row.get(field, 0) <= limit for field, limit in _LIMITS.items()):
        return math.nan
    try:
        days = dt.date(int(year), int(month), int(day)).toordinal() - _EPOCH
    except (ValueError, OverflowError):
        return math.nan
    minutes = row.get("clock", row.get("hour", 0)) * 60 + row.get("minute", 0)
    midnight = (days + row.get("ordinal", 1) - 1) * SECONDS_PER_DAY
    return round(midnight + minutes * 60 + row.get("second", 0), 5)
