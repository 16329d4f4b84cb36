"""Column types and statistics, and the conversion of cells to numbers."""

import math
from array import array
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

from roost.tables.npy_writer import pack_array
from roost.tables.parsing.categories import YES_NO_PAIRS, group_spellings, normalize_nfc
from roost.tables.parsing.dates import DateOrder, parse_date_as_epoch_days, parse_time_as_hours
from roost.tables.parsing.numbers import (
    KEEPABLE_MARKERS,
    is_currency,
    is_missing,
    parse_number,
    parse_numbers,
    split_unit,
    strip_trailing_flag,
)
from roost.tables.parsing.sentinel_values import ExtremeValues

ColumnKind = Literal["number", "yes/no", "date", "time", "words", "text", "empty"]

TYPE_FAMILIES: Final = {
    "number": "numbers",
    "yes/no": "numbers",
    "date": "dates",
    "time": "times",
    "words": "words",
    "text": "words",
}
"""The family of each column type. Devices' columns are compatible if their families match."""
F32_MAX_INTEGER: Final = 1 << 24
"""Every integer up to this value is exact in float32."""
_MAX_WRITTEN_DIGITS: Final = 12
"""People and sensors write at most this many digits; computed values have full precision."""
_VALUES_CHECKED: Final = 200
"""The number of values checked for float32 collisions in each block after the first."""
_MAX_COLLISION_FRACTION: Final = 0.01
"""The fraction of distinct values above which float32 collisions are not coincidental."""

_KINDS: Final[dict[str, ColumnKind]] = {"numbers": "number", "dates": "date", "times": "time"}
MAX_CATEGORIES: Final = 1000
"""A column with more distinct values than this is free text and is not used for training."""

_PAIRS: Final = [frozenset(pair) for pair in YES_NO_PAIRS if pair != ("0", "1")]
YES_NO: Final = {
    word: float(value)
    for pair in YES_NO_PAIRS
    for value, word in enumerate(pair)
    if not word.isdigit()
}
"""The numeric value of each lowercase boolean word."""

_DIGITS: Final = {"1": 1.0, "0": 0.0}


