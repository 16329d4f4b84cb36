"""Grouping a table's rows by the person that an id column names (rule TABLE-004)."""

from __future__ import annotations

import math
import operator
import re
from array import array
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Final

from roost.tables.diagnostics import AmbiguityQuestion, AmbiguousTableError, ImportNote, TableError
from roost.tables.history import TableHistory
from roost.tables.inference.reader import MISSING_ID_POLICIES, MissingIdPolicy
from roost.tables.npy_writer import NpyWriter
from roost.tables.parsing.categories import normalized_spelling_key
from roost.tables.parsing.numbers import is_missing

_INTEGER: Final = re.compile(r"\+?0*([0-9]+)(?:[.,]0+)?")
_MAX_SPELLINGS_TRACKED: Final = 10_000
"""The number of ids whose first spelling is remembered, to report an example of a variant."""


def normalize_id(cell: str) -> str:
    """Return a key that is equal for all spellings of an id, such as `007`, `7` and `7.0`.

    Merging two people only protects them more, whereas splitting one would weaken the guarantee.
    """
    key = normalized_spelling_key(cell).replace(" ", "")
    return match[1] if (match := _INTEGER.fullmatch(key)) else key


class PersonIds:
    """Numbers the people in an id column, in the order of their first rows.

    Args:
        name: The column's name.
        policy: The treatment of rows without an id; None makes them a question.

    Attributes:
        missing: The number of rows without an id that `resolve_missing` has processed.
    """

    def __init__(self, name: str, policy: MissingIdPolicy | None) -> None:
        self.name, self._policy = name, policy
        self.missing = 0
        self._numbers: dict[str, int] = {}
        self._spellings: dict[str, str] = {}
        self._variant: tuple[str, str] | None = None
        self._count = 0

    def read(self, cells: Sequence[str]) -> list[float]:
        """Return each cell's person, or NaN if the id is missing."""
        known = {cell: self._number(cell) for cell in dict.fromkeys(cells)}
        return [known[cell] for cell in cells]

    def _number(self, cell: str) -> float:
        if is_missing(cell) or not (key := normalize_id(cell)):
            return math.nan
        number = self._numbers.setdefault(key, self._count)
        self._count += number == self._count
        if number < _MAX_SPELLINGS_TRACKED:
            first = self._spellings.setdefault(key, cell.strip())
            if self._variant is None and first != cell.strip():
                self._variant = first, cell.strip()
        return number

    def resolve_missing(self, people: array[float]) -> None:
        """Make each row without an id a new person, unless such rows are to be dropped."""
        for row in [row for row, person in enumerate(people) if math.isnan(person)]:
            self.missing += 1
            if self._policy != "drop":
                people[row] = self._count
                self._count += 1

    def hash_with(self, history: TableHistory) -> array[int]:
        """Return the salted hash of each person's id."""
        return history.hash_ids(self._numbers, self._count)

    @property
    def is_empty(self) -> bool:
        """Whether no row has an id."""
        return not self._numbers

    def check(self, file: str) -> None:
        """Reject an empty id column, and ask about missing ids.

        Raises:
            AmbiguousTableError: If ids are missing and there is no policy for them.
            TableError: If no row has an id.
        """
        if self.is_empty:
            raise TableError(f"{file}: the id column {self.name!r} is empty; choose another --id")
        if self.missing and self._policy is None:
            text = (
                f"{self._describe_missing()}; each can count as a separate person, although it may "
                "belong to one with other rows, or be dropped"
            )
            options = tuple(f"--missing-ids {policy}" for policy in MISSING_ID_POLICIES)
            raise AmbiguousTableError(file, [AmbiguityQuestion(text, options)])

    def notes(self) -> Iterator[ImportNote]:
        """Yield notes on merged spellings and missing ids."""
        if self._variant is not None:
            first, other = self._variant
            yield ImportNote(f"{first!r} and {other!r} in column {self.name!r} are one person")
        if self.missing:
            outcome = (
                "left out"
                if self._policy == "drop"
                else "each counts as a separate person, so it is protected only as a single row"
            )
            yield ImportNote(f"{self._describe_missing()}: {outcome}")

    def _describe_missing(self) -> str:
        rows = "1 row has" if self.missing == 1 else f"{self.missing} rows have"
        return f"{rows} no id in column {self.name!r}"


def grouping_order(people: array[int]) -> array[int] | None:
    """Return the row order that makes each person's rows contiguous; None if they already are."""
    if all(map(operator.le, people, islice(people, 1, None))):
        return None
    return array("I", sorted(range(len(people)), key=people.__getitem__))


def write_subjects(path: Path, people: array[int]) -> int:
    """Write the person of each row after grouping, and return the number of people."""
    grouped = array("I", sorted(people))
    count: int = 1 + sum(map(operator.ne, grouped, islice(grouped, 1, None)))
    file = NpyWriter(path, "I", 0)
    file.write(grouped)
    file.close()
    return count
