"""Checking and converting one column of an export (rules DICT-010 to DICT-013)."""

import math
import re
from collections.abc import Iterator
from shlex import quote
from typing import Final

from roost.tables.diagnostics import ImportNote
from roost.tables.dictionary.mapping import ColumnMapping, MappingAnswers
from roost.tables.dictionary.table_schema import format_value
from roost.tables.dictionary.units import IDENTITY, find_conversion, is_known_unit, unit_in_brackets
from roost.tables.parsing.categories import normalized_spelling_key
from roost.tables.parsing.columns import MAX_CATEGORIES, YES_NO
from roost.tables.parsing.dates import (
    DateOrder,
    century_question,
    date_part_if_ambiguous,
    date_part_if_short_year,
    default_century_note,
    parse_date_as_epoch_days,
    parse_time_as_hours,
    possible_date_field_orders,
)
from roost.tables.parsing.numbers import is_missing, parse_number, split_unit
from roost.tables.public_columns import PublicColumn

_MAX_DATES: Final = 100_000
_MAX_SHOWN: Final = 12
_OTHER_DECIMAL: Final = {".": ",", ",": "."}
_BOOLEAN_CODES: Final = {"0": "no", "1": "yes"}


class CellMismatchError(Exception):
    """A cell does not conform to the dictionary. The message continues a sentence about it."""


class OutOfRangeError(CellMismatchError):
    """A cell is valid but outside its column's range. `value` is the converted cell."""

    def __init__(self, message: str, value: str) -> None:
        super().__init__(message)
        self.value = value


