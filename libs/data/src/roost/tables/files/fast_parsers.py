"""Fast parsers for text tables, using pyarrow if installed or else handling only numbers.

They accept only input that they parse exactly like the general parser, and leave the rest to it.
"""

from __future__ import annotations

import json
import math
from array import array
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, TypeAlias

from roost.tables.files.layout_detection import Layout
from roost.tables.files.row_source import BLOCK_ROWS
from roost.tables.npy_writer import pack_array
from roost.tables.parsing.numbers import MISSING_MARKERS

__all__ = ["Cells", "select_fast_parser"]

MIN_LARGE_FILE_BYTES: Final = 1 << 23
"""The file size in bytes above which importing pyarrow or NumPy pays off."""
_NULL_VALUES: Final = sorted(
    {*MISSING_MARKERS, *map(str.upper, MISSING_MARKERS), *map(str.title, MISSING_MARKERS), "NaN"}
)
_NOT_IN_NUMBERS: Final = 'ul[{"'
"""Characters that reveal a non-numeric JSON value: a boolean, null, array, object or string."""

_MANY_ROWS: Final = 10_000
"""The number of rows that pyarrow parses at a time."""

Cells: TypeAlias = "Sequence[str] | array[float]"
"""A column's raw cells, or its parsed numbers."""
BlockParser: TypeAlias = Callable[[str], Sequence[Cells] | None]
"""A parser that splits plain lines into columns, or returns None to defer to the general one."""
_NumberParser: TypeAlias = Callable[[str, int], Sequence[Cells] | None]
"""Like `BlockParser`, for comma-separated lines with a given number of decimal-point numbers."""


def select_fast_parser(
    file: Path, layout: Layout, numbers: Collection[int], decimal: str
) -> tuple[BlockParser | None, int]:
    """Return the fastest applicable parser for a file, or None, and its block size in rows.

    Args:
        file: The file to parse.
        layout: The file's layout.
        numbers: The indexes of the columns that hold only plain numbers.
        decimal: The decimal separator; empty if no cell has one.
    """
    is_large = file.stat().st_size >= MIN_LARGE_FILE_BYTES
    if is_large:
        with suppress(ImportError):
            return _pyarrow_parser(layout, numbers, decimal), _MANY_ROWS
    if len(numbers) < len(layout.names):
        return None, BLOCK_ROWS
    if is_large:
        with suppress(ImportError):
            from roost.tables.files.fast_decimals import read_decimals  # noqa: PLC0415 - boards lack NumPy

            return _numeric_parser(layout, decimal, read_decimals, _read_json), BLOCK_ROWS
    return _numeric_parser(layout, decimal, _read_json), BLOCK_ROWS


def _numeric_parser(layout: Layout, decimal: str, *ways: _NumberParser) -> BlockParser:
    """Return a parser for purely numeric lines that tries several parsing functions in turn."""
    foreign = {".", ","} - {decimal, layout.separator}
    to_standard = str.maketrans({",": ".", layout.separator: ","})

    def read(text: str) -> Sequence[Cells] | None:
        if any(sign in text for sign in foreign):
            return None
        if layout.separator != ",":
            text = text.translate(to_standard)
        return next(filter(None, (way(text, len(layout.names)) for way in ways)), None)

    return read


def _read_json(text: str, width: int) -> Sequence[Cells] | None:
    """Parse lines as one JSON array, which avoids creating a string for each cell."""
    if any(sign in text for sign in _NOT_IN_NUMBERS):
        return None
    try:
        values = json.loads("[" + text.replace("\n", ",null,") + ",null]", parse_int=float)
    except ValueError:
        return None
    # None marks each line end. If all are in the expected positions, all lines have equal width.
    rows = text.count("\n") + 1
    if len(values) != (width + 1) * rows or values[width :: width + 1].count(None) != rows:
        return None
    del values[width :: width + 1]
    numbers = pack_array("d", values)
    return [numbers[at::width] for at in range(width)] if math.isfinite(sum(values)) else None


def _pyarrow_parser(layout: Layout, numbers: Collection[int], decimal: str) -> BlockParser:
    """Return a parser that uses pyarrow to split lines and parse their numbers.

    Raises:
        ImportError: If pyarrow is not installed.
    """
    import pyarrow as pa  # noqa: PLC0415 - an extra
    from pyarrow import compute, csv  # noqa: PLC0415 - an extra

    names = [str(at) for at in range(len(layout.names))]
    kinds = {name: pa.float64() if int(name) in numbers else pa.string() for name in names}
    parse = csv.ParseOptions(delimiter=layout.separator, quote_char=False)
    convert = csv.ConvertOptions(
        column_types=kinds, null_values=_NULL_VALUES, decimal_point=decimal or ".", check_utf8=False
    )

    def values(column: Any) -> Cells | None:
        if column.type != pa.float64():
            return list(column.to_pylist())
        if not math.isfinite(compute.sum(column).as_py() or 0.0):  # For example 1e999.
            return None
        filled = column.fill_null(math.nan) if column.null_count else column
        result = array("d")
        result.frombytes(memoryview(filled.buffers()[1])[8 * filled.offset :][: 8 * len(filled)])
        return result

    def read(text: str) -> Sequence[Cells] | None:
        if not decimal and "." in text:
            return None
        data = text.encode()
        options = csv.ReadOptions(use_threads=False, column_names=names, block_size=len(data) + 1)
        try:
            table = csv.read_csv(pa.py_buffer(data), options, parse, convert)
        except pa.ArrowInvalid:
            return None
        parsed = (values(column.combine_chunks()) for column in table.columns)
        columns = [column for column in parsed if column is not None]
        return columns if len(columns) == len(names) else None

    return read
