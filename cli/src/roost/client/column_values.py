"""What a column of a table holds, in a line for people."""

import datetime as dt
from collections.abc import Mapping

from roost.client.table import rounded
from roost.tables import Column

_SHOWN = 8
_HALF_A_SECOND = 1 / 120


def values_text(column: Column) -> str:
    """Return its words with their counts, or its range."""
    if column.kind == "words":
        return counts_text(column.words)
    if column.kind == "yes/no":
        return counts_text({"yes": int(column.total), "no": column.count - int(column.total)})
    return " to ".join(value_text(column.kind, value) for value in (column.least, column.most))


def value_text(kind: str, value: float) -> str:
    """Return a number of a column of some kind as people write it."""
    if kind == "date":
        return str(dt.date(1970, 1, 1) + dt.timedelta(value))
    if kind == "time":
        return f"{int(value)}:{int(value % 1 * 60 + _HALF_A_SECOND):02}"
    return rounded(value, 6)


def counts_text(words: Mapping[str, int]) -> str:
    """Return the first words, each with how often it is there."""
    # A word that another one stands for has no rows of its own.
    told = [f"{word} ({count})" for word, count in words.items() if count]
    more = f", … {len(told) - _SHOWN} more" if len(told) > _SHOWN else ""
    return ", ".join(told[:_SHOWN]) + more
