"""The baseline table ("Table 1") of a description, with standardized differences (STAT-073)."""

import math
import statistics
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import combinations
from typing import Final, TypeVar

import numpy as np
from roost.client.errors import UsageError
from roost.stats.description import QUARTILES, describe
from roost.stats.frequencies import MISSING
from roost.stats.inference import Array
from roost.stats.labels import with_unit
from roost.stats.results import Result, Row
from roost.stats.study import Study
from roost.stats.text import Fields, format_number_as, group_label, split_groups
from roost.wire.notes import Note, NoteLike, format_sentence

Summary = TypeVar("Summary")
_WITHHELD: Final = "*"
_OVERALL: Final = "Overall"
_NOTE: Final = (
    "Percentages exclude missing values. SMD is the absolute standardized mean difference, "
    "averaged over all pairs of groups; a categorical column has one for all its categories."
)


def baseline(study: Study, names: Sequence[str], medians: Collection[str]) -> Result:
    """Describe columns with one table column per group, as papers print them."""
    if study.is_noisy:
        raise UsageError("baseline does not support --epsilon; use describe")
    names = [*dict.fromkeys([*names, *medians])] if names else []
    result = describe(study, names, QUARTILES if medians else (), medians)
    overall = {row["column"]: row for row in result.tables.get("overall", ())}
    columns: dict[str, list[Row]] = {name: [] for name in names or study.columns}
    for row in (*result.rows("numeric"), *result.rows("categories")):
        columns[row["column"]].append(row)
    for name in {*medians} - {row["column"] for row in result.rows("numeric")}:
        raise UsageError(f"--median needs a numeric column, got {name!r}")
    sizes = {group_label(group): group["rows"] for group in result.details["groups"]}
    headings = [f"{label or _OVERALL} (n = {size:,})" for label, size in sizes.items()]
    has_groups, size = len(sizes) > 1, sum(sizes.values())
    headings += [f"{_OVERALL} (n = {size:,})"] * has_groups
    table, differences = list[Row](), list[Row]()
    for name, rows in ((name, rows) for name, rows in columns.items() if rows):
        groups = [*split_groups(rows).values()]
        title = study.labels.titles.get(name, name)
        if "level" in rows[0]:
            lines, smd = _category_lines(title, groups, size), _category_smd(groups)
        else:
            lines, smd = _numeric_lines(title, rows, overall.get(name)), _numeric_smd(rows)
        differences.append({"column": name, "smd": smd})
        for index, (label, cells) in enumerate(lines):
            line = {"Characteristic": label, **dict(zip(headings, cells, strict=False))}
            shown = "" if index else "-" if smd is None else f"{smd:.3f}"
            table.append(line | ({"SMD": shown} if has_groups else {}))
    tables = {"baseline": table, "differences": differences, **result.tables}
    notes: list[NoteLike] = [note for note in result.notes if "`error`" not in note]
    notes += [_NOTE if has_groups else _NOTE.partition(" SMD")[0], *_median_notes(columns, overall)]
    if (cohort := result.cohort).people != cohort.rows:
        people = f"{cohort.people:,} people" if size == cohort.rows else "necessarily people"
        notes.append(
            Note.warning(
                f"this table counts {size:,} rows, not {people}. "
                "Select one row per person with --where, such as the first visit."
            )
        )
    title = f"Baseline characteristics of {study.options.data}"
    sentences = tuple(map(format_sentence, notes))
    return replace(result, analysis="baseline", title=title, tables=tables, notes=sentences)


def _median_notes(
    columns: Mapping[str, list[Row]], overall: Mapping[str, Row]
) -> Iterator[NoteLike]:
    for name, pooled in overall.items():
        if "50%" not in columns[name][0]:
            yield Note.warning(f"{name!r} is shown as a mean, because quantiles are not allowed.")
        elif error := _largest_error([*columns[name], pooled]):
            yield f"The quartiles of {name!r} are within {error:.3g} of the exact ones."


def _largest_error(rows: Sequence[Row]) -> float:
    return max(row.get("error") or 0 for row in rows)


