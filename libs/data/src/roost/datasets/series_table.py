"""Reading a table as a time series: its columns, and its rows in order of time."""

from __future__ import annotations

import math
import re
from array import array
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Final

from roost.datasets.calendar_columns import (
    combine_calendar_fields,
    find_calendar_fields,
    has_business_days,
)
from roost.datasets.dataset_mapping import MappingUpdate
from roost.datasets.errors import DatasetError
from roost.datasets.numeric_times import (
    changes_with_most_rows,
    holds_numeric_times,
    parse_compact_dates,
    parse_period,
)
from roost.datasets.recordings import COUNTER_NAME, SOURCE_NAME
from roost.datasets.series_rows import NO_SOURCE, SECONDS_PER_DAY, Series, order_rows
from roost.datasets.table_columns import find_column
from roost.datasets.writer import class_name
from roost.tables import Column, ReadOptions
from roost.tables.importing.quality_checks import marker_notes, sentinel_notes
from roost.tables.importing.row_index import reason_to_drop_as_index
from roost.tables.inference.reader import ColumnNeed, TableFormat, detect_format, read_table
from roost.tables.mappings.stored_options import open_with_mapping
from roost.tables.parsing.columns import CellReader, make_cell_parser
from roost.tables.parsing.dates import is_month
from roost.tables.parsing.numbers import is_missing
from roost.wire.name_lists import quote_names
from roost.wire.notes import Note, NoteLike

NO_TIME: Final = "none"
"""The value of `--time-column` that keeps the rows in file order."""
MAX_VALUES: Final = 100_000_000
"""The limit of a series in memory, where each value takes 8 bytes."""

_TIME_NAME: Final = re.compile(
    r"(?:unix|epoch)?[ _]?(?:time|time[ _]?stamp|date|date[ _]?time|ts|epoch|seconds)"
    r"(?:[ _]?[(\[]?(?:s|ms|us|ns|sec|utc)[)\]]?)?",
    re.IGNORECASE,
)
_UTC_OFFSET: Final = re.compile(r":\d\d[^+-]*([+-])(\d{1,2})(?::?(\d\d))?\s*$")
_NUMERIC: Final = ("number", "yes/no", "empty")
_HOURS_PER_DAY: Final = 24
_BATCH_ROWS: Final = 10_000


class _ColumnSink:
    """A consumer that stores the parsed values of a table's columns."""

    def __init__(self, leave_out: frozenset[str], source: str | None, time: str | None) -> None:
        self._leave_out, self._source, self._time = leave_out, source, time

    def is_key(self, column: Column) -> bool:
        """Return whether a column may identify a row's source or recording."""
        if self._source == NO_SOURCE:
            return False
        if column.kind == "number" and COUNTER_NAME.fullmatch(column.name):
            return True
        if self._source:
            return column is self.form.columns[find_column(self.form, self._source)]
        return column.kind == "words" or bool(SOURCE_NAME.fullmatch(column.name))

    def begin(self, form: TableFormat) -> None:
        self.form = form
        self.values = [array("d") for _ in form.columns]
        self.with_offsets: set[str] = set()
        self.period_names: dict[float, str] = {}
        has_time = self._time and self._time != NO_TIME
        self._clock = form.columns[find_column(form, self._time or "")] if has_time else None

    def wants(self, column: Column) -> ColumnNeed:
        if column is self._clock and column.kind in ("words", "text"):
            return lambda cells: [self._read_period(column, cell) for cell in cells]
        if column.kind == "text" or column.name in self._leave_out:
            return "keys" if self.is_key(column) else None
        return self._make_utc_parser(column) if column.kind == "date" else "values"

    def _read_period(self, column: Column, cell: str) -> float:
        period = math.nan if is_missing(cell) else parse_period(cell)
        if period is None:
            raise _unreadable_time_error(column)
        self.period_names[period] = cell.strip()
        return period

    def _make_utc_parser(self, column: Column) -> CellReader:
        parse_local = make_cell_parser(column, self.form.decimal, self.form.dates)

        def parse(cells: Sequence[str]) -> list[float] | None:
            days, offsets = parse_local(cells), list(map(_parse_offset_days, cells))
            if days is None or not any(offsets):
                return days
            self.with_offsets.add(column.name)
            return [day - offset for day, offset in zip(days, offsets, strict=True)]

        return parse

    def take(self, columns: Sequence[array[float]]) -> None:
        for stored, batch in zip(self.values, columns, strict=True):
            stored.extend(batch)
        if sum(map(len, self.values)) > MAX_VALUES:
            raise DatasetError(
                f"{self.form.source.path.name} has more than {MAX_VALUES:,} values, which is too "
                "many for a time series; select columns with --columns, or import a shorter period"
            )

    def end(self) -> None:
        pass


