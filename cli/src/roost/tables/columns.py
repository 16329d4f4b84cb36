"""What a column holds, and its values as numbers."""

import math
from array import array
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

from roost.tables.dates import Order, days, hours
from roost.tables.edges import Edges
from roost.tables.npy import packed
from roost.tables.numbers import bare_mark, is_missing, number, numbers, split_unit
from roost.tables.text import composed
from roost.tables.words import groups

Kind = Literal["number", "yes/no", "date", "time", "words", "text", "empty"]

#: What columns must have in common to be learned from together, by their kind.
FAMILIES: Final = {
    "number": "numbers",
    "yes/no": "numbers",
    "date": "dates",
    "time": "times",
    "words": "words",
    "text": "words",
}
#: Up to it float32 has each whole number.
_F32_WHOLE: Final = 1 << 24
#: A person or a device writes no more digits than this; a program that computes writes all it has.
_WRITTEN: Final = 12
#: Of each block but the first one: values that come this close to each other are among them.
_LOOK: Final = 200
#: Of a column's different numbers; if more of them become one, they do not so by chance.
_MANY: Final = 0.01

_KINDS: Final[dict[str, Kind]] = {"numbers": "number", "dates": "date", "times": "time"}
#: More different words than this in a column are text, of which nothing is learned.
MOST_WORDS: Final = 1000

_YES: Final = ("true", "yes", "ja", "oui", "si", "sí", "wahr", "vrai", "t", "y")
_NO: Final = ("false", "no", "nein", "non", "no", "no", "falsch", "faux", "f", "n")
_PAIRS: Final = [frozenset(pair) for pair in zip(_YES, _NO, strict=True)]
#: What a cell of a column of yes and no is worth, in lower case.
YES_NO: Final = {**dict.fromkeys(_YES, 1.0), **dict.fromkeys(_NO, 0.0)}

_DIGITS: Final = {"1": 1.0, "0": 0.0}


@dataclass(slots=True)
class Column:
    """A column, and what is known of it after its rows were read.

    Attributes:
        name: As in the file.
        kind: What it holds.
        unit: Of its numbers, if the file says one.
        in_cells: Whether that unit stands beside each number.
        marked: Whether something beside a number is no part of it, as in 5.1 H.
        others_missing: Whether a cell that is of another kind counts as missing.
        none: Words that stand for a missing value; numbers and dates do in any way of writing them.
        words: Each different word, with how often it was counted; its place is its number.
        same: The word that stands for another one, which is the same in another spelling.
        count: Rows that have a value.
        missing: Rows that have none.
        total: Sum of the values.
        spread: Sum of the squares of their distances from the mean.
        whole: Whether all values are whole numbers.
        fine: Whether float32 would make one of values that are not the same.
        edges: The least and greatest numbers, some of which may stand for a missing value.
    """

    name: str
    kind: Kind = "empty"
    unit: str = ""
    in_cells: bool = False
    marked: bool = False
    others_missing: bool = False
    none: frozenset[str] = frozenset()
    words: dict[str, int] = field(default_factory=dict)
    same: dict[str, str] = field(default_factory=dict)
    count: int = 0
    missing: int = 0
    total: float = 0.0
    spread: float = 0.0
    whole: bool = True
    fine: bool = False
    edges: Edges = field(default_factory=Edges)

    @property
    def least(self) -> float:
        """The smallest value."""
        return next(iter(self.edges.counts), math.inf)

    @property
    def most(self) -> float:
        """The largest value."""
        return next(reversed(self.edges.counts), -math.inf)

    @property
    def is_bare(self) -> bool:
        """Whether each cell is a number alone, or missing."""
        others = self.in_cells or self.marked or self.others_missing
        return self.kind == "number" and not others

    def take_for(self, family: str, unit: str) -> None:
        """Hold numbers, dates or times after all, and count each other cell as missing."""
        self.kind = _KINDS[family]
        self.others_missing = True
        if family == "numbers" and unit:
            self.unit, self.in_cells = unit, True

    def take(self, values: tuple[float, ...]) -> None:
        """Count some values; NaN stands for a missing one."""
        there, total = values, sum(values)
        if math.isnan(total):
            there = tuple(value for value in values if value == value)  # noqa: PLR0124 - NaN is not
            total = sum(there)
        self.missing += len(values) - len(there)
        if not there:
            return
        if self.kind == "words":
            names = list(self.words)
            for place, times in Counter(there).items():
                self.words[names[int(place)]] += times
        count = len(there)
        mean = total / count
        apart = math.dist(there, (mean,) * count)
        self.spread += apart * apart  # infinite if too large, where ** would fail
        if self.count:
            distance = mean - self.total / self.count
            self.spread += distance * distance * self.count * count / (self.count + count)
        self.count += count
        self.total += total
        self.edges.see(there)
        self.whole = self.whole and all(map(float.is_integer, there))
        check_all = count == self.count or self.whole or self.kind in ("date", "time")
        self.fine = self.fine or self._is_fine(there if check_all else there[:_LOOK])

    def unite_words(self) -> None:
        """Count words that differ in writing alone as the one that is there most often.

        If that leaves a single word, they are all there is to learn from, and stay what they are.
        """
        found = groups(self.words)
        for group in found if len(found) > 1 else []:
            most, *others = sorted(group, key=lambda word: -self.words[word])
            for word in others:
                self.same[word] = most
                self.words[most] += self.words[word]
                self.words[word] = 0

    @property
    def exact(self) -> bool:
        """Whether words are told apart here that differ in writing alone."""
        there = [word for word in self.words if word not in self.same]
        return len(groups(there)) < len(there)

    def sums(self) -> dict[str, float]:
        """Return what ``table.json`` says of the values, from which all devices' scale is found.

        Older releases take the sum of squares, from which the spread cannot be told where values
        are large and close to each other, as times are.
        """
        squares = self.spread + self.total * self.total / (self.count or 1)
        return {"sum": self.total, "squares": squares, "spread": self.spread}

    def _is_fine(self, values: Sequence[float]) -> bool:
        """Tell whether some of these values differ, and would be one as float32."""
        if self.kind == "words" or (self.whole and max(-self.least, self.most) <= _F32_WHOLE):
            return False
        different = [*set(values)]
        singles = packed("f", different)
        merged = len(different) - len({*array("i", singles.tobytes())})
        if not merged or self.kind in ("date", "time") or merged > _MANY * len(different):
            return merged > 0
        last = dict(zip(singles, different, strict=True))
        pairs = ((last[s], value) for s, value in zip(singles, different, strict=True))
        return any(_is_written(a) and _is_written(b) for a, b in pairs if a != b)