class ColumnMapper:
    """One column's converter: `observe` every cell, `resolve` the rules, then `convert` each cell.

    Args:
        column: The dictionary's definition.
        rules: The rules that were confirmed earlier. `resolve` completes them.
        answers: The owner's answers, which override those rules.
        decimal: The file's decimal separator.
        unit: The unit in a line below the header; empty if there is none.
        propose_unit: Whether to propose the study's unit for a column that has the study's name.

    Attributes:
        proposals: The added rules that the owner has yet to confirm.
        questions: The ambiguities that the owner must resolve.
        notes: The findings that need no confirmation.
        unknown: The categories that fail only their rows, if the answers allow that.
    """

    def __init__(
        self,
        column: PublicColumn,
        rules: ColumnMapping,
        answers: MappingAnswers,
        decimal: str,
        unit: str,
        *,
        propose_unit: bool = False,
    ) -> None:
        self.column, self.rules, self._answers, self._decimal = column, rules, answers, decimal
        self.proposals: list[str] = []
        self.questions: list[str] = []
        self.notes: list[ImportNote] = []
        self.unknown: set[str] = set()
        is_boolean = column.kind == "yes/no"
        self._levels = ("no", "yes") if is_boolean else column.levels
        self._codes = dict(column.codes) or (_BOOLEAN_CODES if is_boolean else {})
        self._given = answers.recodes.get(column.name, {})
        self._confirmed = set(rules.recodes)
        rules.recodes |= self._given
        absent = [*column.missing, *(old for old, new in rules.recodes.items() if not new)]
        self._missing_numbers = {parse_number(code, ".") for code in absent} - {None}
        self._is_renamed = rules.source.casefold() not in (
            column.name.casefold(),
            column.heading.casefold(),
        )
        self._propose_unit = propose_unit and not self._is_renamed
        self._header_unit, self._target_unit = self._find_units(unit)
        self._century: int | None = None
        self._short_years: set[str] = set()
        self._values: set[str] = set()
        self._units: set[str] = set()
        self._dates: set[str] = set()
        self._separators: set[str] = set()

    def _find_units(self, below_header: str) -> tuple[str, str]:
        """Return the unit that the file's header states, and the study's; empty if unknown."""
        column, source = self.column, self.rules.source
        stated = below_header or unit_in_brackets(source)
        if not column.unit:  # A REDCap dictionary has uncommon units only in its titles and notes.
            is_noted = column.note and find_conversion(stated, column.note) == IDENTITY
            target = column.note if is_noted else unit_in_brackets(column.title) or column.note
            is_answered = column.name in (*self._answers.units, *self._answers.factors)
            return (stated, target) if target and (stated or is_answered) else ("", "")
        suffix = re.split(r"[_. ]", source)[-1]
        conversion = find_conversion(suffix, column.unit)
        # The end of the study's own name, such as l for left, is not another unit.
        is_own = suffix.casefold() == re.split(r"[_. ]", column.name)[-1].casefold()
        is_unit = conversion == IDENTITY or (conversion and not is_own)
        return stated or (suffix if is_unit else ""), column.unit

    @property
    def may_skip_rows(self) -> bool:
        """Whether the answers let an invalid number, date or time fail only its row."""
        return self._answers.skip_unknown and not self._levels

    def observe(self, cell: str) -> None:
        """Note the code, unit or date format of a cell."""
        if self.is_declared_missing(cell) or self.column.kind == "text":
            return
        if self._levels or is_missing(cell):
            if len(self._values) <= 2 * MAX_CATEGORIES:
                self._values.add(cell)
        elif cell in self.rules.recodes:
            return
        elif self.column.kind == "number":
            value, unit = self._split(cell)
            if value is not None and len(self._units) < _MAX_SHOWN:
                self._units.add(unit)
            if value is not None and ("." in cell or "," in cell):
                self._separators.add(self._decimal)
            elif value is None and parse_number(cell, _OTHER_DECIMAL[self._decimal]) is not None:
                self._separators.add(_OTHER_DECIMAL[self._decimal])
        elif len(self._dates) < _MAX_DATES:
            self._dates.update(filter(None, [date_part_if_ambiguous(cell)]))
            self._short_years.update(filter(None, [date_part_if_short_year(cell)]))

    def resolve(self, dates: DateOrder | None, century: int | None = None) -> None:
        """Complete the rules from the observed cells and the owner's date order and century."""
        self._resolve_codes()
        self._resolve_decimal()
        self._propose_study_unit()
        self._resolve_units()
        self._note_unchecked_unit()
        if self.column.kind == "date" and self._dates:
            self._resolve_dates(dates)
        self._century = century
        if self.column.kind == "date" and self._short_years and not (century or self.questions):
            name = self.column.name
            if question := century_question(name, self._short_years, self.rules.dates):
                self.questions.append(f"{name}: {question}")
            else:
                self.notes.append(default_century_note(name))

    def is_declared_missing(self, cell: str) -> bool:
        """Return whether a cell is empty, or has a missing code of the study or the owner."""
        if cell in self.rules.recodes:
            return not self.rules.recodes[cell]
        if not cell or cell in self.column.missing:
            return True
        return bool(self._missing_numbers) and self._split(cell)[0] in self._missing_numbers

    def _split(self, cell: str) -> tuple[float | None, str]:
        if (value := parse_number(cell, self._decimal)) is not None:
            return value, self._header_unit
        number, unit = split_unit(cell)
        return parse_number(number, self._decimal) if self.column.unit else None, unit

    def _level_of_code(self, cell: str) -> str | None:
        return self._codes.get(cell) or self._codes.get(re.sub(r"[.,]0+$", "", cell))

    def _ambiguous_codes(self) -> set[str]:
        """Return the numeric codes to ask about. One foreign code puts all of them in doubt."""
        numeric = {v for v in self._values if parse_number(v, self._decimal) is not None}
        if numeric <= self._confirmed:
            return set()
        is_labeled = self.column.kind == "words" and set(self._codes) != set(self._levels)
        expected = {code: self._level_of_code(code) for code in numeric}
        is_foreign = (self._is_renamed and is_labeled) or any(
            level is None or self.rules.recodes.get(code, level) != level
            for code, level in expected.items()
        )
        is_shifted = any(
            new and self._level_of_code(old) not in (None, new)
            for old, new in self.rules.recodes.items()
        )
        return numeric - self._given.keys() if is_foreign or is_shifted else set()

    def _resolve_codes(self) -> None:
        name, recodes = self.column.name, self.rules.recodes
        unknown = self._ambiguous_codes()
        for value in sorted(self._values - unknown - recodes.keys()):
            if value in self._levels and self._codes.get(value, value) == value:
                continue
            if (level := next(self._guess_levels(value), None)) is None:
                unknown.add(value)
            else:
                recodes[value] = level
                if self._is_renamed or level != self._level_of_code(value):
                    self.proposals.append(f"{name}: read {value!r} as {level or 'missing'}")
        # A code of the dictionary may have another meaning beside foreign ones.
        may_skip = self._answers.skip_unknown and self._levels
        if may_skip and not any(map(self._level_of_code, unknown - self._confirmed)):
            self.unknown = unknown - self._confirmed
        elif unknown:
            shown = sorted(unknown)[:_MAX_SHOWN]
            options = " ".join(f"--recode {quote(f'{name}:{value:.80}=VALUE')}" for value in shown)
            self.questions.append(
                f"{name}: specify what these codes mean ({self._choices}, or nothing for "
                f"missing): {options}"
            )

    @property
    def _choices(self) -> str:
        return ", ".join(self._levels[:_MAX_SHOWN]) + ", …" * (len(self._levels) > _MAX_SHOWN)

    def _guess_levels(self, value: str) -> Iterator[str]:
        """Yield the plausible meanings of a value, the likeliest first; empty means missing."""
        key = normalized_spelling_key(value)
        if level := self._level_of_code(value):
            yield level
        yield from (level for level in self._levels if normalized_spelling_key(level) == key)
        may_be_female = key == "f" and self._values.isdisjoint("tT")
        if self.column.kind == "yes/no" and key in YES_NO and not may_be_female:
            yield self._levels[int(YES_NO[key])]
        if is_missing(value, ("none", "nil", "-", "--") if self._levels else ()):
            yield ""
        initials = [level for level in self._levels if level[0].lower() == key]
        if len(initials) == 1 and key.isalpha() and key not in "ivx":  # Not a Roman numeral.
            yield initials[0]

    def _resolve_decimal(self) -> None:
        """Switch separators if the file's can read none of this column's punctuated numbers."""
        other = _OTHER_DECIMAL[self._decimal]
        if self._separators == {other}:
            self._decimal = other
            self._units.add(self._header_unit)
            self.proposals.append(f"{self.column.name}: read {other!r} as the decimal separator")

    def _propose_study_unit(self) -> None:
        name, unit = self.column.name, self.column.unit
        is_answered = name in self._answers.units or name in self._answers.factors
        if self._propose_unit and unit and self._units == {""} and not is_answered:
            self.rules.conversions[""] = IDENTITY
            self.proposals.append(
                f"{name}: read as {unit} (otherwise use --unit {quote(f'{name}=UNIT')})"
            )

    def _resolve_units(self) -> None:
        name, target, conversions = self.column.name, self._target_unit, self.rules.conversions
        is_mixed = sum(find_conversion(unit, target) is None for unit in self._units) > 1
        for stated in sorted(self._units):
            known = find_conversion(stated, target) if stated else None
            given, factor = self._answers.units.get(name), self._answers.factors.get(name)
            if stated != self._header_unit and len(self._units) > 1 and is_known_unit(stated):
                # The answer is about the other cells, unless these need a factor.
                given, factor = None, None if known else factor
            answered = (factor, 0.0) if factor else given and find_conversion(given, target)
            if is_mixed and not known and stated != self._header_unit:
                conversions.pop(stated, None)  # Its cells are listed as mismatches.
            elif answered:
                conversions[stated] = answered
            elif known and not given:
                if known != IDENTITY and stated not in conversions:
                    self.proposals.append(f"{name}: convert {stated} to {target}")
                conversions.setdefault(stated, known)
            elif not target:
                conversions.setdefault(stated, IDENTITY)
            elif given or stated not in conversions:
                self.questions.append(
                    f"{name}: cannot convert {given or stated} to {target}; specify the "
                    f"multiplier with --factor {quote(f'{name}=NUMBER')}"
                    if stated or given
                    else f"{name}: the file states no unit, and the study uses {target}; specify "
                    f"the file's with --unit {quote(f'{name}=UNIT')}"
                )
            used = tuple(conversions.get(stated, ()))
            if (known and used != known) or (
                given and not (known or factor) and is_known_unit(stated)
            ):
                text = f"{name}: your answer overrides the file's unit, {stated}"
                self.notes.append(ImportNote.warning(text, f"--unit {quote(f'{name}={stated}')}"))

    def _note_unchecked_unit(self) -> None:
        stated = unit_in_brackets(self.rules.source) if self._is_renamed else ""
        if stated and self.column.kind == "number" and not self._target_unit:
            text = f"values in {stated} are not converted, since the dictionary has no known unit"
            self.notes.append(ImportNote.warning(f"{self.column.name}: {text}"))

    def _resolve_dates(self, given: DateOrder | None) -> None:
        name, example = self.column.name, min(self._dates)
        if not (given or self.rules.dates):
            orders = possible_date_field_orders(self._dates) or ("day", "month")
            if len(orders) > 1:
                options = " or ".join(f"--dates {order}" for order in orders)
                self.questions.append(f"{name}: specify what comes first in {example}: {options}")
                return
            given = orders[0]
            self.proposals.append(f"{name}: read dates such as {example} with the {given} first")
        self.rules.dates = given or self.rules.dates

    def convert(self, cell: str) -> str:
        """Return a cell as the dictionary codes it; empty if it is missing.

        Raises:
            CellMismatchError: If it does not conform.
        """
        kind = self.column.kind
        if self.is_declared_missing(cell):
            if self.column.required:
                raise CellMismatchError("is missing, but the study requires a value")
            return ""
        is_recoded = cell in self.rules.recodes
        cell = self.rules.recodes.get(cell, cell)
        if self._levels and cell not in self._levels:
            raise CellMismatchError(f"is not one of {self._choices}")
        if kind == "time" and parse_time_as_hours(cell) is None:
            raise CellMismatchError("is not a time")
        if kind not in ("number", "date") or self.questions:
            return cell
        if kind == "date":
            value = parse_date_as_epoch_days(cell, self.rules.dates, self._century)
        else:
            value = parse_number(cell, ".") if is_recoded else self._convert_number(cell)
        if value is None or not math.isfinite(value):
            order = f" with the {self.rules.dates} first" if self.rules.dates else ""
            raise CellMismatchError(f"is not a {kind}{order}")
        low, high = self.column.bounds or (-math.inf, math.inf)
        if not low <= (math.floor(value) if kind == "date" and high % 1 == 0 else value) <= high:
            side, bound = ("below the minimum", low) if value < low else ("above the maximum", high)
            limit = f"{format_value(bound, kind)} {self.column.unit}".rstrip()
            raise OutOfRangeError(f"is {side} of {limit}", str(format_value(value, kind)))
        return str(format_value(value, kind))

    def _convert_number(self, cell: str) -> float | None:
        value, unit = self._split(cell)
        if value is None or unit not in self.rules.conversions:
            return None
        factor, offset = self.rules.conversions[unit]
        if (factor, offset) != IDENTITY:
            # Rounding removes the conversion's own error, which would break ties between sites.
            return float(f"{value * factor + offset:.12g}")
        if self.column.integer and not value.is_integer():
            raise CellMismatchError("is not an integer")
        return value
