"""Plain-text reports of results, in the style of R, statsmodels and lifelines."""

import itertools
import math
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, TypeAlias

from roost.client.formatting.column_values import format_value
from roost.client.formatting.text_table import format_number
from roost.stats.policies import list_devices
from roost.wire.quantities import format_count

Fields: TypeAlias = Mapping[str, Any]

_WITHHELD: Final = "*"
_HIDDEN: Final = ("withheld", "merged", "kind", "unit", "open", "times")
_MAX_CURVE_ROWS: Final = 15
_MAX_DAYS: Final = 700_000
_TINY_P: Final = 2e-16
_WIDTH: Final = 100
_PRECISE: Final = ("mean", "low", "high", "start", "time", "median")
"""Fields that are shown with more digits, as are quantiles."""
_MODEL_TESTS: Final = {
    "tests": "Joint Wald tests:",
    "proportional_hazards": "Tests of proportional hazards, against a linear trend in {trend}:",
}
_STARS: Final = ((0.001, "***"), (0.01, "**"), (0.05, "*"), (0.1, "."))


class _Range(str):
    """A range of numbers as text, which is aligned like a number."""

    __slots__ = ()


def printable(text: str) -> str:
    """Escape line breaks, escape sequences and other characters that a terminal would interpret."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def group_label(row: Fields) -> str:
    """Return the device and group of a row, such as `clinic-1, f`; empty if it has neither."""
    return ", ".join(row[key] for key in ("device", "group") if key in row)


def split_groups(rows: Sequence[Fields]) -> dict[str, list[Fields]]:
    """Return a table's rows by `group_label`, in order."""
    groups: dict[str, list[Fields]] = {}
    for row in rows:
        groups.setdefault(group_label(row), []).append(row)
    return groups


def format_cohort(result: Fields) -> str:
    """Summarize a result's devices, people and rows in one line."""
    cohort = result["cohort"]
    parts = [format_count(len(cohort["devices"]), "device")]
    if cohort["people"] is None:
        return f"{parts[0]}, about {cohort['rows']:,} rows"
    parts += [f"{cohort['people']:,} people", format_count(cohort["rows"], "row")]
    if "evaluated" in result["details"]:
        parts.append(f"of which {result['details']['evaluated']:,} were evaluated")
    elif cohort["dropped"] is not None:
        parts.append(f"{cohort['dropped']:,} dropped for missing values")
    return ", ".join(parts)


def format_selection(result: Fields) -> Iterator[str]:
    """Yield a line for the devices that were left out, and one for each filter."""
    if offline := result["cohort"]["offline"]:
        yield f"Not available, and not included: {list_devices(offline)}"
    yield from (f"Where:   {condition}" for condition in result["cohort"]["where"])


def format_result(result: Fields) -> str:
    """Return the report of `Result.to_dict()`: the cohort, the tables and the notes."""
    cohort = result["cohort"]
    lines = [result["title"] + (f", by {cohort['by']}" if cohort["by"] else "")]
    lines += [f"Cohort:  {format_cohort(result)}", f"Devices: {list_devices(cohort['devices'])}"]
    lines += format_selection(result)
    for table in _SECTIONS.get(result["analysis"], _all_tables)(result):
        lines += ["", *table] if table else []
    lines += [""] if result["notes"] else []
    for note in result["notes"]:
        lines += textwrap.wrap(
            printable(note), _WIDTH, subsequent_indent="  ", break_on_hyphens=False
        )
    return "\n".join(map(printable, lines))


def format_number_as(kind: str, value: float) -> str:
    """Format a number as a date or a time of day, unless it is beyond the calendar."""
    return format_value(kind, value) if abs(value) < _MAX_DAYS else format_number(value, 6)