def _unreadable_time_error(column: Column) -> DatasetError:
    return DatasetError(
        f"cannot read column {column.name!r} as dates, times or numbers; fix it, or use "
        f"--time-column {NO_TIME} if the rows are in order"
    )


def _parse_offset_days(cell: str) -> float:
    """Return the UTC offset at the end of a timestamp, in days; 0 if it has none."""
    if (match := _UTC_OFFSET.search(cell)) is None:
        return 0
    hours = int(match[2]) + int(match[3] or 0) / 60
    return (-hours if match[1] == "-" else hours) / _HOURS_PER_DAY


def read_series(
    path: Path,
    options: ReadOptions,
    columns: Sequence[str] = (),
    time: str | None = None,
    source: str | None = None,
    mapping: MappingUpdate | None = None,
) -> Series:
    """Read a time series from a table.

    Args:
        path: The file.
        options: How to read it. Its `label` is the column of classes, if any.
        columns: The columns to read, in order; empty reads all numeric ones.
        time: The time column, or `NO_TIME`; None detects it.
        source: The column that identifies each row's source, or `NO_SOURCE`; None detects it.
        mapping: Supplies the stored options, and records the ones that were used.

    Raises:
        TableError: If the file is not a table, or a column is missing or not numeric.
        OSError: If the file cannot be read.
    """
    given, mapping = options, mapping or MappingUpdate("series")
    with open_with_mapping(path, mapping.stored, given) as opened:
        table = opened.path
        time = time or mapping.column("time_column", opened)
        source = source or mapping.column("source_column", opened)
        options = _restrict_options(table, opened.options, columns, time)
        sink = _ColumnSink(options.leave_out, source, time)
        read_table(table, options, sink)
        form = sink.form
        label = find_column(form, options.label) if options.label else None
        wanted = [find_column(form, name) for name in columns]
        clock = _find_time_columns(form, time, {*wanted, label}, options.leave_out)
        notes: list[NoteLike] = [*opened.notes(form)]
        wanted = wanted or _find_numeric_columns(sink, {*clock, label}, options.leave_out, notes)
    names = columns or [form.name(at) for at in wanted]
    series = Series({name: sink.values[at] for name, at in zip(names, wanted, strict=True)})
    units = {name: form.columns[at].unit for name, at in zip(names, wanted, strict=True)}
    if source and source != NO_SOURCE:
        source = form.name(find_column(form, source))
    series.notes, series.period_names = notes, sink.period_names
    series.keys = {
        form.name(at): sink.values[at][:]
        for at, column in enumerate(form.columns)
        if sink.is_key(column) and (at not in (label, *clock) or form.name(at) == source)
    }
    for at in wanted:
        notes += _check_values(form.columns[at], sink.values[at], path.name)
    if label is not None:
        series.labels = _read_labels(form.columns[label], sink.values[label])
        notes += marker_notes([form.columns[label]])
    fields = _find_calendar(form, time, clock, options)
    if combined := _set_calendar_times(series, sink, fields, clock, source):
        clock = combined
    elif clock:
        _set_times(
            series, [(form.columns[at], sink.values[at]) for at in clock], is_requested=bool(time)
        )
        series.is_utc = form.columns[clock[0]].name in sink.with_offsets
    if clock:
        used = " and ".join(repr(form.name(at)) for at in clock)
        notes += [] if time else [f"the time is in {used} (override with --time-column)"]
    sources = order_rows(series, source)
    notes += mapping.record(
        opened,
        form,
        given,
        time_column=time or (form.name(clock[0]) if clock and not combined else None),
        source_column=source or (sources[0] if len(sources) == 1 else None),
    )
    for name in sources:
        if not columns and len(series.columns) > 1:
            series.columns.pop(name, None)
    if not clock and time is None:
        notes.append(
            "no time column was found, so rows stay in file order (override with --time-column)"
        )
        series.time_candidates = _find_time_candidates(
            sink, {options.label, *sources, *opened.options.leave_out}, wanted if columns else ()
        )
    series.units = tuple(units[name] for name in series.columns)
    return series


