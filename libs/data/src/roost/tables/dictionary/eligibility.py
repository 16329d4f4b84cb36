"""A study's eligibility (inclusion) criteria, which the import applies (rule DICT-018)."""

import operator
from collections.abc import Mapping
from typing import Any, Final

from roost.tables.diagnostics import TableError
from roost.tables.dictionary.visits import importable_columns
from roost.tables.parsing.conditions import BOOLEANS, ORDERINGS, Condition, parse_filter
from roost.tables.parsing.dates import parse_date_as_epoch_days, parse_time_as_hours
from roost.tables.parsing.numbers import parse_number
from roost.tables.public_columns import DataDictionary, PublicColumn

_COMPARISONS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_EXPECTED: Final = {"yes/no": "yes or no", "date": "a date as YYYY-MM-DD"}


class Eligibility:
    """The parsed criteria of a dictionary. Without any, every row is eligible.

    Attributes:
        columns: The columns that the criteria read, by name.

    Raises:
        TableError: If the criteria do not fit the dictionary's columns.
    """

    def __init__(self, dictionary: DataDictionary) -> None:
        self._clauses = parse_filter(dictionary.eligibility) if dictionary.eligibility else []
        self.columns: dict[str, PublicColumn] = {}
        self._operands: dict[Condition, list[Any]] = {}
        known = importable_columns(dictionary)
        known.pop(dictionary.id, None)
        for condition in (condition for clause in self._clauses for condition in clause):
            if (column := known.get(condition.column)) is None:
                raise TableError(
                    f"eligibility cannot use {condition.column!r}; try {', '.join(known):.500}"
                )
            if column.kind == "words" and condition.op in ORDERINGS:
                raise TableError(
                    f"eligibility: {column.name!r} is categorical; use == or in (A, B)"
                )
            self.columns[column.name] = column
            self._operands[condition] = [_parse(text, column) for text in condition.values]

    def admits(self, row: Mapping[str, str]) -> bool:
        """Return whether a converted row is eligible. A missing value meets no comparison."""
        return all(any(self._holds(c, row[c.column]) for c in clause) for clause in self._clauses)

    def _holds(self, condition: Condition, cell: str) -> bool:
        if not (cell and condition.values):
            return condition.op == ("present" if cell else "missing")
        value, operands = _parse(cell, self.columns[condition.column]), self._operands[condition]
        if condition.op in _COMPARISONS:
            return bool(_COMPARISONS[condition.op](value, operands[0]))
        return (value in operands) == (condition.op in ("==", "in"))


def _parse(text: str, column: PublicColumn) -> float | str:
    value: float | str | None
    match column.kind:
        case "words":
            value = text if text in (column.levels or [text]) else None
        case "yes/no":
            value = float(text) if text in ("0", "1") else BOOLEANS.get(text.lower())
        case "date":
            value = parse_date_as_epoch_days(text, None)
        case "time":
            value = parse_time_as_hours(text)
        case _:
            value = parse_number(text, ".")
    if value is None:
        expected = " or ".join(column.levels) or _EXPECTED.get(column.kind, f"a {column.kind}")
        raise TableError(f"eligibility must compare {column.name!r} with {expected}, got {text!r}")
    return value
