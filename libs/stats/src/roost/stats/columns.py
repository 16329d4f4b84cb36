"""The columns of the devices' tables, merged from what the devices named in a secure sum."""

import itertools
import math
import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from roost.client.errors import UsageError
from roost.tables.parsing.categories import CategoryLookup, canonical_spellings
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note

OTHER: Final = "(other)"
"""The label of the categories that have no name in an analysis."""
WORDS, YES_NO, NUMBER, EMPTY, UNKNOWN = "words", "yes/no", "number", "empty", "unknown"
_DIGITS: Final = {"no": "0", "yes": "1"}
_MAX_CODES: Final = 200


@dataclass(frozen=True)
class Column:
    """A column of the pooled table.

    Attributes:
        name: The column's name.
        kind: `number`, `date`, `time`, `yes/no`, `words` or `empty`; `unknown` if no device was
            asked, as under differential privacy.
        unit: The unit of its numbers; empty if unknown.
        levels: Its categories, or its values if it holds a few integers; None for other numbers.
        absent: The number of devices that lack the column.
        conflict: Why the devices' values cannot be pooled; empty if they can.
        mixed_codings: Each category with the number of devices that named it, if these suggest
            that the devices code the column differently; otherwise empty.
        named: Each category with the number of devices that named it.
        possible_synonyms: The categories that may never occur on the same device as another one.
        empty: The number of devices on which the column has no value.
        stated_unit: The unit that some or all devices state; `unit` requires all.
        unitless: The number of devices that state no unit, if others do.
        read_as_boolean: The number of devices that have yes/no where the others have letters.
    """

    name: str
    kind: str
    unit: str = ""
    levels: tuple[str, ...] | None = None
    absent: int = 0
    conflict: str = ""
    mixed_codings: tuple[tuple[str, int], ...] = ()
    named: tuple[tuple[str, int], ...] = ()
    possible_synonyms: frozenset[str] = frozenset()
    empty: int = 0
    stated_unit: str = ""
    unitless: int = 0
    read_as_boolean: int = 0

    @property
    def is_categorical(self) -> bool:
        """Whether the column is summarized by counts rather than by a mean."""
        return self.kind in (WORDS, YES_NO)

    def require_levels(self) -> tuple[str, ...]:
        """Return the column's categories.

        Raises:
            UsageError: If none are known.
        """
        if self.levels:
            return self.levels
        reason = {
            WORDS: "no device has enough people in one category to name it",
            UNKNOWN: "differential privacy needs public ones",
        }.get(self.kind, "it is numeric, with too many or too rare values")
        raise UsageError(
            f"the categories of {self.name!r} are unknown: {reason}. List them with "
            f"--levels '{self.name}=A,B'"
        )

    def with_levels(self, levels: Sequence[str]) -> "Column":
        """Return the column with these categories, if they extend the ones that it has."""
        is_extension = set(levels) > set(self.levels or ())
        return replace(self, levels=_sort_levels(levels)) if is_extension else self

    def misspelling_warning(self, listed: Sequence[str]) -> Note | None:
        """Return a warning if a list both adds and omits categories; otherwise None."""
        named = self.levels or ()
        added, omitted = _quote_absent(listed, named), _quote_absent(named, listed)
        if not (self.kind == WORDS and added and omitted):
            return None
        return Note.warning(
            f"the levels of {self.name!r} include {added}, which no device named, but "
            f"omit {omitted}. Check the spelling; in --levels, quote a category that has a comma."
        )

    def require_numeric(self) -> None:
        """Raise `UsageError` if the column holds words."""
        if self.kind == WORDS and not (self.levels and all(map(is_number, self.levels))):
            raise UsageError(f"{self.name!r} is categorical, but a numeric column is needed here")

    def axis(self) -> dict[str, Any]:
        """Return the guest's categorical axis for this column."""
        return {"column": self.name, "levels": list(self.require_levels())}


def _quote_absent(levels: Sequence[str], known: Sequence[str]) -> str:
    lookup = CategoryLookup(known)
    absent = [repr(level) for level in levels if lookup.index_of(level) is None]
    return abbreviate_names(absent)


def is_number(text: str) -> bool:
    """Return whether a text spells a finite number."""
    try:
        return "_" not in text and math.isfinite(float(text))
    except ValueError:
        return False


def other_spellings(name: str, known: Iterable[str]) -> list[str]:
    """Return the names that differ from `name` only in letter case, accents or punctuation."""

    def normalize(text: str) -> str:
        return re.sub(r"[\W_]", "", unicodedata.normalize("NFKD", text)).casefold()

    return [other for other in known if other != name and normalize(other) == normalize(name)]