def _format_cell(key: str, row: Fields) -> str:
    value = row.get(key)
    if value is None:
        return _WITHHELD if row.get("withheld") else "-"
    if not isinstance(value, float):
        return printable(str(value))
    is_precise = key in _PRECISE or key.endswith("%")
    if is_precise and row.get("kind") in ("date", "time"):
        return format_number_as(row["kind"], value)
    if key == "p":
        return f"<{_TINY_P}" if value < _TINY_P else format_number(value, 3)
    if key == "percent":
        return f"{value:.1f}"
    return format_number(value, 6 if is_precise else 3 if key.endswith("error") else 4)


def _table(rows: Sequence[Fields], headings: Mapping[str, str] | None = None) -> list[str]:
    """Align a table: text to the left, numbers to the right."""
    keys = [key for key in (rows[0] if rows else ()) if key not in _HIDDEN]
    columns = []
    for key in keys:
        cells = [printable((headings or {}).get(key, key)), *(_format_cell(key, r) for r in rows)]
        width, is_text = max(map(len, cells)), isinstance(rows[0][key], str)
        is_text = is_text and not any(isinstance(row.get(key), _Range) for row in rows)
        columns.append([cell.ljust(width) if is_text else cell.rjust(width) for cell in cells])
    return ["  ".join(line).rstrip() for line in zip(*columns, strict=True)]


def _headings(result: Fields) -> dict[str, str]:
    tail = (1 - result["details"].get("confidence", 0.95)) / 2
    low, high = f"[{tail:.4g}", f"{1 - tail:.4g}]"
    interval = {"ci_low": low, "ci_high": high, "ratio_low": low, "ratio_high": high}
    return {**interval, "std_err": "std err", "group": result["cohort"]["by"] or "group", "*": ""}


def _all_tables(result: Fields) -> Iterator[list[str]]:
    for name, rows in result["tables"].items():
        if name != "curve":
            yield _table(rows, _headings(result))


def _describe(result: Fields) -> Iterator[list[str]]:
    numeric = [
        {**row, "column": row["column"] + (f" ({row['unit']})" if row.get("unit") else "")}
        for row in result["tables"]["numeric"]
    ]
    categories = result["tables"]["categories"]
    yield from (_table(rows, _headings(result)) for rows in (numeric, categories))


def _histogram(result: Fields) -> Iterator[list[str]]:
    rows = result["tables"]["bins"]
    tallest = max([1, *(row["count"] or 0 for row in rows if not row.get("merged"))])
    drawn = []
    for row in rows:
        bar = "(merged)" if row.get("merged") else "#" * round(40 * (row["count"] or 0) / tallest)
        shown = {key: value for key, value in row.items() if key != "column"}
        drawn.append({**shown, "kind": result["details"]["kind"], "*": bar})
    yield _table(drawn, _headings(result))


def _matrix(
    rows: Sequence[Fields], corner: str, side: str, top: str, value: str
) -> Iterator[list[str]]:
    """Pivot each group's rows into a table with the values of `top` as its columns."""
    for label, group in split_groups(rows).items():
        positions = {name: str(i) for i, name in enumerate(dict.fromkeys(r[top] for r in group))}
        lines: dict[str, dict[str, Any]] = {}
        for row in group:
            line = lines.setdefault(row[side], {"side": row[side], "withheld": False})
            line[positions[row[top]]] = row[value]
            line["withheld"] |= row["withheld"]
        headings = {"side": corner, **{key: name for name, key in positions.items()}}
        yield [*([f"{label}:"] if label else []), *_table([*lines.values()], headings)]


def _crosstab(result: Fields) -> Iterator[list[str]]:
    corner = f"{result['details']['rows']} \\ {result['details']['columns']}"
    yield from _matrix(result["tables"]["cells"], corner, "row", "column", "count")
    yield _table(result["tables"]["tests"], _headings(result))


def square_correlations(pairs: Sequence[Fields], names: Sequence[str]) -> list[Fields]:
    """Expand one group's pairs to the rows of a full correlation matrix, row by row."""
    known = {frozenset((pair["x"], pair["y"])): pair for pair in pairs}
    diagonal = {**pairs[0], "r": 1.0, "withheld": False}
    return [
        {**known.get(frozenset((x, y)), diagonal), "x": x, "y": y} for x in names for y in names
    ]


