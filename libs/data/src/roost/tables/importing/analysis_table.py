"""The copy of a table that statistics read: every row, in float64 (rule TABLE-006)."""

from __future__ import annotations

import math
from array import array
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import filterfalse
from pathlib import Path
from typing import Any, Final

from roost.tables.npy_writer import NpyWriter
from roost.tables.parsing.columns import F32_MAX_INTEGER, Column

_MAX_OFFSET: Final = 16
"""At this many standard deviations from 0, float32 rounds by about a millionth of one."""


def is_changed_by_float32(column: Column) -> bool:
    """Return whether rounding a column to float32 could show in its statistics."""
    if column.kind == "words":
        return False
    if column.is_integer:
        return max(-column.minimum, column.maximum) > F32_MAX_INTEGER
    deviation = math.sqrt(column.spread / column.count)
    return column.kind == "date" or abs(column.total) / column.count > _MAX_OFFSET * deviation > 0


def describe_for_analysis(column: Column) -> dict[str, Any]:
    """Return a column's entry in ``analysis.json``."""
    entry: dict[str, Any] = {"name": column.name, "kind": column.kind}
    if column.unit:
        entry["unit"] = column.unit
    if column.kind == "words":
        entry["words"] = [column.canonical_spellings.get(word, word) for word in column.words]
        if column.exact:
            entry["exact"] = True
    return entry


class RowSpool:
    """A temporary file with all parsed rows.

    Whether analyses need a separate copy is known only after the last row. Appending the batches
    as they are takes far less time than parsing the table again.

    Args:
        path: The file.
        columns: The columns of each batch.
    """

    def __init__(self, path: Path, columns: Sequence[Column]) -> None:
        self.columns = list(columns)
        self._path, self._file = path, path.open("w+b")
        self._batch_sizes: list[int] = []

    @property
    def rows(self) -> int:
        """The number of rows so far."""
        return sum(self._batch_sizes)

    def append(self, batch: Sequence[array[float]]) -> None:
        """Add a batch of rows, given by column."""
        self._batch_sizes.append(len(batch[0]))
        for values in batch:
            values.tofile(self._file)

    def detach_columns(self) -> None:
        """Copy the columns, so that training can drop and merge categories in the originals."""
        self.columns = [
            replace(column, words=dict.fromkeys(column.words, 0), canonical_spellings={})
            for column in self.columns
        ]

    def count_categories(self) -> None:
        """Count the categories of the detached columns over all rows."""
        counters = {at: Counter[float]() for at, c in enumerate(self.columns) if c.kind == "words"}
        for batch in self._batches() if counters else ():
            for at, counter in counters.items():
                counter.update(filterfalse(math.isnan, batch[at]))
        for at, counter in counters.items():
            column = self.columns[at]
            column.words = {word: counter[code] for code, word in enumerate(column.words)}
            column.count = counter.total()

    def write(self, path: Path, excluded: Collection[str]) -> NpyWriter:
        """Write all rows as an array, without the named columns, and return the closed file."""
        kept = [at for at, column in enumerate(self.columns) if column.name not in excluded]
        with closing(NpyWriter(path, "d", len(kept))) as file:
            for batch in self._batches():
                file.write_columns([batch[at] for at in kept])
        return file

    def close(self) -> None:
        """Close and delete the file. Safe to call twice."""
        try:
            self._file.close()
        finally:
            self._path.unlink(missing_ok=True)

    def _batches(self) -> Iterator[list[array[float]]]:
        self._file.seek(0)
        for rows in self._batch_sizes:
            batch = [array("d") for _ in self.columns]
            for values in batch:
                values.fromfile(self._file, rows)
            yield batch
