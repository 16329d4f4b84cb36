"""Converting between a column's values and their stored form, by its entry in a description."""

import math
from collections.abc import Sequence
from typing import Any

from roost.tables.diagnostics import TableError
from roost.tables.parsing.categories import normalized_spelling_key
from roost.tables.parsing.columns import MAX_CATEGORIES, Column, ColumnKind

Entry = dict[str, Any]
"""A column's entry in ``table.json`` or ``analysis.json``."""
Values = Sequence[Any]
"""A column's numbers or category names. NaN is a missing value in both."""


def is_present(value: float | str) -> bool:
    """Return whether a value is not missing."""
    return value == value  # noqa: PLR0124 - NaN test


def decode(entry: Entry, stored: Sequence[float]) -> Values:
    """Replace category codes with their names."""
    if entry["kind"] != "words":
        return stored
    names: dict[float, str] = dict(enumerate(entry["words"]))
    return [names.get(code, math.nan) for code in stored]


def encode(entry: Entry, values: Values, *, exact: bool) -> Sequence[float]:
    """Replace category names with their codes, and add the new categories to the entry.

    Raises:
        TableError: If there are too many categories.
    """
    if entry["kind"] != "words":
        return values
    words = entry["words"]
    key = str if exact or entry.get("exact") else normalized_spelling_key
    known = {key(word): code for code, word in enumerate(words)}
    codes = {}
    for word in filter(is_present, dict.fromkeys(values)):
        codes[word] = known.setdefault(key(word), len(words))
        if codes[word] == len(words):
            words.append(word)
    if len(words) > MAX_CATEGORIES:
        raise TableError(
            f"column {entry['name']!r} would have more than {MAX_CATEGORIES:,} categories; import "
            f"all rows with --replace --leave-out {entry['name']!r}"
        )
    if Column("", words=dict.fromkeys(words, 0)).exact:
        entry["exact"] = True
    return [float(codes.get(value, math.nan)) for value in values]


def load_statistics(entry: Entry) -> Column:
    """Return a numeric column with the counts and sums of an entry."""
    count, total = entry.get("count", 0), entry.get("sum", 0.0)
    spread = entry.get("spread", max(entry.get("squares", 0.0) - total * total / (count or 1), 0.0))
    kind: ColumnKind = "date" if entry["kind"] == "date" else "number"
    return Column(
        entry["name"],
        kind,
        count=count,
        missing=entry.get("missing", 0),
        total=total,
        spread=spread,
    )


def add_statistics(entry: Entry, stored: Sequence[float]) -> None:
    """Add values to the counts and sums of an entry in ``table.json``."""
    column = load_statistics(entry)
    column.needs_float64 = True  # Skips a slow check.
    column.update_statistics(tuple(stored))
    entry |= {"count": column.count} | ({"missing": column.missing} if "missing" in entry else {})
    if entry["kind"] != "words":
        entry |= column.statistics()


def reset_statistics(entry: Entry) -> None:
    """Set the counts and sums of an entry to 0."""
    entry |= dict.fromkeys(entry.keys() & {"count", "missing", "sum", "squares", "spread"}, 0)