def _corr(result: Fields) -> Iterator[list[str]]:
    for pairs in split_groups(result["tables"]["pairs"]).values():
        square = square_correlations(pairs, result["details"]["columns"])
        rounded = [{**row, "r": row["r"] and round(row["r"], 3)} for row in square]
        yield from _matrix(rounded, "", "x", "y", "r")


def _coefficients(result: Fields) -> list[str]:
    rows = result["tables"]["coefficients"]
    if "p" not in rows[0]:
        return _table(rows, _headings(result))
    rows = [
        {**row, "*": next((stars for limit, stars in _STARS if row["p"] < limit), "")}
        for row in rows
    ]
    if "ratio_low" in rows[0]:  # Of the two equivalent intervals, show that of the ratio.
        rows = [{k: v for k, v in row.items() if not k.startswith("ci_")} for row in rows]
    return [*_table(rows, _headings(result)), "Significance: *** 0.001, ** 0.01, * 0.05, . 0.1"]


def _model(result: Fields) -> Iterator[list[str]]:
    yield _coefficients(result)
    yield _table(result["tables"]["fit"], _headings(result))
    if validation := result["tables"].get("validation"):
        yield [
            "Concordance within devices, on held-out rows:",
            *_table(validation, _headings(result)),
        ]
    for name, title in _MODEL_TESTS.items():
        if tests := result["tables"].get(name):
            trend = result["details"].get("hazards_trend")
            yield [title.format(trend=trend), *_table(tests, _headings(result))]


def _km(result: Fields) -> Iterator[list[str]]:
    summaries = [_with_ranges(r, result["details"]["step"]) for r in result["tables"]["summary"]]
    yield _table(summaries, _headings(result))
    shown = [
        row for rows in split_groups(result["tables"]["curve"]).values() for row in _shorten(rows)
    ]
    is_shortened = len(shown) < len(result["tables"]["curve"])
    hint = ["Shortened; --json has every interval."] if is_shortened else []
    yield [*_table(shown, _headings(result)), *hint]
    yield _table(result["tables"]["tests"], _headings(result))
    if pooled := result["tables"].get("pooled_tests"):
        yield ["Without strata, on the rounded times:", *_table(pooled, _headings(result))]


def _with_ranges(summary: Fields, step: float) -> Fields:
    """Show a median and its limits as ranges, unless they are known to within one step."""
    shown = dict(summary)
    for key in ("median", "ci_low", "ci_high"):
        start, end = shown.pop(f"{key}_after"), shown[key]
        if start is not None and (end is None or end - start > 1.5 * step):
            shown[key] = _format_range(start, end)
    return shown


def _format_range(start: float, end: float | None) -> _Range:
    low = format_number(start, 6)
    return _Range(f">{low}" if end is None else f"{low} to {format_number(end, 6)}")


def _shorten(curve: Sequence[Fields]) -> Iterator[Fields]:
    """Combine consecutive intervals of a survival curve, so that few rows remain."""
    size = -(-len(curve) // _MAX_CURVE_ROWS)
    closed = len(curve) - curve[-1]["open"]
    for start, stop in itertools.pairwise(sorted({*range(0, closed, size), closed, len(curve)})):
        part = curve[start:stop]
        counts = {
            key: sum(row[key] for row in part)
            for key in ("events", "censored")
            if part[0][key] is not None
        }
        row = {**part[-1], "at_risk": part[0]["at_risk"], **counts}
        row["error"] = math.ceil(row["error"] * 1000) / 1000
        if row["open"]:
            row["time"] = _format_range(row["start"], None)
        yield {key: value for key, value in row.items() if key != "start"}


_SECTIONS: Final[Mapping[str, Callable[[Fields], Iterator[list[str]]]]] = {
    "describe": _describe,
    "baseline": lambda result: iter([_table(result["tables"]["baseline"])]),
    "histogram": _histogram,
    "crosstab": _crosstab,
    "corr": _corr,
    "glm": _model,
    "cox": _model,
    "km": _km,
}