def _find_time_candidates(
    sink: _ColumnSink, taken: set[str], inputs: Sequence[int]
) -> tuple[str, ...]:
    """Return the columns without another role that could contradict the order of the rows."""
    form = sink.form
    names = {at: form.name(at) for at in range(len(form.columns)) if form.name(at) not in taken}
    if len(names) == 1 or any(COUNTER_NAME.fullmatch(column.name) for column in form.columns):
        return ()
    return tuple(
        name
        for at, name in names.items()
        if at not in inputs and _may_reorder(form.columns[at], sink.values[at])
    )


def _may_reorder(column: Column, values: array[float]) -> bool:
    """Return whether a column changes like a clock, and is not known to be ascending."""
    steps = [round(b - a, 6) for a, b in pairwise(values[:_BATCH_ROWS])]
    if column.kind in ("text", "words"):
        return 2 * steps.count(0) <= len(steps)
    is_regular = any(step and 2 * n > len(steps) + 1 for step, n in Counter(steps).items())
    return (is_regular or max(steps, default=0) < 0) and any(b < a for a, b in pairwise(values))


def _restrict_options(
    table: Path, options: ReadOptions, columns: Sequence[str], time: str | None
) -> ReadOptions:
    """Read the label as words, and leave out unused columns so that they raise no questions."""
    form = detect_format(table, options, only=frozenset(), known=columns)
    if form.layout.doubtful:
        return options  # Reading asks whether there is a header.
    if options.label:
        label = form.name(find_column(form, options.label))
        options = replace(options, label=label, words=options.words | {label})
    if not columns:
        for name in options.leave_out:
            find_column(form, name)
        return options
    used = {find_column(form, name) for name in (*columns, *filter(None, [options.label]))}
    clock = _find_time_columns(form, time, used, options.leave_out)
    used |= {*clock, *_find_calendar(form, time, clock, options).values()}
    unused = {column.name for at, column in enumerate(form.columns) if at not in used}
    return replace(options, leave_out=frozenset(unused - {form.columns[at].name for at in used}))


def _find_time_columns(
    form: TableFormat,
    requested: str | None,
    taken: set[int] | set[int | None],
    skip: frozenset[str],
) -> list[int]:
    """Return the time column, followed by a time of day if that is in a separate column."""
    if requested == NO_TIME:
        return []
    free = {at: c for at, c in enumerate(form.columns) if at not in taken and c.name not in skip}
    dates, times = ([at for at, c in free.items() if c.kind == kind] for kind in ("date", "time"))
    named = [
        at
        for at, column in free.items()
        if column.kind in ("number", "words", "text") and _TIME_NAME.fullmatch(column.name)
    ]
    block = next(form.source.iter_row_blocks(form.layout))
    cells = {at: list(filter(None, map(str.strip, block[at]))) for at in free}
    months = [at for at in dates if cells[at] and all(map(is_month, cells[at]))]
    dates = [at for at in dates if at not in months]
    named += [at for at in months if changes_with_most_rows(cells[at])]
    named += [at for at, column in free.items() if holds_numeric_times(column.name, cells[at])]
    found = [find_column(form, requested)] if requested else [*dates, *times, *named][:1]
    if found and dates and times and found[0] in (dates[0], times[0]):
        return [dates[0], times[0]]
    return found


