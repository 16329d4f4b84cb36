"""Collecting a file's rows, and checking them against the stored columns."""

from __future__ import annotations

import math
from array import array
from collections.abc import Sequence
from itertools import compress
from typing import Final

from roost.tables.appending.columns import Values, decode, is_present
from roost.tables.appending.stored_rows import StoredRows
from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.history import TableHistory
from roost.tables.importing.person_ids import PersonIds
from roost.tables.inference.reader import ColumnNeed, ReadOptions, TableFormat
from roost.tables.parsing.columns import TYPE_FAMILIES, Column
from roost.wire.name_lists import quote_names

_F32_MAX: Final = 3.4028234663852886e38
_MIN_ROWS_FOR_TOTALS: Final = 3


class NewRows:
    """A sink that keeps the rows to append in memory.

    Attributes:
        columns: The file's columns that the table stores, by name.
        values: Their values.
        people: The person of each row, numbered as in the table; empty if there is no id.
        restated: The number of last rows that come from the table, for its once-only columns.
        repeated: The number of the file's rows that were dropped as repeats.
        ineligible: The stored rows that the file makes ineligible.
    """

    def __init__(self, stored: StoredRows, history: TableHistory, options: ReadOptions) -> None:
        self._stored, self._history, self._options = stored, history, options
        self.columns: dict[str, Column] = {}
        self.values: dict[str, Values] = {name: [] for name in stored.columns}
        self.people: Sequence[int] = []
        self.restated = self.repeated = 0
        self.ineligible: set[int] = set()
        self.notes: list[ImportNote] = []

    def __len__(self) -> int:
        """Return the number of rows."""
        return len(next(iter(self.values.values())))

    def begin(self, form: TableFormat) -> None:
        """Find the stored columns in the file."""
        self._file, id_ = form.source.path.name, self._options.id
        names = [form.name(at) for at in range(len(form.columns))]
        needed = [*self._stored.columns, *filter(None, [id_])]
        if wrong := [name for name in needed if names.count(name) != 1]:
            raise TableError(f"{self._file} must have exactly one column {quote_names(wrong)}")
        self._positions = {name: names.index(name) for name in needed}
        self._parsed = {name: array("d") for name in needed}
        self.columns = {name: form.columns[self._positions[name]] for name in self._stored.columns}
        self._ids = PersonIds(id_, self._options.missing_ids)
        self._needs: dict[int, ColumnNeed] = {id(c): "values" for c in self.columns.values()}
        if id_:
            self._needs[id(form.columns[self._positions[id_]])] = self._ids.read
        for name, column in self.columns.items():
            self._check_type(name, column)

    def _check_type(self, name: str, column: Column) -> None:
        entry = self._stored.columns[name]
        old, new = TYPE_FAMILIES.get(entry["kind"]), TYPE_FAMILIES.get(column.kind)
        if column.kind == "text":
            problem = "holds free text"
        elif old and new and old != new:
            problem = f"holds {new} instead of {old}"
        elif column.unit and entry.get("unit", column.unit) != column.unit:
            problem = f"is in {column.unit} instead of {entry['unit']}"
        else:
            return
        raise TableError(
            f"{self._file}: column {name!r} {problem}; correct the file, or import all rows with "
            "--replace"
        )

    def wants(self, column: Column) -> ColumnNeed:
        """Return what is needed from a column."""
        return self._needs.get(id(column))

    def take(self, columns: Sequence[array[float]]) -> None:
        """Add a batch of rows."""
        for name, position in self._positions.items():
            self._parsed[name] += columns[position]
            if name in self.columns:
                self.columns[name].update_statistics(tuple(columns[position]))

    def end(self) -> None:
        """Replace the file's category codes with names."""
        for name, column in self.columns.items():
            if max(-column.minimum, column.maximum) > _F32_MAX:
                raise TableError(f"{self._file}, column {name!r}: a number is too large")
            is_boolean = self._stored.columns[name]["kind"] == "yes/no"
            if is_boolean and (others := {*filter(is_present, self._parsed[name])} - {0, 1}):
                raise TableError(
                    f"{self._file}: column {name!r} must be yes or no, got {min(others):g}; "
                    "correct the file, or declare that value as --missing"
                )
            entry = {"kind": column.kind, "words": column.words}
            self.values[name] = decode(entry, self._parsed.pop(name))

    def drop_totals_row(self) -> None:
        """Drop a last row that sums the others, in at least two columns.

        Raises:
            TableError: If there is one, but the imported file had none.
        """
        if len(self) <= _MIN_ROWS_FOR_TOTALS:
            return
        pairs = [
            (column.total - last, last)
            for name, column in self.columns.items()
            if column.kind == "number" and name not in self._options.analysis_only
            if is_present(last := self.values[name][-1]) and (last or column.total)
        ]
        if len(pairs) > 1 and all(math.isclose(a, b, rel_tol=1e-6) for a, b in pairs):
            if not self._history.has_totals:
                raise TableError(
                    f"{self._file}: the last row is the sum of the rows above, so nothing was "
                    "appended. If it is data, use --keep-totals; otherwise delete it"
                )
            self.keep([True] * (len(self) - 1))
            text = "the last row is left out because it is the sum of the rows above"
            # Repeating this file with --keep-totals would skip it by its digest.
            fix = "if it is data, append that row separately, and use --keep-totals for later files"
            self.notes.append(ImportNote.warning(f"{text}; {fix}"))

    def identify_people(self) -> None:
        """Match the ids with the table's people, and add the new people to its history."""
        people, known = self._parsed[self._options.id][: len(self)], self._history.people
        self._ids.resolve_missing(people)
        if not self._options.missing_ids:
            self._ids.check(self._file)
        self.notes += self._ids.notes()
        self.keep([*map(is_present, people)])
        hashes = self._ids.hash_with(self._history)
        wanted = set(hashes) - {0}
        matches = {digest: number for number, digest in enumerate(known) if digest in wanted}
        numbers = []
        for digest in hashes:
            numbers.append(matches.get(digest, len(known)))
            if digest not in matches:
                known.append(digest)
        self.people = [numbers[int(person)] for person in filter(is_present, people)]

    def keep(self, flags: Sequence[bool]) -> None:
        """Drop the rows without a true flag."""
        self.people = [*compress(self.people, flags)]
        for name, values in self.values.items():
            kept = compress(values, flags)
            self.values[name] = array("d", kept) if isinstance(values, array) else [*kept]