def _is_written(value: float) -> bool:
    """Tell whether a number has few digits, as those that people and devices write."""
    return float(f"{value:.{_WRITTEN}g}") == value


def is_yes_no(words: Collection[str]) -> bool:
    """Tell whether a column's words say yes and no: of one pair, or of several in full."""
    lower = {word.lower() for word in words}
    is_mixed = lower <= YES_NO.keys() | _DIGITS.keys() and any(len(word) > 1 for word in lower)
    return is_mixed or any(lower <= pair for pair in _PAIRS)


CellReader = Callable[[Sequence[str]], list[float] | None]


def reader(column: Column, decimal: str, order: Order | None) -> CellReader:
    """Return what makes numbers of a column's cells.

    It returns NaN where a value is missing, and None if some cell is of another kind.

    Args:
        column: Its kind must be known; new words get the next numbers.
        decimal: The sign before a fraction; empty if no cell has one.
        order: What comes first in a date whose fields leave it open; None rejects such dates.
    """
    read = _reader(column, decimal, order)
    if column.kind not in ("number", "date", "time"):
        return read
    found = (read([word]) for each in column.none for word in (each, f"{each} {column.unit}"))
    none = {value for values in found if values for value in values}
    return (lambda cells: _without(read(cells), none)) if none else read


def key_reader(column: Column, decimal: str) -> CellReader:
    """Return a reader that accepts any cell and maps equal cells to equal numbers."""

    def read(cells: Sequence[str]) -> list[float] | None:
        values = numbers(cells, decimal) if column.is_bare else None  # as the fast parsers do
        return values or _each(cells, lambda cell: float(hash(cell)))

    return read


def _without(values: list[float] | None, none: Collection[float]) -> list[float] | None:
    return values and [math.nan if value in none else value for value in values]


def _reader(column: Column, decimal: str, order: Order | None) -> CellReader:
    if column.is_bare:
        return lambda cells: numbers(cells, decimal)
    readers: dict[str, Callable[[str], float | None]] = {
        "yes/no": lambda cell: (YES_NO | _DIGITS).get(cell.lower()),
        "date": lambda cell: days(cell, order),
        "time": hours,
    }
    if column.others_missing:
        readers["number"] = lambda cell: number(_bare(cell, column), decimal or ".")
        value_of = readers[column.kind]
        return lambda cells: _each(cells, lambda cell: _or_missing(value_of(cell)))
    if column.kind == "number":
        return lambda cells: numbers([_bare(cell, column) for cell in cells], decimal)
    if column.kind == "empty":
        return lambda cells: [math.nan] * len(cells) if all(map(is_missing, {*cells})) else None
    if column.kind in readers:
        return lambda cells: _each(cells, readers[column.kind])
    return lambda cells: _word_numbers(column, cells)


def _bare(cell: str, column: Column) -> str:
    """Return a cell without its unit; one that lacks it is no number here."""
    if not column.in_cells:
        return bare_mark(cell) if column.marked else cell
    number, found = split_unit(cell)
    return number if found == column.unit or is_missing(cell) else "without unit"


def _or_missing(value: float | None) -> float:
    return math.nan if value is None else value


def _each(cells: Sequence[str], value_of: Callable[[str], float | None]) -> list[float] | None:
    known: dict[str, float | None] = {}
    for cell in set(cells):
        value = math.nan if is_missing(cell) else value_of(cell.strip())
        if value is None:
            return None
        known[cell] = value
    return [known[cell] for cell in cells]  # type: ignore[misc]


def _word_numbers(column: Column, cells: Sequence[str]) -> list[float] | None:
    places = {word: float(place) for place, word in enumerate(column.words)}
    known: dict[str, float] = {}
    for cell in dict.fromkeys(cells):
        word = composed(cell.strip())
        if is_missing(word):
            known[cell] = math.nan
            continue
        known[cell] = places.setdefault(word, float(len(places)))
        column.words.setdefault(word, 0)
    if len(places) > MOST_WORDS:
        return None
    return [known[cell] for cell in cells]