@dataclass(slots=True)
class Column:
    """A column's type, parsing options and statistics.

    Attributes:
        name: The name in the file.
        kind: The type of its values.
        unit: The unit of its numbers, if the file gives one.
        unit_in_cells: Whether the unit is written next to each number.
        marked: Whether numbers may carry a flag to ignore, as in 5.1 H.
        others_missing: Whether cells of another type count as missing.
        missing_markers: The missing-value markers. Numbers and dates match in any notation.
        kept_markers: The built-in markers that are ordinary values here, in lower case.
        seen_markers: The built-in markers that were read as missing but may be categories, as
            first written, by their lower case.
        words: The count of each category. A category's position is its numeric code.
        canonical_spellings: The canonical spelling of each category that is a spelling variant.
        count: The number of rows with a value.
        missing: The number of rows without a value.
        total: The sum of the values.
        spread: The sum of squared deviations from the mean.
        is_integer: Whether all values are integers.
        needs_float64: Whether float32 would merge distinct values.
        extremes: The smallest and largest values, which may include sentinels for missing data.
        ambiguous_cell: A cell that could have another type, such as the postcode 01067; or empty.
        inferred_kind: The type that the cells suggest, if a stored type overrides it; or empty.
        century: The first of the 100 years that two digits stand for; None is the default.
        is_declared: Whether an option, the stored mapping or a dictionary gives its type.
        is_public: Whether a dictionary lists its categories.
    """

    name: str
    kind: ColumnKind = "empty"
    unit: str = ""
    unit_in_cells: bool = False
    marked: bool = False
    others_missing: bool = False
    missing_markers: frozenset[str] = frozenset()
    kept_markers: frozenset[str] = frozenset()
    seen_markers: dict[str, str] = field(default_factory=dict)
    words: dict[str, int] = field(default_factory=dict)
    canonical_spellings: dict[str, str] = field(default_factory=dict)
    count: int = 0
    missing: int = 0
    total: float = 0.0
    spread: float = 0.0
    is_integer: bool = True
    needs_float64: bool = False
    extremes: ExtremeValues = field(default_factory=ExtremeValues)
    ambiguous_cell: str = field(default="", compare=False)
    inferred_kind: str = field(default="", compare=False)
    century: int | None = None
    is_declared: bool = field(default=False, compare=False)
    is_public: bool = field(default=False, compare=False)

    @property
    def minimum(self) -> float:
        """The smallest value."""
        return next(iter(self.extremes.counts), math.inf)

    @property
    def maximum(self) -> float:
        """The largest value."""
        return next(reversed(self.extremes.counts), -math.inf)

    @property
    def is_plain_number(self) -> bool:
        """Whether every cell is a plain number or missing."""
        others = self.unit_in_cells or self.marked or self.others_missing
        return self.kind == "number" and not others

    def force_type(self, family: str, unit: str) -> None:
        """Force the type to numbers, dates or times, and treat all other cells as missing."""
        self.kind = _KINDS[family]
        self.others_missing = True
        if family == "numbers" and unit:
            self.unit, self.unit_in_cells = unit, True

    def update_statistics(self, values: tuple[float, ...]) -> None:
        """Update the statistics with a batch of values, in which NaN means missing."""
        present, total = values, sum(values)
        if math.isnan(total):
            present = tuple(value for value in values if value == value)  # noqa: PLR0124 - NaN test
            total = sum(present)
        self.missing += len(values) - len(present)
        if not present:
            return
        if self.kind == "words":
            names = list(self.words)
            for code, times in Counter(present).items():
                self.words[names[int(code)]] += times
        count = len(present)
        mean = total / count
        deviation = math.dist(present, (mean,) * count)
        self.spread += deviation * deviation  # Overflows to infinity, whereas ** would raise.
        if self.count:
            distance = mean - self.total / self.count
            self.spread += distance * distance * self.count * count / (self.count + count)
        self.count += count
        self.total += total
        self.extremes.observe(present)
        self.is_integer = self.is_integer and all(map(float.is_integer, present))
        check_all = count == self.count or self.is_integer or self.kind in ("date", "time")
        self.needs_float64 = self.needs_float64 or self._needs_float64(
            present if check_all else present[:_VALUES_CHECKED]
        )

    def merge_spellings(self) -> None:
        """Merge each category's spelling variants into the most frequent spelling.

        If only one category would remain, the variants are the only signal and stay separate.
        """
        variant_groups = group_spellings(self.words)
        for group in variant_groups if len(variant_groups) > 1 else []:
            canonical, *others = sorted(group, key=lambda word: -self.words[word])
            for word in others:
                self.canonical_spellings[word] = canonical
                self.words[canonical] += self.words[word]
                self.words[word] = 0

    @property
    def exact(self) -> bool:
        """Whether the column keeps categories separate that differ only in spelling."""
        categories = [word for word in self.words if word not in self.canonical_spellings]
        return len(group_spellings(categories)) < len(categories)

    def statistics(self) -> dict[str, float]:
        """Return the statistics for ``table.json``, from which the pooled scale is computed.

        Older releases read the raw sum of squares, which loses the spread of large, closely spaced
        values such as timestamps.
        """
        # Stored: 0.1.0, for `squares`.
        squares = self.spread + self.total * self.total / (self.count or 1)
        return {"sum": self.total, "squares": squares, "spread": self.spread}

    def _needs_float64(self, values: Sequence[float]) -> bool:
        """Return whether float32 would merge some of these distinct values."""
        if self.kind == "words" or (
            self.is_integer and max(-self.minimum, self.maximum) <= F32_MAX_INTEGER
        ):
            return False
        different = [*set(values)]
        singles = pack_array("f", different)
        merged = len(different) - len({*array("i", singles.tobytes())})
        if (
            not merged
            or self.kind in ("date", "time")
            or merged > _MAX_COLLISION_FRACTION * len(different)
        ):
            return merged > 0
        last = dict(zip(singles, different, strict=True))
        pairs = ((last[s], value) for s, value in zip(singles, different, strict=True))
        return any(_is_written(a) and _is_written(b) for a, b in pairs if a != b)


def _is_written(value: float) -> bool:
    """Return whether a number has so few digits that it was typed or measured, not computed."""
    return float(f"{value:.{_MAX_WRITTEN_DIGITS}g}") == value


def is_yes_no(words: Collection[str]) -> bool:
    """Return whether a column's values are boolean: one yes/no pair, or a mix with full words."""
    lower = {word.lower() for word in words}
    if lower in ({"f"}, {"t"}):  # more often a category, such as female
        return False
    is_mixed = lower <= YES_NO.keys() | _DIGITS.keys() and any(len(word) > 1 for word in lower)
    return is_mixed or any(lower <= pair for pair in _PAIRS)


CellReader = Callable[[Sequence[str]], list[float] | None]


