"""Detecting row index columns, as written by pandas and R, which must not be used as features.

A filtered, shuffled or split table keeps its original row numbers. If the original was sorted,
they leak the class, and they mean something else in any other table.
"""

import math
import operator
import re
from array import array
from collections.abc import Sequence
from dataclasses import replace
from itertools import count, filterfalse, islice
from typing import Final

from roost.tables.inference.reader import TableFormat
from roost.tables.parsing.columns import make_cell_parser

_ROWS: Final = 10_000
_ENOUGH: Final = 3
_INDEX: Final = re.compile(r"__index_level_\d+__|Unnamed: 0(\.\d+)*|\.\.\.1")
"""Matches the names given to an unnamed index.

pandas uses them in Parquet, and pandas and R's readr when they read their own CSV back.
"""


def may_be_index(form: TableFormat, at: int) -> bool:
    """Return whether a column is unnamed and has a type that an index can have."""
    name = form.layout.names[at]
    is_unnamed = not name or _INDEX.fullmatch(name) is not None
    return is_unnamed and form.columns[at].kind in ("number", "words")


def reason_to_drop_as_index(
    form: TableFormat, at: int, values: Sequence[float] | None = None
) -> str:
    """Return the reason to drop an unnamed column as a row index; empty if it is data.

    An index of dates counts as data. So do row names, unless their header cell is blank.

    Args:
        form: The file's form.
        at: The column's index.
        values: The column's values in all rows; None gives a preliminary result from the first.
    """
    if not may_be_index(form, at):
        return ""
    name = form.layout.names[at]
    rows = _first_values(form, at) if values is None else values
    numbers = array("d", filterfalse(math.isnan, rows))
    if 2 * len(numbers) <= len(rows):  # an index has no gaps, except beside totals
        return ""
    if form.columns[at].kind == "words":
        are_names = not name and len(set(numbers)) == len(numbers) > _ENOUGH
        return "it only names the rows" if are_names else ""
    if any(all(map(operator.eq, numbers, count(start))) for start in (0, 1)):
        return "it only counts the rows"
    stands_first = not any(form.layout.names[:at])
    are_whole = min(numbers) >= 0 and all(map(float.is_integer, numbers))
    if (
        (name or stands_first)
        and are_whole
        and (name.startswith("__") or _looks_like_old_index(numbers))
    ):
        return "it only numbers the rows; give it a name to use it as data"
    return ""


def _first_values(form: TableFormat, at: int) -> list[float]:
    read = make_cell_parser(replace(form.columns[at], words={}), form.decimal, form.dates)
    values: list[float] = []
    for block in form.source.iter_row_blocks(form.layout):
        values += read(block[at]) or [math.nan] * len(block[at])
        if len(values) >= _ROWS:
            break
    return values


def _looks_like_old_index(numbers: Sequence[float]) -> bool:
    """Return whether numbers look like row numbers left over from another table.

    Either many are distinct, even after resampling or mixing tables, or they mostly increase and
    occasionally restart, as after concatenating tables.
    """
    falls = sum(map(operator.ge, numbers, islice(numbers, 1, None)))
    if falls * _ENOUGH < len(numbers):
        return True
    distinct: set[float] = set()
    for start in range(0, len(numbers), _ROWS):  # stops early, to save memory
        distinct.update(numbers[start : start + _ROWS])
        if len(distinct) * _ENOUGH > len(numbers):
            return True
    return False
