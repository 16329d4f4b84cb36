"""Telling apart the sources and recordings in one table (rule DATASET-037)."""

import math
import re
from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise
from typing import Final

Values = Sequence[float]
Rows = Sequence[int]

SOURCE_NAME: Final = re.compile(
    r"id|name|(?:entity|sensor|device|unit|engine|machine|station|meter|node|host|subject|user"
    r"|participant|person|session|recording|run|trial|series|symbol|ticker|channel|variable|metric"
    r"|patient|source|site|store|item|vehicle|trip|file|country|city|firm|company)"
    r"[ _.-]?(?:id|no|nr|number|name)?",
    re.IGNORECASE,
)
COUNTER_NAME: Final = re.compile(
    r"(?:time[ _]?)?(?:cycle|step|frame|sample|tick|elapsed|milli)s?|t", re.IGNORECASE
)
_MIN_ROWS: Final = 4
"""The number of rows that distinguishes a recording from a few stray rows."""
_SMOOTHER: Final = 5
"""The factor by which separating unnamed sources must reduce the changes from row to row."""


def group_rows(keys: Values, rows: Rows) -> list[Rows]:
    """Group rows by key, in order of appearance. A missing key repeats the previous one."""
    groups: dict[float, array[int]] = defaultdict(lambda: array("q"))
    key = math.inf
    for row in rows:
        key = key if math.isnan(keys[row]) else keys[row]
        groups[key].append(row)
    return list(groups.values())


def split_by_source(
    candidates: Mapping[str, Values], readings: Mapping[str, Values], rows: Rows
) -> tuple[list[str], list[Rows]]:
    """Return the columns that identify a row's source, and the rows of each source."""
    names, groups = [], [rows]
    for name, keys in candidates.items():
        parts = [part for group in groups for part in group_rows(keys, group)]
        if not len(groups) < len(parts) <= len(rows) / _MIN_ROWS:
            continue
        changes = sum(abs(keys[a] - keys[b]) > 0 for group in groups for a, b in pairwise(group))
        # A column of numbers may also be a reading, such as a flag named "run".
        is_named = SOURCE_NAME.fullmatch(name) and (
            name not in readings
            or name.lower().endswith("id")
            or changes == len(parts) - len(groups)
        )
        smoother = (
            _mean_change(values, groups) > _SMOOTHER * _mean_change(values, parts) > 0
            for values in readings.values()
        )
        if is_named or (_MIN_ROWS * changes >= len(rows) and any(smoother)):
            names.append(name)
            groups = parts
    return names, groups


def _mean_change(values: Values, groups: Sequence[Rows]) -> float:
    changes = (abs(values[a] - values[b]) for rows in groups for a, b in pairwise(rows))
    return sum(change for change in changes if change > 0) / (sum(map(len, groups)) - len(groups))


def split_at_restarts(times: Values, readings: Collection[Values], rows: Rows) -> list[Rows]:
    """Split rows where the clock goes back and covers a period again with other readings."""
    falls = sum(times[b] < times[a] for a, b in pairwise(rows))
    if falls > sum(times[b] > times[a] for a, b in pairwise(rows)):  # newest first
        return split_at_restarts(times, readings, rows[::-1])
    if not falls or falls * _MIN_ROWS > len(rows):  # in order, or shuffled
        return [rows]
    backs = [at for at in range(1, len(rows)) if times[rows[at]] < times[rows[at - 1]]]
    edges = [0, *backs, len(rows)]
    restarts = [
        at
        for start, at, end in zip(edges, backs, edges[2:], strict=False)
        if _is_restart(times, readings, rows[start:at], rows[at:end])
    ]
    return [rows[start:end] for start, end in pairwise((0, *restarts, len(rows)))]


def _is_restart(times: Values, readings: Collection[Values], before: Rows, after: Rows) -> bool:
    start, end = max(times[before[0]], times[after[0]]), times[before[-1]]
    old, new = (run[bisect_left(run, start, key=times.__getitem__) :] for run in (before, after))
    if min(len(old), len(new)) < _MIN_ROWS or times[new[_MIN_ROWS - 1]] > end:
        return False
    # Overlapping exports repeat whole rows, but the first rows may also be equal by chance.
    differs = [
        any(abs(values[a] - values[b]) > 0 for values in (times, *readings))
        for a, b in zip(old, new, strict=False)
        if times[b] <= end
    ]
    return any(differs[:_MIN_ROWS]) or 2 * sum(differs) > len(differs)


def split_at_counter(counter: Values, rows: Rows) -> list[Rows]:
    """Split rows where a column that otherwise increases returns to its start."""
    backs = [at for at in range(1, len(rows)) if not counter[rows[at]] > counter[rows[at - 1]]]
    if len(backs) * _MIN_ROWS > len(rows) or not all(
        counter[rows[at]] < counter[rows[1]] for at in backs
    ):
        return [rows]
    return [rows[start:end] for start, end in pairwise((0, *backs, len(rows)))]