def make_cell_parser(column: Column, decimal: str, order: DateOrder | None) -> CellReader:
    """Return a function that converts a column's cells to numbers.

    The function uses NaN for missing values, and returns None if a cell has the wrong type.

    Args:
        column: The column, whose type must be known. New categories get the next free codes.
        decimal: The decimal separator; empty if no cell has one.
        order: The first field of an ambiguous date; None rejects ambiguous dates.
    """
    read = _reader(column, decimal, order)
    if column.kind not in ("number", "date", "time"):
        return lambda cells: read(cells) if _check_markers(column, cells) else None
    if column.kept_markers and not column.others_missing:
        read = _reject_markers(read, column.kept_markers)
    parsed = (
        read([word])
        for marker in column.missing_markers
        for word in (marker, f"{marker} {column.unit}")
    )
    sentinels = {value for values in parsed if values for value in values}
    return (lambda cells: _mask_sentinels(read(cells), sentinels)) if sentinels else read


def _reject_markers(read: CellReader, kept: Collection[str]) -> CellReader:
    """Return a parser for which the kept markers have the wrong type, instead of being missing."""
    return lambda cells: None if any(c.strip().lower() in kept for c in {*cells}) else read(cells)


def _check_markers(column: Column, cells: Sequence[str]) -> bool:
    """Record the markers that are read as missing; return False if a kept one changes the type."""
    for text in map(str.strip, dict.fromkeys(cells)):
        if (marker := text.lower()) not in KEEPABLE_MARKERS:
            continue
        if marker not in column.kept_markers:
            column.seen_markers.setdefault(marker, text)
        elif column.kind in ("yes/no", "empty"):
            return False
    return True


def make_cell_key_encoder(column: Column, decimal: str) -> CellReader:
    """Return a cell parser that accepts any text and maps equal cells to equal numeric keys."""

    def read(cells: Sequence[str]) -> list[float] | None:
        values = (
            parse_numbers(cells, decimal) if column.is_plain_number else None
        )  # as the fast parsers do
        return values or _parse_cells(cells, lambda cell: float(hash(cell)))

    return read


def _mask_sentinels(values: list[float] | None, none: Collection[float]) -> list[float] | None:
    return values and [math.nan if value in none else value for value in values]


def _reader(column: Column, decimal: str, order: DateOrder | None) -> CellReader:
    if column.is_plain_number:
        return lambda cells: parse_numbers(cells, decimal)
    readers: dict[str, Callable[[str], float | None]] = {
        "yes/no": lambda cell: (YES_NO | _DIGITS).get(cell.lower()),
        "date": lambda cell: parse_date_as_epoch_days(cell, order, column.century),
        "time": parse_time_as_hours,
    }
    if column.others_missing:
        readers["number"] = lambda cell: parse_number(_bare(cell, column), decimal or ".")
        value_of = readers[column.kind]
        return lambda cells: _parse_cells(cells, lambda cell: _or_missing(value_of(cell)))
    if column.kind == "number":
        return lambda cells: parse_numbers([_bare(cell, column) for cell in cells], decimal)
    if column.kind == "empty":
        return lambda cells: [math.nan] * len(cells) if all(map(is_missing, {*cells})) else None
    if column.kind in readers:
        return lambda cells: _parse_cells(cells, readers[column.kind])
    return lambda cells: _category_codes(column, cells)


def _bare(cell: str, column: Column) -> str:
    """Strip a cell's unit or flag. Only an amount of money stays parsable without its unit."""
    if not column.unit_in_cells:
        return strip_trailing_flag(cell) if column.marked else cell
    number, unit = split_unit(cell)
    fits = unit == column.unit or (not unit and is_currency(column.unit))
    return number if fits or is_missing(cell) else "without unit"


def _or_missing(value: float | None) -> float:
    return math.nan if value is None else value


def _parse_cells(
    cells: Sequence[str], value_of: Callable[[str], float | None]
) -> list[float] | None:
    known: dict[str, float | None] = {}
    for cell in set(cells):
        value = math.nan if is_missing(cell) else value_of(cell.strip())
        if value is None:
            return None
        known[cell] = value
    return [known[cell] for cell in cells]  # type: ignore[misc]


def _category_codes(column: Column, cells: Sequence[str]) -> list[float] | None:
    codes = {word: float(code) for code, word in enumerate(column.words)}
    known: dict[str, float] = {}
    for cell in dict.fromkeys(cells):
        word = normalize_nfc(cell.strip())
        if is_missing(word, column.kept_markers):
            known[cell] = math.nan
            continue
        known[cell] = codes.setdefault(word, float(len(codes)))
        column.words.setdefault(word, 0)
    if len(codes) > MAX_CATEGORIES:
        return None
    return [known[cell] for cell in cells]