def merge_columns(items: Mapping[tuple[Any, ...], int], devices: int) -> dict[str, Column]:
    """Return the columns by name, in the order of the devices' tables.

    Args:
        items: The decoded total of a `discover` query (STAT-030).
        devices: The number of devices in the sum.
    """
    kinds: dict[str, Counter[str]] = defaultdict(Counter)
    levels: dict[str, Counter[str]] = defaultdict(Counter)
    units: dict[str, Counter[str]] = defaultdict(Counter)
    positions: dict[str, int] = defaultdict(int)
    for (tag, name, *rest), count in items.items():
        if tag == "column":
            kind, unit, position = rest
            kinds[name][kind] += count
            units[name] += Counter({unit: count} if unit else {})
            positions[name] += position * count
        elif tag == "level":
            levels[name][str(rest[0])] += count
    names = sorted(kinds, key=lambda name: (positions[name] / kinds[name].total(), name))
    return {
        name: _merge(name, kinds[name], units[name], levels[name], ("many", name) in items, devices)
        for name in names
    }


def _merge(
    name: str,
    kinds: Counter[str],
    units: Counter[str],
    levels: Counter[str],
    has_many_values: bool,
    devices: int,
) -> Column:
    used, absent = set(kinds) - {EMPTY}, devices - kinds.total()
    kind = next((kind for kind in (WORDS, NUMBER) if kind in used), min(used, default=EMPTY))
    words = _merge_spellings(levels) if kind == WORDS else Counter()
    counts = words or Counter(_DIGITS.get(level, level) for level in levels.elements())
    names, filled = set(counts), kinds.total() - kinds[EMPTY]
    column = Column(name, kind, absent=absent, empty=kinds[EMPTY])
    if len(used) > 1 and (used & {"date", "time"} or (kind == WORDS and has_many_values)):
        conflict = f"its type differs between devices ({', '.join(sorted(used))})"
        return replace(column, conflict=conflict)
    if len(units) > 1:
        conflict = f"its unit differs between devices ({', '.join(sorted(units))})"
        return replace(column, conflict=conflict)
    if YES_NO in used and not has_many_values and names <= {"0", "1", "no", "yes"}:
        return replace(column, kind=WORDS if WORDS in used else YES_NO, levels=("no", "yes"))
    if units:
        unit, unitless = min(units), max(0, filled - units.total())
        column = replace(column, unit="" if unitless else unit, stated_unit=unit, unitless=unitless)
    if has_many_values or kind in ("date", "time"):
        return column
    answers = [count for word, count in words.items() if word.lower() in _DIGITS]
    if answers and max(answers) <= kinds[YES_NO] and any(len(word) == 1 for word in words):
        column = replace(column, read_as_boolean=kinds[YES_NO])
    ordered = _sort_levels(names)
    named = tuple((level, counts[level]) for level in ordered)
    return replace(
        column,
        levels=ordered,
        named=named,
        mixed_codings=named if _suggests_mixed_codings(words, filled) else (),
        possible_synonyms=_possible_synonyms(counts, filled),
    )


def _possible_synonyms(levels: Counter[str], devices: int) -> frozenset[str]:
    """Return the categories in pairs that so few devices named that none need have both."""
    pairs = itertools.combinations(levels if len(levels) <= _MAX_CODES else (), 2)
    return frozenset(name for a, b in pairs if levels[a] + levels[b] <= devices for name in (a, b))


def _merge_spellings(levels: Counter[str]) -> Counter[str]:
    tables: Sequence[list[str]] = [[word] for word in levels.elements()]
    spellings = canonical_spellings(tables, [False] * len(tables))
    return Counter(spellings[word] for word in levels.elements())


def _suggests_mixed_codings(levels: Counter[str], devices: int) -> bool:
    """Return whether some devices seem to have their own names for the others' categories.

    Either several categories may occur only where the most common one does not, or one abbreviates
    another and no device need have both. One category per device, such as its town, is not suspect.
    """
    others = devices - max(levels.values(), default=0)
    if levels.total() >= 2 * devices and sum(count <= others for count in levels.values()) > 1:
        return True
    return has_abbreviation(levels, devices)


def has_abbreviation(levels: Mapping[str, int], devices: int) -> bool:
    """Return whether a category seems to be short for one that only the other devices have."""
    return any(
        short.isalpha()
        and long.lower().startswith(short.lower())
        and levels[short] + levels[long] == devices
        for short, long in itertools.pairwise(sorted(levels, key=str.lower))
    )


def _sort_levels(names: Iterable[str]) -> tuple[str, ...]:
    """Sort numbers by value, followed by words in the order of their code points."""
    return tuple(sorted(names, key=lambda n: (float(n) if is_number(n) else math.inf, n)))
