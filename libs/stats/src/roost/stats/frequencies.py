"""The `histogram` and `crosstab` analyses."""

import itertools
import math
from collections.abc import Sequence
from typing import Any, Final

import numpy as np
from roost.client.errors import UsageError
from roost.protocol.task.secure_sum.sum_thresholds import MAX_TABLE_CELLS, MAX_TABLE_SIDE
from roost.stats import inference
from roost.stats.bins import Bins, choose_step
from roost.stats.columns import OTHER, Column
from roost.stats.grids import Counts, Grid, count_rows, note_withheld
from roost.stats.moments import pooled_moments
from roost.stats.noise import calibrate, public_bounds
from roost.stats.options import check_integer
from roost.stats.regressions.fitting import note_repeated_rows
from roost.stats.results import Result, Row
from roost.stats.study import Study

MISSING: Final = "(missing)"
_MAX_BINS: Final = 1000
_DEFAULT_BINS: Final = 20
_SPREADS: Final = 3.5
"""The default range of a histogram, in standard deviations on each side of the mean."""
_MIN_EXPECTED: Final = 5


def histogram(study: Study, name: str, bins: int | Sequence[float] | None) -> Result:
    """Count the rows in the bins of a numeric column, or in the categories of any other."""
    _check_bins(bins)
    study.open([name])
    column = study.column(name)
    is_binned = bins is not None or name in study.options.bounds
    title = f"Histogram of {name}"
    if column.is_categorical or (column.levels and not is_binned):
        if bins is not None:
            raise UsageError(f"{name!r} is categorical, so it has no bins; remove --bins")
        groups, details = _count(study, Grid.of_categories(column))
        rows = category_rows(study, column, groups, with_missing=False)
    else:
        chosen = _choose_bins(study, name, bins)
        groups, details = _count(study, Grid.of_bins(name, chosen))
        rows = [row for counts in groups for row in _bin_rows(study, chosen, counts)]
        if not is_binned:
            rows = _without_empty_ends(rows)
        details["edges"] = list(chosen.edges)
    details |= {"column": name, "kind": column.kind, "unit": column.unit}
    return study.result(title, {"bins": rows}, (counts.rows for counts in groups), **details)


def crosstab(study: Study, first: str, second: str) -> Result:
    """Count the rows for each pair of categories, and test the columns for independence."""
    if first == second:
        raise UsageError(f"a cross-tabulation needs two different columns, got {first!r} twice")
    study.open([first, second])
    columns = study.column(first), study.column(second)
    names = [[*column.require_levels(), OTHER] for column in columns]
    if max(map(len, names)) > MAX_TABLE_SIDE or math.prod(map(len, names)) > MAX_TABLE_CELLS:
        raise UsageError(
            f"a table can have at most {MAX_TABLE_SIDE} rows or columns and {MAX_TABLE_CELLS:,} "
            f"cells, got {len(names[0])} by {len(names[1])}; list fewer with --levels"
        )
    groups, details = _count(study, Grid.of_categories(*columns))
    cells, tests = [], []
    for counts in groups:
        flat = np.array([np.nan if c.rows is None else c.rows for c in counts.cells], float)
        table = flat.reshape(len(names[0]), len(names[1]))
        shown = [
            [i for i, name in enumerate(names[axis]) if name != OTHER or table.take(i, axis).any()]
            for axis in (0, 1)
        ]
        for i, j in itertools.product(*shown):
            count = counts.cells[i * len(names[1]) + j].rows
            pair = {"row": names[0][i], "column": names[1][j]}
            cells.append({**counts.block.labels, **pair, "count": count, "withheld": count is None})
        tests += _test_independence(study, counts, table)
    return study.result(
        f"Cross-tabulation of {first} and {second}",
        {"cells": cells, "tests": tests},
        (counts.rows for counts in groups),
        rows=first,
        columns=second,
        **details,
    )


def category_rows(
    study: Study, column: Column, groups: Sequence[Counts], *, with_missing: bool = True
) -> list[Row]:
    """Return a row per group and category, with its percentage of the rows that have a value."""
    rows = []
    for counts in groups:
        shared = {"column": column.name, **counts.block.labels}
        present = _rows_with_value(study, counts)
        for level, cell in zip([*column.require_levels(), OTHER], counts.cells, strict=True):
            if level != OTHER or cell.rows != 0:
                rows.append({**shared, "level": level, **_frequency(cell.rows, present)})
        if with_missing and counts.missing:
            rows.append({**shared, "level": MISSING, **_frequency(counts.missing, 0)})
        if counts.has_withheld:
            note_withheld(study)
        if counts.cells[-1].rows != 0 and not study.is_noisy:
            study.note(f"{OTHER} covers unlisted categories, such as those too rare to name.")
    return rows


