"""Cutting a time series into windows, and importing them (rules DATASET-030 to DATASET-033)."""

from __future__ import annotations

import math
import statistics
from array import array
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import filterfalse, pairwise
from pathlib import Path
from typing import Final, NamedTuple

from roost.datasets.calendar_columns import find_reopenings
from roost.datasets.dataset_mapping import MappingUpdate
from roost.datasets.errors import DatasetError
from roost.datasets.model_input import ModelInput, Shape, squeeze
from roost.datasets.previews import preview_window
from roost.datasets.series_holdout import split_rows
from roost.datasets.series_rows import Series
from roost.datasets.series_table import NO_TIME, read_series
from roost.datasets.writer import ImportedDataset, check_size, open_dataset
from roost.tables import ReadOptions
from roost.tables.stored_checks import StoredSummary, ValueRange
from roost.wire.name_lists import quote_names

DEFAULT_HOLDOUT: Final = 0.1
DEFAULT_MAX_GAP: Final = 1.5

_MAX_HOLDOUT: Final = 0.5
_MAX_REPEATED: Final = 0.1
"""The fraction of rows with a repeated time above which the table is not a single series."""
_F32_MAX: Final = 3.4028234663852886e38


@dataclass(frozen=True)
class SeriesOptions:
    """The options for cutting a time series into windows.

    Attributes:
        time: The time column, or `none` to keep the file's order; None detects it.
        columns: The input columns, unless the model names them; empty means all numeric ones.
        targets: The columns to forecast, unless the model names them; empty means all.
        window: The number of rows in a sample, if there is no model.
        horizon: The number of rows to forecast, if there is no model.
        stride: The number of rows from one window to the next; None means the model's, or 1.
        holdout: The fraction of final rows to hold out.
        max_gap: The longest step within a window, as a multiple of the median step.
        fill: The longest run of missing values that repeats the previous value.
        source: The column that identifies each row's sensor or recording, or `none` for a single
            recording; None detects it.
    """

    time: str | None = None
    columns: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    window: int = 1
    horizon: int = 0
    stride: int | None = None
    holdout: float = DEFAULT_HOLDOUT
    max_gap: float = DEFAULT_MAX_GAP
    fill: int = 0
    source: str | None = None

    def __post_init__(self) -> None:
        for name, least in (("window", 1), ("stride", 1), ("horizon", 0), ("fill", 0)):
            if getattr(self, name) is not None and getattr(self, name) < least:
                raise DatasetError(f"--{name} must be at least {least}, got {getattr(self, name)}")
        if not 0 <= self.holdout <= _MAX_HOLDOUT:
            raise DatasetError(f"--holdout must be from 0 to {_MAX_HOLDOUT}, got {self.holdout}")
        if not self.max_gap >= 1:
            raise DatasetError(f"--max-gap must be at least 1, got {self.max_gap}")