def _find_calendar(
    form: TableFormat, requested: str | None, clock: Sequence[int], options: ReadOptions
) -> dict[str, int]:
    """Return the columns of a date's fields, unless another column holds the time."""
    fields = find_calendar_fields(form.columns, options.leave_out)
    return fields if requested != NO_TIME and {*clock} <= {*fields.values()} else {}


def _set_calendar_times(
    series: Series,
    sink: _ColumnSink,
    fields: dict[str, int],
    clock: Sequence[int],
    source: str | None,
) -> list[int]:
    """Set the times from fields that include any `clock` column; return their columns, if any."""
    sources = [
        v for name, v in series.keys.items() if name == source or SOURCE_NAME.fullmatch(name)
    ]
    values = {field: (sink.form.columns[at], sink.values[at]) for field, at in fields.items()}
    names, times = combine_calendar_fields(values, sources) or ([], None)
    used = [fields[name] for name in names]
    if not {*clock} < {*used}:
        return []
    series.times, series.has_dates = times, "year" in names
    series.has_business_days = has_business_days(times or ())
    for at in used:
        if sink.form.name(at) != source:
            series.keys.pop(sink.form.name(at), None)
    return used


def _find_numeric_columns(
    sink: _ColumnSink, taken: set[int | None], skip: frozenset[str], notes: list[NoteLike]
) -> list[int]:
    form, numeric, others = sink.form, [], []
    for at, column in enumerate(form.columns):
        if at in taken or column.name in skip or (column.kind == "empty" and not column.name):
            continue
        is_index = reason_to_drop_as_index(form, at, sink.values[at])
        if column.kind in ("number", "yes/no") and not is_index:
            numeric.append(find_column(form, form.name(at)))
        else:
            others.append(form.name(at))
    if not numeric:
        raise DatasetError(f"{form.source.path.name} has no column of numbers besides its time")
    if others:
        notes.append(f"left out, since they hold no readings: {quote_names(others)}")
    return numeric


def _check_values(column: Column, values: array[float], file: str) -> list[Note]:
    """Check that a column has numbers, and return notes about any that may mean "missing"."""
    if column.kind not in _NUMERIC:
        raise DatasetError(f"{file}: column {column.name!r} must hold numbers, not {column.kind}")
    for start in range(0, len(values), _BATCH_ROWS):
        column.update_statistics(tuple(values[start : start + _BATCH_ROWS]))
    if not column.count:
        raise DatasetError(f"{file}: column {column.name!r} has no values")
    return list(sentinel_notes([column]))


def _read_labels(column: Column, codes: array[float]) -> list[str | None]:
    if column.kind != "words":
        raise DatasetError(f"the label {column.name!r} is empty, or has too many distinct values")
    names = [class_name(word) for word in column.words]
    return [None if math.isnan(code) else names[int(code)] for code in codes]


def _set_times(
    series: Series, clock: Sequence[tuple[Column, array[float]]], *, is_requested: bool
) -> None:
    column, times = clock[0]
    has_periods = is_requested and column.kind in ("words", "text")
    if column.kind not in ("date", "time", "number") and not has_periods:
        raise _unreadable_time_error(column)
    days = parse_compact_dates(times) if column.kind == "number" else None
    times, has_dates = days or times, column.kind == "date" or bool(days)
    if has_dates:
        has_clock = any(day % 1 > 0 for day in times)
        if len(clock) > 1 and not has_clock:
            pairs = zip(times, clock[1][1], strict=True)
            times = array("d", (day + hours / _HOURS_PER_DAY for day, hours in pairs))
        # Fractions of days are exact to about a microsecond.
        times = array("d", (round(day * SECONDS_PER_DAY, 5) for day in times))
    elif column.kind == "time":
        times = _count_past_midnight(times)
    series.times, series.has_dates = array("d", times), has_dates


def _count_past_midnight(hours: array[float]) -> array[float]:
    """Add a day to times of day whenever they go back by more than half a day."""
    result, offset, previous = array("d"), 0, math.nan
    for value in hours:
        if previous - value > _HOURS_PER_DAY / 2 and previous <= _HOURS_PER_DAY:
            offset += _HOURS_PER_DAY
        result.append(value + offset)
        previous = previous if math.isnan(value) else value
    return result
