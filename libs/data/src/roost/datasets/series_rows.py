"""The rows of a time series, and their order (rules DATASET-032, DATASET-034 and DATASET-037)."""

from __future__ import annotations

import datetime as dt
import math
from array import array
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import accumulate, chain, pairwise
from typing import Final

from roost.datasets import recordings
from roost.wire.name_lists import quote_names
from roost.wire.notes import Note, NoteLike

NO_SOURCE: Final = "none"
"""The value of `--source` that treats all rows as one recording."""
SECONDS_PER_DAY: Final = 86_400
_CLOCK_CHANGE_S: Final = (1200, 3600)
"""The range of the step back when daylight saving time ends: an hour less the usual step."""


@dataclass
class Series:
    """A time series in memory, sorted by recording and then by time.

    Attributes:
        columns: The values of each column, by name; NaN is missing.
        times: The time of each row; None if the table has no time column.
        has_dates: Whether the times are seconds since 1970.
        is_utc: Whether the times were converted to UTC, rather than kept in the file's time zone.
        units: The unit of each column; an empty string if the file states none.
        labels: The class of each row, or None for a row without one; empty without a label column.
        notes: Findings to report.
        keys: The values of the columns that may identify a row's source or recording.
        breaks: The first row of each recording except the first.
        has_business_days: Whether windows may span nights, weekends and holidays.
        time_candidates: The columns that could hold the time, if none was recognized or specified.
        period_names: The text of each time that numbers a week or a quarter.
    """

    columns: dict[str, array[float]]
    times: array[float] | None = None
    has_dates: bool = False
    is_utc: bool = False
    units: tuple[str, ...] = ()
    labels: list[str | None] = field(default_factory=list)
    notes: list[NoteLike] = field(default_factory=list)
    keys: dict[str, array[float]] = field(default_factory=dict)
    breaks: list[int] = field(default_factory=list)
    has_business_days: bool = False
    time_candidates: tuple[str, ...] = ()
    period_names: dict[float, str] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(next(iter(self.columns.values())))

    def format_time(self, row: int) -> str:
        """Return a row's time, or else its number, and its recording if there are several."""
        recording = f" in recording {bisect_right(self.breaks, row) + 1}" if self.breaks else ""
        return self._format_clock(row) + recording

    def _format_clock(self, row: int) -> str:
        if self.times is None:
            return f"row {row + 1}"
        if not self.has_dates:
            return self.period_names.get(self.times[row], f"{self.times[row]:.15g}")
        epoch = dt.datetime(1970, 1, 1, tzinfo=dt.UTC if self.is_utc else None)
        return (epoch + dt.timedelta(seconds=self.times[row])).isoformat(" ")

    def select_rows(self, rows: Sequence[int]) -> None:
        """Keep only these rows, in this order."""
        for values in (
            *self.columns.values(),
            *self.keys.values(),
            *([self.times] if self.times else []),
        ):
            values[:] = array("d", (values[row] for row in rows))
        self.labels = self.labels and [self.labels[row] for row in rows]


def order_rows(series: Series, source: str | None) -> list[str]:
    """Sort the rows by recording and time, and return the columns that identify their sources.

    Args:
        series: The series, in file order.
        source: One of its `keys`, or `NO_SOURCE`; None detects the sources.
    """
    times = series.times
    if times is not None:
        if untimed := sum(map(math.isnan, times)):
            series.notes.append(f"rows skipped because they have no time: {untimed}")
            series.select_rows([row for row, time in enumerate(times) if not math.isnan(time)])
        if series.has_dates and not series.is_utc:
            _skip_repeated_hours(series, times)
    names, groups = _find_sources(series, source)
    is_unsorted = times and any(times[b] < times[a] for rows in groups for a, b in pairwise(rows))
    parts = groups if source == NO_SOURCE else _find_recordings(series, groups)
    if times and is_unsorted:
        if len(parts) == len(groups):
            series.notes.append("the rows were not in order of time, and are now sorted")
        parts = [sorted(rows, key=times.__getitem__) for rows in parts]
    series.keys = {}
    if is_unsorted or len(parts) > 1:
        series.select_rows(array("q", chain.from_iterable(parts)))
    series.breaks = list(accumulate(map(len, parts[:-1])))
    return names


def _find_sources(series: Series, source: str | None) -> tuple[list[str], list[Sequence[int]]]:
    rows = range(len(series))
    if source == NO_SOURCE:
        return [], [rows]
    if source:
        return [source], recordings.group_rows(series.keys[source], rows)
    keys = {k: v for k, v in series.keys.items() if not recordings.COUNTER_NAME.fullmatch(k)}
    names, groups = recordings.split_by_source(keys, series.columns, rows)
    if names:
        series.notes.append(
            Note.warning(
                f"the table has {len(groups)} sources in {quote_names(names)}, and each "
                "window stays within one. If they measure different quantities, give each its own "
                f"column or file (override with --source COLUMN or --source {NO_SOURCE})"
            )
        )
    return names, groups


def _find_recordings(series: Series, groups: list[Sequence[int]]) -> list[Sequence[int]]:
    times, readings = series.times, series.columns.values()
    counter = next(filter(recordings.COUNTER_NAME.fullmatch, series.keys), None)
    if times is not None:
        splits = [recordings.split_at_restarts(times, readings, rows) for rows in groups]
    elif counter:
        splits = [recordings.split_at_counter(series.keys[counter], rows) for rows in groups]
    else:
        return groups
    if restarts := [rows[0] for parts in splits for rows in parts[1:]]:
        series.notes.append(
            Note.warning(
                f"restarts of {'the time' if times else repr(counter)}: {len(restarts)}, first in "
                f"row {min(restarts) + 1}. Each begins a new recording, and no window spans two "
                f"(override with --source {NO_SOURCE})"
            )
        )
    return list(chain.from_iterable(splits))


def _skip_repeated_hours(series: Series, times: array[float]) -> None:
    """Skip local times that a clock change repeats, since sorting would interleave their rows."""
    least, most = _CLOCK_CHANGE_S
    changes = []
    for row, (before, after) in enumerate(pairwise(times)):
        if after < before:
            if not (least <= before - after <= most and times[0] < after and before < times[-1]):
                return  # The rows are unsorted for another reason.
            changes.append((row, after, before))
            if len(changes) > 1 + (times[-1] - times[0]) / (300 * SECONDS_PER_DAY):
                return  # Clocks go back once a year.
    if not changes:
        return
    kept = array("q", range(len(times)))
    for _, start, end in changes:
        kept = array("q", (row for row in kept if not start <= times[row] <= end))
    series.notes.append(
        f"rows skipped because the clock goes back, first at {series.format_time(changes[0][0])}: "
        f"{len(times) - len(kept)}. Add UTC offsets to the times to keep them"
    )
    series.select_rows(kept)
