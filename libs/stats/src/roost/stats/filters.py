"""Row filters, such as `age >= 18 and sex in (f, m)`, and their translation for the guest."""

import datetime as dt
from dataclasses import dataclass
from typing import Any, Final

from roost.client.errors import UsageError
from roost.stats.columns import NUMBER, UNKNOWN, WORDS, YES_NO, Column, is_number
from roost.tables.diagnostics import TableError
from roost.tables.parsing import conditions
from roost.tables.parsing.categories import CategoryLookup
from roost.tables.parsing.conditions import BOOLEANS, ORDERINGS

MAX_CONDITIONS: Final = conditions.MAX_CONDITIONS
_DAY: Final = dt.timedelta(days=1)
_HOUR: Final = dt.timedelta(hours=1)
_EPOCH: Final = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)


@dataclass(frozen=True)
class Condition(conditions.Condition):
    """A condition on a column of the pooled table."""

    def to_query(self, column: Column) -> dict[str, Any]:
        """Return the guest's form of the condition (STAT-010).

        Raises:
            UsageError: If a value does not fit the column's type.
        """
        is_ordering = self.op in ORDERINGS
        if is_ordering:
            column.require_numeric()
        values = [_parse_value(text, column, is_ordering=is_ordering) for text in self.values]
        query: dict[str, Any] = {"column": self.column, "op": self.op}
        if self.op in ("in", "not in"):
            return {**query, "values": values}
        return {**query, "value": values[0]} if values else query

    def unknown_levels(self, column: Column) -> list[str]:
        """Return the values that are not among a categorical column's known categories."""
        if column.kind != WORDS or self.op in ORDERINGS:
            return []
        lookup = CategoryLookup(column.levels or ())
        return [value for value in self.values if lookup.index_of(value) is None]


Clauses = list[tuple[Condition, ...]]
"""A filter in conjunctive normal form: every clause needs one condition that holds."""


def parse_filter(text: str) -> Clauses:
    """Parse conditions that are joined by `and`, `or` and parentheses.

    Raises:
        UsageError: If the text is not a filter, or has too many conditions.
    """
    try:
        clauses = conditions.parse_filter(text)
    except TableError as error:
        raise UsageError(str(error)) from None
    return [tuple(Condition(c.column, c.op, c.values) for c in clause) for clause in clauses]


def _parse_value(text: str, column: Column, *, is_ordering: bool) -> float | str:
    if column.kind == WORDS and not is_ordering:
        return text
    if is_number(text):
        return float(text)
    if column.kind in (YES_NO, NUMBER) and text.lower() in BOOLEANS:
        return BOOLEANS[text.lower()]
    if column.kind == UNKNOWN and not is_ordering:
        return text
    try:
        if column.kind == "time":
            moment = dt.datetime.combine(_EPOCH, dt.time.fromisoformat(text), dt.UTC)
            return (moment - _EPOCH) / _HOUR
        if column.kind in ("date", UNKNOWN):
            moment = dt.datetime.fromisoformat(text)
            return (moment.replace(tzinfo=moment.tzinfo or dt.UTC) - _EPOCH) / _DAY
    except ValueError:
        pass
    expected = {"date": "a date such as 2024-01-31", "time": "a time such as 08:30"}
    expected[YES_NO] = "yes or no"
    raise UsageError(
        f"{column.name!r} must be compared with {expected.get(column.kind, 'a number')}, "
        f"got {text!r}"
    )