def _numeric_lines(
    title: str, rows: Sequence[Row], quartiles: Row | None
) -> Iterator[tuple[str, list[str]]]:
    """Yield a column's labelled lines. Each has a cell per group, and then one for all groups.

    `quartiles` are those of all groups together; None shows means instead.
    """
    first, rows = rows[0], [*rows, _pool(rows) | (quartiles or {})]
    spread = min((row["std"] for row in rows if row["std"]), default=1)
    decimals = max(1, 1 - math.floor(math.log10(spread)))
    has_median = quartiles is not None and "50%" in first

    def number(value: float) -> str:
        is_temporal = first["kind"] in ("date", "time")
        return format_number_as(first["kind"], value) if is_temporal else f"{value:.{decimals}f}"

    def cell(row: Row) -> str:
        if row.get("50%" if has_median else "std") is None:
            return _WITHHELD if row["withheld"] else "-"
        if has_median:
            return f"{number(row['50%'])} [{number(row['25%'])}, {number(row['75%'])}]"
        return f"{number(row['mean'])} ({row['std']:.{decimals}f})"

    spread_name = "SD in days" if first["kind"] == "date" else "SD"
    kind = "median [Q1, Q3]" if has_median else f"mean ({spread_name})"
    if has_median and (error := _largest_error(rows)):
        kind += f", approximate (±{error:.3g}{' days' * (first['kind'] == 'date')})"
    yield f"{with_unit(title, first['unit'])}, {kind}", [*map(cell, rows)]
    if any(row["missing"] for row in rows):
        yield f"  {MISSING}", [_WITHHELD if r["withheld"] else f"{r['missing']:,}" for r in rows]


def _pool(rows: Sequence[Row]) -> Row:
    """Combine the groups' published values, so that the total reveals no withheld one."""
    if any(row["withheld"] for row in rows):
        return {"std": None, "missing": None, "withheld": True}
    used, count = [row for row in rows if row["count"]], sum(row["count"] for row in rows)
    mean = sum(row["count"] * row["mean"] for row in used) / max(1, count)
    within = sum((row["count"] - 1) * (row["std"] or 0) ** 2 for row in used)
    between = sum(row["count"] * (row["mean"] - mean) ** 2 for row in used)
    std = math.sqrt((within + between) / (count - 1)) if count > 1 else None
    return {"mean": mean, "std": std, "missing": sum(r["missing"] for r in rows), "withheld": False}


def _by_level(groups: Sequence[Sequence[Fields]]) -> dict[str, list[Row]]:
    """Return each category's row in every group, with the missing values last."""
    levels: dict[str, list[Row]] = {}
    for index, rows in enumerate(groups):
        for row in rows:
            empty = [{"count": 0, "percent": 0.0}] * len(groups)
            levels.setdefault(str(row["level"]), empty)[index] = dict(row)
    return dict(sorted(levels.items(), key=lambda item: item[0] == MISSING))


def _category_lines(
    name: str, groups: Sequence[Sequence[Fields]], size: int
) -> Iterator[tuple[str, list[str]]]:
    levels = _by_level(groups)
    present = size - sum(row["count"] for row in levels.get(MISSING, ()))
    yield f"{name}, n (%)", [""] * (len(groups) + 1)
    for level, rows in levels.items():
        counts = [row["count"] for row in rows]
        total = None if None in counts else sum(counts)
        overall = {"count": total, "percent": 100 * (total or 0) / max(1, present)}
        yield f"  {level}", [_count_cell(row, level) for row in (*rows, overall)]


def _count_cell(row: Row, level: str) -> str:
    if row["count"] is None:
        return _WITHHELD
    has_percent = level != MISSING and row["percent"] is not None
    return f"{row['count']:,} ({row['percent']:.1f})" if has_percent else f"{row['count']:,}"


def _mean_over_pairs(
    groups: Sequence[Summary], distance: Callable[[Summary, Summary], float]
) -> float | None:
    mean = statistics.fmean([distance(*pair) for pair in combinations(groups, 2)] or [math.nan])
    return mean if math.isfinite(mean) else None


def _numeric_smd(rows: Sequence[Row]) -> float | None:
    def distance(first: Row, second: Row) -> float:
        spread = math.hypot(first["std"], second["std"]) / math.sqrt(2)
        difference: float = abs(first["mean"] - second["mean"])
        return difference and (difference / spread if spread else math.inf)

    return None if any(row["std"] is None for row in rows) else _mean_over_pairs(rows, distance)


def _category_smd(groups: Sequence[Sequence[Fields]]) -> float | None:
    """Return the Mahalanobis distance between the groups' proportions."""
    levels = (rows for level, rows in _by_level(groups).items() if level != MISSING)
    counts = np.array([[row["count"] for row in rows] for rows in levels], float).T

    def distance(first: Array, second: Array) -> float:
        if not first @ second:
            return math.inf  # The groups have no category in common.
        covariance = (
            np.diag(first + second) - np.outer(first, first) - np.outer(second, second)
        ) / 2
        return math.sqrt(
            abs((first - second) @ np.linalg.pinv(covariance, 1e-12) @ (first - second))
        )

    if not (counts.sum(axis=1) > 0).all():  # A withheld count is NaN.
        return None
    return _mean_over_pairs([group / group.sum() for group in counts], distance)
