"""Writing ``.npy`` files incrementally and without NumPy, which small devices lack."""

from __future__ import annotations

import math
import mmap
import struct
import sys
from array import array
from collections.abc import Sequence
from pathlib import Path
from typing import Final

__all__ = ["NpyWriter", "pack_array"]

_HEADER: Final = 128
_TYPES: Final = {"f": "<f4", "d": "<f8", "i": "<i4", "q": "<i8", "I": "<u4", "B": "|u1", "h": "<i2"}
_CHUNK_ROWS: Final = 500
"""The number of rows that are transposed or reordered at a time."""


def pack_array(kind: str, numbers: Sequence[float]) -> array[float]:
    """Convert numbers to an array, in a third of the time that ``array`` takes."""
    try:
        return array(kind, struct.Struct(f"{len(numbers)}{kind}").pack(*numbers))
    except OverflowError:  # A value is too large for float32; ``array`` makes it infinite.
        return array(kind, numbers)


class NpyWriter:
    """A writer for an array whose number of rows is not known until it is closed.

    Args:
        path: The file, which is overwritten if it exists.
        kind: The type code of its values, as in the ``array`` module: one of ``fdiqIBh``.
        columns: The number of values per row, or a row's shape; 0 creates a one-dimensional array.
    """

    def __init__(self, path: Path, kind: str, columns: int | tuple[int, ...]) -> None:
        self.path = path
        self.rows = 0
        self._shape = columns if isinstance(columns, tuple) else (columns,) * bool(columns)
        self._kind, self._columns = kind, math.prod(self._shape)
        self._file = path.open("wb")
        self._file.write(b" " * _HEADER)

    def write(self, numbers: array[float] | array[int]) -> None:
        """Append whole rows."""
        if sys.byteorder == "big":
            numbers.byteswap()
        numbers.tofile(self._file)
        self.rows += len(numbers) // self._columns

    def write_columns(self, columns: Sequence[array[float]]) -> None:
        """Append whole rows, given by column."""
        width, rows = len(columns), len(columns[0])
        for start in range(0, rows, _CHUNK_ROWS):
            flat = array(self._kind, [0.0]) * (width * min(_CHUNK_ROWS, rows - start))
            for offset, values in enumerate(columns):
                flat[offset::width] = values[start : start + _CHUNK_ROWS]
            self.write(flat)

    def reorder(self, order: Sequence[int]) -> None:
        """Rewrite the closed file so that its row `n` is the former row `order[n]`."""
        size = array(self._kind).itemsize * self._columns
        reordered = self.path.with_suffix(".reordered")
        with (
            self.path.open("rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as source,
            reordered.open("wb") as target,
        ):
            target.write(source[:_HEADER])
            for first in range(0, len(order), _CHUNK_ROWS):
                starts = [_HEADER + size * row for row in order[first : first + _CHUNK_ROWS]]
                target.write(b"".join([source[start : start + size] for start in starts]))
        reordered.replace(self.path)

    def close(self) -> None:
        """Write the header with the final row count and close the file. Safe to call twice."""
        if self._file.closed:
            return
        shape = (self.rows, *self._shape)
        text = f"{{'descr': '{_TYPES[self._kind]}', 'fortran_order': False, 'shape': {shape}, }}"
        size = _HEADER - 10
        self._file.seek(0)
        self._file.write(b"\x93NUMPY\x01\x00" + struct.pack("<H", size))
        self._file.write(text.encode().ljust(size - 1) + b"\n")
        self._file.close()
