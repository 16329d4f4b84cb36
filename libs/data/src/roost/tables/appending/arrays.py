"""Reading a table's ``.npy`` files in blocks, and copying their rows without parsing them."""

from __future__ import annotations

import math
import re
from array import array
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from roost.tables.diagnostics import TableError
from roost.tables.npy_writer import NpyWriter, pack_array

_KINDS: Final = {b"f4": "f", b"f8": "d", b"i8": "q", b"u4": "I"}
_HEADER: Final = re.compile(
    rb"'descr': '<(f4|f8|i8|u4)', 'fortran_order': False, 'shape': \((\d+), ?(\d*)\)"
)
_BLOCK_ROWS: Final = 2000


class StoredArray:
    """An array of one or two dimensions in a file.

    Raises:
        TableError: If the file is truncated, or does not have `rows` rows of `width` values.
    """

    def __init__(self, path: Path, rows: int, width: int = 1) -> None:
        with path.open("rb") as file:
            header = _HEADER.search(file.read(int.from_bytes(file.read(10)[8:], "little")))
            self._offset = file.tell()
        self.path, self.rows, self.width = path, rows, width
        self.kind = _KINDS[header[1]] if header else "B"
        self._row_bytes = array(self.kind).itemsize * width
        size = self._offset + rows * self._row_bytes
        if not header or int(header[2]) != rows or path.stat().st_size != size:
            raise TableError(f"{path} does not match its table; import all rows with --replace")
        self._is_flat = not header[3]

    def blocks(self) -> Iterator[array[Any]]:
        """Yield the values of consecutive rows, in row-major order."""
        with self.path.open("rb") as file:
            file.seek(self._offset)
            while block := file.read(_BLOCK_ROWS * self._row_bytes):
                yield array(self.kind, block)

    def last_block(self) -> array[Any]:
        """Return the values of the last rows, in row-major order."""
        with self.path.open("rb") as file:
            file.seek(self._offset + max(self.rows - _BLOCK_ROWS, 0) * self._row_bytes)
            return array(self.kind, file.read())

    def column(self, index: int = 0) -> array[Any]:
        """Return a column's values."""
        values = array(self.kind)
        for block in self.blocks():
            values += block[index :: self.width]
        return values

    def splice(
        self, path: Path, columns: Sequence[Sequence[float]], runs: Iterable[range]
    ) -> StoredArray:
        """Write runs of rows to a file. The rows of `columns` follow the stored ones."""
        width = self.width
        new: array[Any] = array(self.kind, [0]) * (width * len(columns[0]))
        for index, values in enumerate(columns):
            new[index::width] = pack_array(self.kind, values)
        writer = NpyWriter(path, self.kind, 0 if self._is_flat else width)
        with closing(writer), self.path.open("rb") as file:
            for run in runs:
                stop = min(run.stop, self.rows)
                for start in range(run.start, stop, _BLOCK_ROWS):
                    file.seek(self._offset + start * self._row_bytes)
                    size = min(_BLOCK_ROWS, stop - start) * self._row_bytes
                    writer.write(array(self.kind, file.read(size)))
                if run.stop > self.rows:
                    first = max(run.start - self.rows, 0)
                    writer.write(new[first * width : (run.stop - self.rows) * width])
        return StoredArray(path, writer.rows, width)


def write_matrix(
    path: Path, kind: str, width: int, blocks: Iterable[Sequence[Sequence[float]]]
) -> StoredArray:
    """Write blocks of rows that are given by column."""
    with closing(NpyWriter(path, kind, width)) as writer:
        for columns in blocks:
            writer.write_columns([pack_array(kind, values) for values in columns])
    return StoredArray(path, writer.rows, width)


def write_vector(path: Path, values: array[Any]) -> StoredArray:
    """Write a one-dimensional array."""
    with closing(NpyWriter(path, values.typecode, 0)) as writer:
        writer.write(values)
    return StoredArray(path, writer.rows)


def find_runs(prefix: int, rows: Iterable[int]) -> list[range]:
    """Return the runs of consecutive numbers in `range(prefix)` followed by `rows`."""
    runs, start, stop = [], 0, prefix
    for row in rows:
        if row != stop:
            runs.append(range(start, stop))
            start = row
        stop = row + 1
    return [*runs, range(start, stop)]


def shortest_decimals(values: Sequence[float]) -> array[float]:
    """Return the shortest decimals with the same float32 values, so that 0.1 stays 0.1."""
    singles = pack_array("f", values)
    pending = [value for value in set(singles) if not (math.isnan(value) or value.is_integer())]
    decimals: dict[float, float] = {}
    for digits in (".6g", ".7g", ".8g"):
        short = [float(format(value, digits)) for value in pending]
        trials = zip(pending, short, pack_array("f", short), strict=True)
        decimals |= {value: decimal for value, decimal, single in trials if single == value}
        pending = [value for value in pending if value not in decimals]
    return array("d", [decimals.get(value, value) for value in singles])
