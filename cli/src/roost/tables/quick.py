"""Quick ways to read a table's text: by pyarrow where that is installed, or as numbers alone.

They take over only what they read as the rest of this package does, and leave all else to that.
"""

from __future__ import annotations

import json
import math
from array import array
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, TypeAlias

from roost.tables.layout import Layout
from roost.tables.npy import packed
from roost.tables.numbers import MISSING
from roost.tables.source import ROWS

__all__ = ["Cells", "quick_cutter"]

#: Bytes of a file that takes longer to read than pyarrow or NumPy to start.
WORTH: Final = 1 << 23
_NONE: Final = sorted({*MISSING, *map(str.upper, MISSING), *map(str.title, MISSING), "NaN"})
#: Each other value of JSON has one of these: true, false, null, arrays, objects and strings.
_NOT_IN_NUMBERS: Final = 'ul[{"'

#: Rows that pyarrow takes at a time.
_MANY_ROWS: Final = 10_000

#: A column's cells, or the numbers that they hold.
Cells: TypeAlias = "Sequence[str] | array[float]"
#: Returns the columns of plain lines, or None if they are to be read in the usual way.
Cutter: TypeAlias = Callable[[str], Sequence[Cells] | None]
#: The same for lines of so many numbers, with decimal points and commas between them.
_Way: TypeAlias = Callable[[str, int], Sequence[Cells] | None]


def quick_cutter(
    file: Path, layout: Layout, numbers: Collection[int], decimal: str
) -> tuple[Cutter | None, int]:
    """Return what is quickest for a file, None if nothing is, and how many rows it takes at a time.

    Args:
        file: Where the lines are from.
        layout: Of the file.
        numbers: Places of columns that hold numbers, with nothing beside them.
        decimal: The sign before a fraction; empty if no cell has one.
    """
    is_large = file.stat().st_size >= WORTH
    if is_large:
        with suppress(ImportError):
            return _by_pyarrow(layout, numbers, decimal), _MANY_ROWS
    if len(numbers) < len(layout.names):
        return None, ROWS
    if is_large:
        with suppress(ImportError):
            from roost.tables.decimals import read_decimals  # noqa: PLC0415 - boards lack NumPy

            return _as_numbers(layout, decimal, read_decimals, _read_json), ROWS
    return _as_numbers(layout, decimal, _read_json), ROWS


def _as_numbers(layout: Layout, decimal: str, *ways: _Way) -> Cutter:
    """Return what reads lines of numbers alone, in the first of some ways that can."""
    foreign = {".", ","} - {decimal, layout.separator}
    usual = str.maketrans({",": ".", layout.separator: ","})

    def read(text: str) -> Sequence[Cells] | None:
        if any(sign in text for sign in foreign):
            return None
        if layout.separator != ",":
            text = text.translate(usual)
        return next(filter(None, (way(text, len(layout.names)) for way in ways)), None)

    return read


def _read_json(text: str, width: int) -> Sequence[Cells] | None:
    """Read lines as one array of JSON, which makes no string of each cell first."""
    if any(sign in text for sign in _NOT_IN_NUMBERS):
        return None
    try:
        found = json.loads("[" + text.replace("\n", ",null,") + ",null]", parse_int=float)
    except ValueError:
        return None
    # The end of a line is None. If all are where they should be, all lines are as wide.
    rows = text.count("\n") + 1
    if len(found) != (width + 1) * rows or found[width :: width + 1].count(None) != rows:
        return None
    del found[width :: width + 1]
    numbers = packed("d", found)
    return [numbers[at::width] for at in range(width)] if math.isfinite(sum(found)) else None


def _by_pyarrow(layout: Layout, numbers: Collection[int], decimal: str) -> Cutter:
    """Return what lets pyarrow cut the lines, and read the numbers in them.

    Raises:
        ImportError: it is not installed.
    """
    import pyarrow as pa  # noqa: PLC0415 - an extra
    from pyarrow import compute, csv  # noqa: PLC0415 - an extra

    names = [str(at) for at in range(len(layout.names))]
    kinds = {name: pa.float64() if int(name) in numbers else pa.string() for name in names}
    parse = csv.ParseOptions(delimiter=layout.separator, quote_char=False)
    convert = csv.ConvertOptions(
        column_types=kinds, null_values=_NONE, decimal_point=decimal or ".", check_utf8=False
    )

    def values(column: Any) -> Cells | None:
        if column.type != pa.float64():
            return list(column.to_pylist())
        if not math.isfinite(compute.sum(column).as_py() or 0.0):  # as of 1e999
            return None
        there = column.fill_null(math.nan) if column.null_count else column
        found = array("d")
        found.frombytes(memoryview(there.buffers()[1])[8 * there.offset :][: 8 * len(there)])
        return found

    def read(text: str) -> Sequence[Cells] | None:
        if not decimal and "." in text:
            return None
        data = text.encode()
        options = csv.ReadOptions(use_threads=False, column_names=names, block_size=len(data) + 1)
        try:
            table = csv.read_csv(pa.py_buffer(data), options, parse, convert)
        except pa.ArrowInvalid:
            return None
        found = (values(column.combine_chunks()) for column in table.columns)
        columns = [column for column in found if column is not None]
        return columns if len(columns) == len(names) else None

    return read
