"""The stored visits of a file's people, for the dictionary rules that span a person's rows."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, product
from typing import Any

from roost.tables.appending.arrays import shortest_decimals
from roost.tables.appending.columns import is_present
from roost.tables.appending.stored_rows import StoredRows
from roost.tables.dictionary.table_schema import format_value
from roost.tables.history import TableHistory
from roost.tables.importing.person_ids import normalize_id
from roost.tables.parsing.categories import normalized_spelling_key
from roost.tables.parsing.dates import parse_time_as_hours


class StoredVisits:
    """A lookup of stored rows, in the form of an export's converted rows.

    Attributes:
        omitted: The stored rows of the export's people that the export lacks.
        ineligible: The numbers of the stored rows that are no longer eligible.
    """

    def __init__(self, stored: StoredRows, history: TableHistory) -> None:
        self._stored, self._history = stored, history
        self._rounded = history.rounded if stored.analysis else stored.float32_columns()
        self._numbers: dict[tuple[object, ...], int] = {}
        self.omitted: list[dict[str, str]] = []
        self.ineligible: set[int] = set()

    def match(
        self, rows: Iterable[Mapping[str, str]], key: Sequence[str], once: Sequence[str]
    ) -> None:
        """Find the stored rows of an export's people, and correct their once-only values."""
        self._id, *self._visit = key
        exported = {self._key_of(row): {n: row[n] for n in (self._id, *once)} for row in rows}
        for number, id_, values in self._rows_of(row[self._id] for row in exported.values()):
            visit = {name: self._format(name, values.get(name, math.nan)) for name in self._visit}
            self._numbers[row_key := self._key_of(visit | {self._id: id_})] = number
            if row_key not in exported:
                cells = {name: self._format(name, value) for name, value in values.items()}
                self.omitted.append(cells | {self._id: id_})
        given = {
            (row[self._id], name): (row[name], row_key in self._numbers)
            for row_key, row in exported.items()
            for name in once
            if row[name]
        }
        for row, name in product(self.omitted, once):
            cell, is_correction = given.get((row[self._id], name), ("", False))
            if is_correction or _comparable(cell) == _comparable(row.get(name, "")):
                row[name] = cell

    @property
    def restated(self) -> int:
        """The number of omitted rows that are still eligible."""
        return sum(self._numbers[self._key_of(row)] not in self.ineligible for row in self.omitted)

    def exclude(self, row: Mapping[str, str]) -> None:
        """Mark the stored row with the same key, if any, as no longer eligible."""
        if self._numbers and (key := self._key_of(row)) in self._numbers:
            self.ineligible.add(self._numbers[key])

    def _rows_of(self, ids: Iterable[str]) -> Iterator[tuple[int, str, dict[str, Any]]]:
        """Yield the number, id and values of each stored row of these people."""
        stored, spellings = self._stored, {normalize_id(id_): id_ for id_ in ids}
        numbers = {id_: number for number, id_ in enumerate(spellings)}
        hashes = self._history.hash_ids(numbers, len(numbers))
        by_hash = dict(zip(hashes, spellings.values(), strict=True))
        blocks = (zip(*block.values(), strict=True) for block in stored.blocks(stored.columns))
        for number, values in enumerate(chain.from_iterable(blocks)):
            if id_ := by_hash.get(self._history.people[stored.people[number]]):
                yield number, id_, dict(zip(stored.columns, values, strict=True))

    def _key_of(self, row: Mapping[str, str]) -> tuple[object, ...]:
        return normalize_id(row[self._id]), *(_comparable(row[name]) for name in self._visit)

    def _format(self, name: str, value: Any) -> str:
        if not is_present(value):
            return ""
        match kind := self._stored.columns[name]["kind"]:
            case "words":
                return str(value)
            case "yes/no":
                return "yes" if value else "no"
            case "time":
                minutes, seconds = divmod(
                    round(value * 3600, 2 if name in self._rounded else 6), 60
                )
                text = f"{minutes // 60:02.0f}:{minutes % 60:02.0f}:{seconds:09.6f}"
                return text.rstrip("0").removesuffix(".")
        if name in self._rounded:
            value = shortest_decimals([value])[0]
        return str(format_value(value, kind))


def _comparable(cell: str) -> object:
    """Return a value that is equal for a converted cell and its stored, perhaps rounded, form."""
    with suppress(ValueError):
        if "." in cell:
            return shortest_decimals([float(cell)])[0]
    hours = parse_time_as_hours(cell)
    return normalized_spelling_key(cell) if hours is None else hours