def noisy_row_count(groups: Sequence[Counts]) -> int:
    """Return the number of rows in a grid with noise, including those with missing values."""
    return max(0, sum(c.missing + sum(cell.rows or 0 for cell in c.cells) for c in groups))


def _count(study: Study, grid: Grid) -> tuple[list[Counts], dict[str, Any]]:
    """Count the rows in a grid. Return the counts, and the result's details about their noise."""
    if not study.is_noisy:
        return count_rows(study, [grid])[0], {}
    noise = calibrate(study, 1)
    (groups,) = count_rows(study, [grid], privacy=noise.privacy)
    return groups, {"noisy_rows": noisy_row_count(groups), **noise.details}


def _rows_with_value(study: Study, counts: Counts) -> int:
    return sum(cell.rows or 0 for cell in counts.cells) if study.is_noisy else counts.rows


def _frequency(count: int | None, total: int) -> Row:
    percent = None if count is None or total <= 0 else 100 * count / total
    return {"count": count, "percent": percent, "withheld": count is None}


def _check_bins(bins: int | Sequence[float] | None) -> None:
    if bins is None or isinstance(bins, int | float):
        check_integer("bins", _DEFAULT_BINS if bins is None else bins, 1, _MAX_BINS)
    elif not (
        1 < len(bins) <= _MAX_BINS + 1
        and all(map(math.isfinite, bins))
        and all(low < high for low, high in itertools.pairwise(bins))
    ):
        raise UsageError(
            f"bin edges must be 2 to {_MAX_BINS + 1:,} ascending numbers, got {list(bins)[:10]}"
        )


def _choose_bins(study: Study, name: str, bins: int | Sequence[float] | None) -> Bins:
    if bins is not None and not isinstance(bins, int):
        return Bins(tuple(map(float, bins)))
    if study.is_noisy or name in study.options.bounds:
        return Bins.evenly(*public_bounds(study, name), bins or _DEFAULT_BINS)
    (moments,) = pooled_moments(study, [name])
    low, high = (moments.mean + sign * _SPREADS * moments.spread for sign in (-1, 1))
    return Bins.of_width(low, high, choose_step(low, high, bins or _DEFAULT_BINS, moments))


def _bin_rows(study: Study, bins: Bins, counts: Counts) -> list[Row]:
    shared, present = counts.block.labels, _rows_with_value(study, counts)
    if counts.has_withheld:
        note_withheld(study)
        return [{**shared, "low": None, "high": None, **_frequency(None, 0), "merged": True}]
    rows = []
    for cell in counts.cells:
        low, high = bins.interval(cell)
        if cell.rows or math.isfinite(high - low):
            frequency = _frequency(cell.rows, present)
            rows.append({**shared, "low": low, "high": high, **frequency, "merged": cell.is_merged})
        if cell.is_merged:
            study.note(
                f"Bins with fewer than {study.options.min_count} people were merged with their "
                "neighbors, so some are wider."
            )
    return rows


def _without_empty_ends(rows: Sequence[Row]) -> list[Row]:
    """Drop the bins outside the range that any group occupies."""
    used = [row for row in rows if row["count"]]
    low = min((row["low"] for row in used), default=-math.inf)
    high = max((row["high"] for row in used), default=math.inf)
    return [row for row in rows if row["count"] != 0 or low <= row["low"] < high]


def _test_independence(study: Study, counts: Counts, table: inference.Array) -> list[Row]:
    prefix = counts.block.prefix
    if study.is_noisy:
        study.note("There is no chi-square test, because it is not valid for noisy counts.")
        return []
    if counts.has_withheld:
        note_withheld(study)
        study.note(
            f"{prefix}The chi-square test needs every count. Select the common categories with "
            "--where, or lower --min-count."
        )
        return []
    table = table[table.any(axis=1)][:, table.any(axis=0)]
    if min(table.shape) <= 1:
        study.note(f"{prefix}There is no chi-square test, because a column has only one category.")
        return []
    statistic, freedom, least_expected = inference.chi_square(table)
    for people, rows in (cell.values or (0, 0) for cell in counts.cells):
        note_repeated_rows(study, people, rows)
    if least_expected < _MIN_EXPECTED:
        study.note(f"{prefix}An expected count is below 5, so the p-value may be inaccurate.")
    test = {"statistic": statistic, "df": freedom, "p": inference.chi2_p(statistic, freedom)}
    return [{**counts.block.labels, "test": "Pearson's chi-square", **test}]