class WindowLayout(NamedTuple):
    """The arrangement of consecutive rows of some columns in a sample.

    Attributes:
        columns: The columns' names.
        shape: The sample's shape.
        rows: The number of rows.
        time_last: Whether the values are stored column by column.
    """

    columns: tuple[str, ...]
    shape: Shape
    rows: int
    time_last: bool = False

    @classmethod
    def of(
        cls, shape: Shape, columns: Sequence[str], *, prefer_time_last: bool = False
    ) -> WindowLayout:
        """Interpret a shape as rows of `columns`.

        Raises:
            DatasetError: If no axis matches the number of columns.
        """
        axes, count, size = squeeze(shape), len(columns), math.prod(shape)
        if len(axes) <= 1 and size % count == 0:
            return cls(tuple(columns), shape, size // count)
        if len(axes) == 2 and count in axes:  # noqa: PLR2004 - time and columns
            time_last = axes[0] == count and (axes[1] != count or prefer_time_last)
            return cls(tuple(columns), shape, size // count, time_last)
        raise DatasetError(
            f"the model's shape {shape} does not hold rows of the {count} columns "
            f"{quote_names(columns)}; select the columns with --columns or --targets"
        )

    def cut(self, series: Series, start: int) -> array[float]:
        """Return the float32 values of the window that begins at row `start`."""
        count, rows = len(self.columns), self.rows
        values = array("d", [0.0]) * (count * rows)
        for at, name in enumerate(self.columns):
            part = slice(at * rows, (at + 1) * rows) if self.time_last else slice(at, None, count)
            values[part] = series.columns[name][start : start + rows]
        return array("f", values)


def forecast_layout(
    model: ModelInput, inputs: WindowLayout, targets: Sequence[str] = ()
) -> WindowLayout | None:
    """Return the layout of a model's forecast, or None for a classifier or an autoencoder.

    Raises:
        DatasetError: If the targets are not input columns, or do not fit the model's output.
    """
    if model.class_count or (model.is_autoencoder and not targets):
        if targets:
            raise DatasetError("the model is a classifier, so it has no --targets to forecast")
        return None
    names = _check_targets(model.targets or targets, inputs.columns)
    return WindowLayout.of(model.outputs, names, prefer_time_last=inputs.time_last)


def _check_targets(targets: Sequence[str], columns: Sequence[str]) -> Sequence[str]:
    if unknown := [name for name in targets if name not in columns]:
        raise DatasetError(
            f"the target {unknown[0]!r} is not among the input columns {quote_names(columns)}"
        )
    return targets or columns


def load_series(
    path: Path,
    model: ModelInput | None,
    options: SeriesOptions,
    read_options: ReadOptions,
    mapping: MappingUpdate | None = None,
) -> tuple[Series, WindowLayout]:
    """Read, fill and scale a time series, and return it with the layout of its windows.

    Raises:
        TableError: If the file is not a table, or does not fit the model.
        OSError: If the file cannot be read.
    """
    if model is not None:
        model.require_kind("series")
        for name in ("columns", "targets"):
            stated, requested = getattr(model, name), tuple(getattr(options, name))
            if (stated or model.columns) and requested not in ((), stated):
                raise DatasetError(f"the model defines its {name}; omit --{name}")
    columns = (model.columns if model else ()) or options.columns
    if len(set(columns)) < len(columns):
        raise DatasetError(f"--columns names a column twice: {quote_names(columns)}")
    series = read_series(path, read_options, columns, options.time, options.source, mapping)
    _check_units(series, model.units if model else (), path.name)
    for at, (name, values) in enumerate(series.columns.items()):
        for start, end in pairwise((0, *series.breaks, len(series))) if options.fill else ():
            _fill_forward(values, range(start, end), options.fill)
        if model is not None and model.mean:
            mean, scale = model.mean[at], model.scale[at]
            values[:] = array("d", ((value - mean) / scale for value in values))
        if any(abs(value) > _F32_MAX for value in values):
            raise DatasetError(f"{path.name}, column {name!r}: a number is too large")
    names = tuple(series.columns)
    if model is not None:
        return series, WindowLayout.of(model.shape, names)
    return series, WindowLayout(names, (options.window, len(names)), options.window)


def summarize_series(series: Series, model: ModelInput | None) -> StoredSummary:
    """Return the ranges of a loaded series' columns, for the checks that all imports share."""
    ranges = []
    for name, values in series.columns.items():
        if present := array("d", filterfalse(math.isnan, values)):
            ranges.append(ValueRange(name, min(present), max(present), len(present)))
    return StoredSummary(ranges, is_scaled=bool(model and model.mean))


def _check_units(series: Series, expected: Sequence[str], file: str) -> None:
    for name, unit, wanted in zip(series.columns, series.units, expected, strict=False):
        if unit and wanted and unit != wanted:
            raise DatasetError(
                f"{file} has column {name!r} in {unit}, but the model takes it in {wanted}; "
                "convert the values"
            )


def _fill_forward(values: array[float], rows: range, limit: int) -> None:
    """Repeat the previous value over short runs of NaN. Later values would leak the future."""
    last = None
    for row in range(rows.start, rows.stop + 1):
        if row == rows.stop or not math.isnan(values[row]):
            if last is not None and 1 < row - last <= limit + 1:
                values[last + 1 : row] = array("d", [values[last]]) * (row - last - 1)
            last = row


def find_segments(series: Series, length: int, max_gap: float) -> list[range]:
    """Return the runs of complete, evenly spaced rows, and note in the series what ends them.

    Args:
        series: The series.
        length: The number of rows that a window spans. Time steps do not matter if it is 1.
        max_gap: The longest step within a run, as a multiple of the median step.

    Raises:
        DatasetError: If many times occur more than once.
    """
    unusable: set[int] = set()
    for name, values in series.columns.items():
        if rows := [row for row, value in enumerate(values) if math.isnan(value)]:
            series.notes.append(
                f"missing values in {name!r}: {len(rows)}, first at {series.format_time(rows[0])}. "
                "No window includes them (--fill N repeats the previous value up to N times)"
            )
            unusable.update(rows)
    gaps: list[int] = []
    if series.times is not None and length > 1:
        steps = array("d", (later - earlier for earlier, later in pairwise(series.times)))
        for row in series.breaks:
            steps[row - 1] = math.nan
        unusable |= _find_repeated_times(series, steps)
        reopenings: set[int] = set()
        for start, end in pairwise((0, *series.breaks, len(series))):
            usual = statistics.median([step for step in steps[start:end] if step > 0] or [1])
            limit = max_gap * usual * (1 + 1e-9)
            gaps += [row for row, step in enumerate(steps[start:end], start + 1) if step > limit]
            if series.has_business_days:
                reopenings.update(find_reopenings(series.times, range(start, end), limit - usual))
        if reopenings.intersection(gaps):
            series.notes.append("the rows are business days, so windows span weekends and holidays")
            gaps = [row for row in gaps if row not in reopenings]
        if gaps:
            series.notes.append(
                f"gaps of more than {max_gap:g} times the usual step: {len(gaps)}, first after "
                f"{series.format_time(gaps[0] - 1)}. No window spans them (override with --max-gap)"
            )
    edges = sorted(
        {0, len(series), *series.breaks, *gaps, *unusable, *(row + 1 for row in unusable)}
    )
    return [range(start, end) for start, end in pairwise(edges) if start not in unusable]


def _find_repeated_times(series: Series, steps: Sequence[float]) -> set[int]:
    rows = {row + side for row, step in enumerate(steps) if step == 0 for side in (0, 1)}
    if not rows:
        return rows
    finding = (
        f"{len(rows)} rows share their time with another, first at {series.format_time(min(rows))}"
    )
    if len(rows) > _MAX_REPEATED * len(series):
        raise DatasetError(
            f"{finding}. If the table has several sensors, name their column with --source; if "
            f"its rows are in order, use --time-column {NO_TIME}"
        )
    series.notes.append(f"{finding}. No window includes them")
    return rows


def window_starts(
    segments: Sequence[range], rows: range, length: int, stride: int
) -> Iterator[int]:
    """Yield the first row of each window of `length` rows that is within a segment and `rows`."""
    for at in range(bisect_right(segments, rows.start, key=lambda s: s.stop), len(segments)):
        if (segment := segments[at]).start >= rows.stop:
            return
        end = min(segment.stop, rows.stop)
        yield from range(max(segment.start, rows.start), end - length + 1, stride)


def _most_frequent_label(labels: Sequence[str | None]) -> str | None:
    return Counter(reversed(labels)).most_common(1)[0][0]


def import_series(
    path: str | Path,
    folder: str | Path,
    model: ModelInput | None = None,
    options: SeriesOptions | None = None,
    read_options: ReadOptions | None = None,
    *,
    reset_mapping: bool = False,
) -> ImportedDataset:
    """Import windows of a time series into a data folder, replacing the data there.

    Args:
        path: A table in any format that Roost reads, with one row per point in time.
        folder: The destination, such as a mount in a proplet's data directory.
        model: The model to prepare the windows for.
        options: How to cut the windows.
        read_options: How to read the file. Its `label` is the column of classes, if any.
        reset_mapping: Whether to ignore how the replaced dataset was read.

    Raises:
        TableError: If the file is not a table, is too short, or does not fit the model.
        OSError: If the file cannot be read, or the folder cannot be written.
    """
    path, folder = Path(path).expanduser(), Path(folder).expanduser()
    options, read_options = options or SeriesOptions(), read_options or ReadOptions()
    if model is not None and model.kind in ("series", None):
        if model.class_count and not read_options.label:
            raise DatasetError("the model classifies windows; specify their column with --label")
        if model.is_autoencoder and read_options.label:  # It must not become an input.
            unused = read_options.leave_out | {read_options.label}
            read_options = replace(read_options, label="", leave_out=unused)
    stride = _choose_stride(model, options.stride)
    mapping = MappingUpdate.load(folder, "series", reset=reset_mapping)
    series, inputs = load_series(path, model, options, read_options, mapping)
    forecast = _choose_forecast(model, inputs, options)
    if forecast and series.labels:
        raise DatasetError(
            "--label is a column of classes; name the columns to forecast with --targets"
        )
    length = inputs.rows + (forecast.rows if forecast else 0)
    segments = find_segments(series, length, options.max_gap)
    sides = split_rows(series, segments, length, options.holdout)
    _require_time(series, length, path.name)
    windows = sum(len(range(0, len(rows) - length + 1, stride)) for rows in segments)
    check_size(windows * math.prod(inputs.shape) * array("f").itemsize)
    unlabeled = 0
    with open_dataset(folder, model) as writer:
        writer.summary = summarize_series(series, model)
        for rows, held_out in ((rows, side is sides[1]) for side in sides for rows in side):
            for start in window_starts(segments, rows, length, stride):
                end = start + inputs.rows
                label = _most_frequent_label(series.labels[start:end]) if series.labels else None
                if series.labels and label is None:
                    unlabeled += 1
                    continue
                writer.add(inputs.cut(series, start), inputs.shape, label, held_out=held_out)
                writer.preview = writer.preview or preview_window(series.columns, range(start, end))
                if forecast:
                    writer.add_target(forecast.cut(series, end), forecast.shape)
        writer.notes += [*series.notes, *_stride_notes(model, stride)]
        if unlabeled:
            writer.notes.append(f"windows skipped because they have no label: {unlabeled}")
        imported = writer.commit(
            folder,
            model.series_kind if model else "series",
            columns=inputs.columns,
            mean=model and model.mean,
            scale=model and model.scale,
            targets=forecast and forecast.columns,
        )
    mapping.save(folder)
    return imported


def _require_time(series: Series, length: int, file: str) -> None:
    """Ask for the time column if the order of the rows matters, and a column may determine it."""
    if length > 1 and series.time_candidates:
        raise DatasetError(
            f"{file}: no time column was recognized among {quote_names(series.time_candidates)}. "
            "Specify it with --time-column COLUMN, or use --time-column none if the rows run from "
            "oldest to newest. If they come from several sensors or subjects, add --source COLUMN"
        )


def _choose_forecast(
    model: ModelInput | None, inputs: WindowLayout, options: SeriesOptions
) -> WindowLayout | None:
    if model is not None:
        if options.targets and not model.targets and not model.class_count:
            raise DatasetError(
                "the model does not name its targets, so devices could forecast different columns; "
                "omit --targets, or convert the model with --columns and --targets"
            )
        return forecast_layout(model, inputs, options.targets)
    if not options.horizon and not options.targets:
        return None
    names, rows = tuple(_check_targets(options.targets, inputs.columns)), options.horizon or 1
    return WindowLayout(names, (rows, len(names)), rows)


def _choose_stride(model: ModelInput | None, requested: int | None) -> int:
    if model is None or model.stride is None:
        return requested or 1
    if requested not in (None, model.stride):
        raise DatasetError(
            f"the model sets the stride to {model.stride}; omit --stride {requested}"
        )
    return model.stride


def _stride_notes(model: ModelInput | None, stride: int) -> Iterator[str]:
    if stride > 1 and not (model and model.stride):
        yield (
            f"updates are weighted by their number of windows, so use --stride {stride} on every "
            f"device. A phone cuts a CSV file with stride 1, and would get {stride} times the "
            f"weight; `roost model init --stride {stride}` sets it for all devices"
        )
