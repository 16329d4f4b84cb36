"""The titles and the order of categories that a data dictionary gives a result (rule STAT-077)."""

import re
from dataclasses import replace
from typing import Final

from roost.stats.columns import WORDS, Column
from roost.tables.public_columns import DataDictionary

_DATE_DIFFERENCE: Final = re.compile(r"([\w.]+)-([\w.]+)|\(([\w.]+)-([\w.]+)\)/([\d.]+)")
_TIME_UNITS: Final = {
    "1": "Days", "7": "Weeks", "30.44": "Months", "30.4375": "Months", "365": "Years",
    "365.25": "Years",
}  # fmt: skip


class Labels:
    """A dictionary's labels. One that an earlier release published supplies only `levels`.

    Attributes:
        dictionary: The dictionary; None if the tables share none.
        levels: The categories of each column.
        titles: The title of each column that has one.
    """

    def __init__(self, dictionary: DataDictionary | None) -> None:
        self.dictionary = dictionary
        columns = dictionary.columns if dictionary else ()
        self.levels = {column.name: column.levels for column in columns}
        self._fields = {c.name: c for c in columns if dictionary and dictionary.labels_results}
        self.titles = {n: c.heading or c.title for n, c in self._fields.items() if c.title}

    def order(self, column: Column) -> Column:
        """Return a column with its categories in the declared order, the reference level first."""
        if column.kind != WORDS or not column.levels or column.name not in self._fields:
            return column
        declared = (level for _, level in self._fields[column.name].codes)
        ranks = {level: at for at, level in enumerate(dict.fromkeys([*declared, *column.levels]))}
        return replace(
            column,
            levels=tuple(sorted(column.levels, key=ranks.__getitem__)),
            named=tuple(sorted(column.named, key=lambda entry: ranks[entry[0]])),
        )

    def describe_duration(self, expression: str) -> str:
        """Return an axis title, such as `Years from Surgery to Last visit`, or the expression."""
        if field := self._fields.get(expression):
            return with_unit(field.title or field.name, field.unit)
        if match := _DATE_DIFFERENCE.fullmatch(expression.replace(" ", "")):
            end, start, divisor, *_ = *filter(None, match.groups()), "1"
            dates = {n: c.title or n for n, c in self._fields.items() if c.kind == "date"}
            if divisor in _TIME_UNITS and {start, end} <= dates.keys():
                return f"{_TIME_UNITS[divisor]} from {dates[start]} to {dates[end]}"
        return expression


def with_unit(title: str, unit: str) -> str:
    """Append a unit in parentheses, unless the title already ends with it."""
    return title if not unit or title.endswith((f"({unit})", f"[{unit}]")) else f"{title} ({unit})"
