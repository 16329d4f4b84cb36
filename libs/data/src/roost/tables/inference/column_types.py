"""Inferring the types of a table's columns from their cells."""

from __future__ import annotations

import re
from array import array
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from operator import methodcaller
from typing import Final

from roost.tables.diagnostics import AmbiguityQuestion
from roost.tables.parsing.categories import normalize_nfc
from roost.tables.parsing.columns import MAX_CATEGORIES, YES_NO, ColumnKind, is_yes_no
from roost.tables.parsing.dates import (
    DateOrder,
    date_part_if_ambiguous,
    date_part_if_short_year,
    is_date,
    is_duration,
    is_month,
    is_time,
    parse_date_as_epoch_days,
    possible_date_field_orders,
)
from roost.tables.parsing.numbers import (
    NONE,
    decimal_separators,
    is_currency,
    is_missing,
    parse_number,
    split_unit,
    strip_inequality_sign,
)

_MAX_EXAMPLES: Final = 5
_MAX_STRAY_CELLS: Final = 20
"""The number of mismatching cells to remember, so that one question can cover them all."""
_DIGITS_TO_FORMAT: Final = str.maketrans("23456789", "1" * 8)
"""Reduces a number to its format. Zero stays distinct, as grouped thousands never start with it."""
_form_of: Final = methodcaller("translate", _DIGITS_TO_FORMAT)
_PLAIN: Final = re.compile(r"(?!0\d{2,}$)-?[01]{1,9}([.,][01]{1,9})?")
_ZERO_PADDED: Final = re.compile(r"0\d{2,}")
_INDIVIDUAL_CELLS: Final = 30
"""The number of cells per column examined individually before others are matched by format."""
_MAX_STRAY_FRACTION: Final = 0.2
"""The fraction of other cells, such as a sensor's "ERR", that a numeric column may contain."""
_MIN_DISTINCT_NUMBERS: Final = 20
"""More are allowed if they repeat a few values and there are this many distinct numbers."""


@dataclass(slots=True)
class _CellGroup:
    """Counts and examples of a column's cells that share a unit, have none, or are not numbers."""

    points: int = 0
    commas: int = 0
    examples: dict[str, int] = field(default_factory=dict)


@dataclass(slots=True)
class _TypeMatches:
    """The number of a column's cells that have a given type, and examples of those that do not."""

    count: int = 0
    others: dict[str, int] = field(default_factory=dict)

    def observe(self, text: str, times: int, *, matches: bool) -> None:
        """Count a cell."""
        if matches:
            self.count += times
        elif len(self.others) < _MAX_STRAY_CELLS:
            self.others.setdefault(text, times)


@dataclass(slots=True)
class _ColumnEvidence:
    """The evidence about a column's type collected so far."""

    kept_markers: Collection[str] = ()
    count: int = 0
    limits: int = 0
    limit: str = ""
    zero_padded: str = ""
    has_none: bool = False
    numbers: dict[str, _CellGroup] = field(default_factory=dict)
    others: _CellGroup = field(default_factory=_CellGroup)
    dated: _TypeMatches = field(default_factory=_TypeMatches)
    timed: _TypeMatches = field(default_factory=_TypeMatches)
    words: set[str] = field(default_factory=set)
    dates: dict[str, str] = field(default_factory=dict)
    """One cell for each day whose meaning depends on the field order."""
    short_years: set[str] = field(default_factory=set)
    hashes: array[int] = field(default_factory=lambda: array("q"))

    @property
    def is_text(self) -> bool:
        """Whether the column has too many distinct values to be categorical."""
        return len(self.hashes) > MAX_CATEGORIES

    @property
    def is_yes_no(self) -> bool:
        """Whether the column is boolean."""
        return len(self.words) <= _MAX_STRAY_CELLS and is_yes_no(self.words)

    def count_distinct(self, cells: Iterable[str]) -> None:
        """Count the distinct cells, stopping once there are too many for a categorical column."""
        if not self.is_text:
            self.hashes = array("q", {*self.hashes, *map(hash, cells)})

    @property
    def plain(self) -> _CellGroup | None:
        """The column's group of unitless numbers, or None until enough examples are collected."""
        unitless = self.numbers.get("")
        examples = (self.dated.others, self.timed.others, unitless.examples if unitless else {})
        return unitless if min(map(len, examples)) >= _MAX_STRAY_CELLS else None

    @property
    def currency(self) -> str:
        """The currency if it is the only unit, which then also applies to bare amounts; else ""."""
        units = [unit for unit in self.numbers if unit]
        return units[0] if len(units) == 1 and is_currency(units[0]) else ""

    def unit(self, decimal: str) -> tuple[str, int]:
        """Return the most common unit and how many numbers have it."""
        counts = {
            unit: group.commas if decimal == "," else group.points
            for unit, group in self.numbers.items()
        }
        if self.currency:
            return self.currency, sum(counts.values())
        return max(counts.items(), key=lambda item: item[1], default=("", 0))


class ColumnTypeInferrer:
    """Infers each column's type from blocks of a few thousand rows.

    Args:
        kept_markers: For each column, the missing-value markers that are ordinary values in it.
        comma_separated: Whether the separator is a comma, which suggests a decimal point.
        infer_decimal_separator: The decimal separator, if the user specified one.
    """

    def __init__(
        self,
        kept_markers: Iterable[Collection[str]],
        *,
        comma_separated: bool,
        decimal: str | None = None,
    ) -> None:
        self._columns = [_ColumnEvidence(kept) for kept in kept_markers]
        self._comma_separated = comma_separated
        self._given_decimal = decimal
        self._votes: dict[str, tuple[int, str]] = {}
        self._ambiguous_cell: tuple[int, str] | None = None
        self._forms: dict[str, tuple[bool, bool]] = {}
        """For each plain number format, whether it parses with a point and with a comma."""

    def observe(self, columns: Sequence[Sequence[str]]) -> None:
        """Process a block of rows, given column by column."""
        for index, cells in enumerate(columns):
            rest = cells
            if not self._columns[index].plain:
                self._observe_cells(index, Counter(cells[:_INDIVIDUAL_CELLS]))
                rest = cells[_INDIVIDUAL_CELLS:]
            self._observe_cells(index, Counter(self._count_known_formats(index, rest)))

    def observe_counts(self, at: int, cells: Counter[str]) -> None:
        """Process the distinct cells of one column, each with its number of rows."""
        self._observe_cells(at, cells)

    def _count_known_formats(self, at: int, cells: Sequence[str]) -> Sequence[str]:
        """Count the numbers whose format has been seen before, and return the other cells."""
        seen = self._columns[at]
        plain = seen.plain
        if plain is None:
            return cells
        forms = _form_of("\n".join(cells)).split("\n")  # several times faster than cell by cell
        others = Counter(forms if len(forms) == len(cells) else map(_form_of, cells))
        for form in others.keys() & self._forms.keys():
            times = others.pop(form)
            point, comma = self._forms[form]
            seen.count += times
            plain.points += times * point
            plain.commas += times * comma
        if not others:
            seen.count_distinct(cells)
            return ()
        seen.count_distinct(cell for cell in cells if _form_of(cell) not in others)
        return [cell for cell in cells if _form_of(cell) in others]

    def _observe_cells(self, at: int, cells: Counter[str]) -> None:
        seen = self._columns[at]
        present = {c: times for c, times in cells.items() if not is_missing(c, seen.kept_markers)}
        seen.has_none |= any(cell.strip().lower() == NONE for cell in cells.keys() - present)
        seen.count_distinct(normalize_nfc(cell.strip()) for cell in present)
        for cell, times in present.items():
            text = normalize_nfc(cell.strip())
            seen.count += times
            point, comma, unit, bare = _number_with_unit(text)
            if not seen.zero_padded and _ZERO_PADDED.fullmatch(text):
                seen.zero_padded = text
            alike = seen.others
            if (point or comma) and (unit in seen.numbers or len(seen.numbers) < _MAX_EXAMPLES):
                alike = seen.numbers.setdefault(unit, _CellGroup())
                self._vote(at, bare)
            alike.points += times * point
            alike.commas += times * comma
            if strip_inequality_sign(text) != text:
                seen.limits, seen.limit = seen.limits + times, seen.limit or text
            elif len(alike.examples) < _MAX_STRAY_CELLS:
                alike.examples.setdefault(text, times)
            if len(seen.words) <= _MAX_STRAY_CELLS:
                seen.words.add(text)
            seen.timed.observe(text, times, matches=is_time(text) or is_duration(text))
            dated = is_date(text)
            seen.dated.observe(text, times, matches=dated)
            if dated and (day := date_part_if_short_year(text)):
                seen.short_years.add(day)
            if dated and (day := date_part_if_ambiguous(text)):
                seen.dates.setdefault(day, text)
            elif (point or comma) and not dated and _PLAIN.fullmatch(form := _form_of(text)):
                self._forms[form] = point, comma

    def _vote(self, at: int, text: str) -> None:
        fits = decimal_separators(text)
        if len(fits) == 1:
            self._votes.setdefault(fits, (at, text))
        elif fits and self._ambiguous_cell is None:
            self._ambiguous_cell = at, text

    def infer_decimal_separator(
        self, names: Sequence[str], stored: str = ""
    ) -> tuple[str, AmbiguityQuestion | None]:
        """Return the decimal separator (empty if no cell has one yet), and a question if unsure.

        The `stored` separator applies unless the cells allow only the other one.
        """
        if known := self._given_decimal or (stored if len(self._votes) != 1 else ""):
            return known, None
        both = ("--decimal .", "--decimal ,")
        if len(self._votes) > 1:
            (one, point), (other, comma) = self._votes["."], self._votes[","]
            return "", AmbiguityQuestion(
                f"numbers are written with a point ({point} in column {names[one]!r}) and with a "
                f"comma ({comma} in column {names[other]!r})",
                both,
            )
        if self._votes:
            return next(iter(self._votes)), None
        if self._comma_separated:
            return ".", None
        if self._ambiguous_cell is None:
            return "", None
        at, cell = self._ambiguous_cell
        plain = cell.replace(",", "").replace(".", "")
        return "", AmbiguityQuestion(
            f"{cell!r} in column {names[at]!r} could mean {cell.replace(',', '.')} or {plain}", both
        )

    def infer_column_type(self, at: int, decimal: str, *, as_words: bool = False) -> ColumnKind:
        """Return a column's type. `as_words` treats any non-empty column as categorical or text."""
        seen = self._columns[at]
        if not seen.count:
            return "empty"
        kinds: dict[ColumnKind, int] = {
            "number": seen.unit(decimal)[1],
            "yes/no": seen.count * seen.is_yes_no,
            "date": seen.dated.count,
            "time": seen.timed.count,
        }
        for kind, count in kinds.items() if not as_words else ():
            if count == seen.count:
                return kind
        return "text" if seen.is_text else "words"

    def fits_type(self, at: int, decimal: str, kind: ColumnKind) -> bool:
        """Return whether all of a column's values can be read as a type."""
        seen = self._columns[at]
        counts = {
            "number": seen.unit(decimal)[1],
            "yes/no": seen.count * ({*map(str.lower, seen.words)} <= {*YES_NO, "0", "1"}),
            "date": seen.dated.count,
            "time": seen.timed.count,
            "words": seen.count * (not seen.is_text),
            "text": seen.count * (self.infer_column_type(at, decimal) == "words"),
        }
        return 0 < seen.count == counts.get(kind)

    def pairs_with_none(self, at: int) -> bool:
        """Return whether a column has only `none` and one other value, such as `yes`."""
        seen = self._columns[at]
        return seen.has_none and len({*map(str.lower, seen.words)}) == 1

    def holds_months(self, at: int) -> bool:
        """Return whether a column's first distinct values are months, such as March 2025."""
        return all(map(is_month, self._columns[at].words))

    def most_common_unit(self, at: int, decimal: str) -> str:
        """Return the most common unit in a column's numbers, or an empty string."""
        return self._columns[at].unit(decimal)[0]

    def example_ambiguous_cell(self, at: int) -> str:
        """Return a code such as 01067, or a column's only value if that is y, n, t or f; or ""."""
        seen = self._columns[at]
        only = min(seen.words) if len({*map(str.lower, seen.words)}) == 1 else ""
        return only if len(only) == 1 and only.lower() in YES_NO else seen.zero_padded

    def example_inequality_cell(self, at: int, decimal: str) -> str:
        """Return a sample inequality cell, such as <0.01, from a numeric column, or ""."""
        seen = self._columns[at]
        _, numeric = seen.unit(decimal)
        others = seen.count - numeric - seen.limits
        return seen.limit if numeric and others <= _MAX_STRAY_FRACTION * seen.count else ""

    def find_mistyped_cells(self, at: int, decimal: str) -> tuple[str, dict[str, int]]:
        """Return a column's dominant type, such as dates, and examples of cells that differ."""
        seen = self._columns[at]
        if seen.is_yes_no:  # Some may be written as 1 and 0.
            return "", {}
        for family, matches in (("dates", seen.dated), ("times", seen.timed)):
            if 0 < seen.count - matches.count <= _MAX_STRAY_FRACTION * seen.count:
                return family, matches.others
        unit, right = seen.unit(decimal)
        fitting = {unit, ""} if seen.currency else {unit}
        alike = [seen.others, *(g for name, g in seen.numbers.items() if name not in fitting)]
        odd = {cell: times for group in alike for cell, times in group.examples.items()}
        others = seen.count - right - seen.limits
        is_one_word = (
            len(odd) <= _MAX_EXAMPLES and len(seen.hashes) - len(odd) >= _MIN_DISTINCT_NUMBERS
        )
        if not unit and 2 * right > seen.count:  # some have a mark, such as 5.1 H
            others = (
                seen.count
                - seen.limits
                - sum(max(group.points, group.commas) for group in seen.numbers.values())
            )
        is_few = others <= _MAX_STRAY_FRACTION * seen.count or is_one_word
        return ("numbers", odd) if right and odd and is_few else ("", {})

    def ambiguous_dates(self, *columns: int) -> list[str]:
        """Return the dates in the given columns that depend on the day/month/year order."""
        return [date for at in columns for date in sorted(self._columns[at].dates.values())]

    def short_year_dates(self, at: int) -> set[str]:
        """Return a column's dates whose year has two digits."""
        return self._columns[at].short_years

    def date_orders(self, *columns: int) -> tuple[DateOrder, ...]:
        """Return the day/month/year orders that fit the given columns; empty if they conflict."""
        return possible_date_field_orders(self.ambiguous_dates(*columns))

    def invalid_dates(self, at: int, order: DateOrder) -> dict[str, int]:
        """Return examples of a column's dates that are invalid in the given field order."""
        invalid = (
            date
            for date in self.ambiguous_dates(at)
            if parse_date_as_epoch_days(date, order) is None
        )
        return dict.fromkeys(islice(invalid, _MAX_EXAMPLES), 1)


def _number_with_unit(text: str) -> tuple[bool, bool, str, str]:
    """Return (parses with a decimal point, parses with a comma, unit, text without the unit)."""
    point, comma = _number(text)
    if point or comma or is_time(text):  # In 8 pm, pm is not a unit.
        return point, comma, "", text
    bare, unit = split_unit(text)
    return (*_number(bare), unit, bare) if unit else (False, False, "", text)


def _number(text: str) -> tuple[bool, bool]:
    """Return whether a text parses with a decimal point, and whether with a decimal comma."""
    return parse_number(text, ".") is not None, parse_number(text, ",") is not None
