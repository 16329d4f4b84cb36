"""Converting other table formats, such as workbooks, Parquet and JSON, to CSV."""

import csv
import datetime as dt
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.files import statistical_packages
from roost.tables.files.columnar import columnar_rows
from roost.tables.files.footnotes import FootnoteFilter
from roost.tables.files.json_rows import json_rows
from roost.tables.files.spreadsheets import sheet_rows
from roost.tables.files.unsupported_formats import SIGNATURE_BYTES
from roost.tables.files.value_labels import ValueLabels
from roost.tables.folder import naming_full_disk

_READERS: Final = (
    (rb"PK\x03\x04|\xd0\xcf\x11\xe0", sheet_rows),
    (rb"PAR1|ARROW1|ORC", columnar_rows),
    (rb'(?:\xef\xbb\xbf)?\s*(?:\{\s*"|\[\s*\{\s*")', json_rows),
    (statistical_packages.SIGNATURE, statistical_packages.labeled_rows),
)
"""The reader for each pattern of leading bytes."""
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
"""Half of a character, such as an emoji that JavaScript truncated. JSON allows it, unlike UTF-8."""


@contextmanager
def open_as_text(
    path: Path,
    sheet: str | None = None,
    notes: list[ImportNote] | None = None,
    *,
    format_nested: Callable[[str, Any], str] | None = None,
    footnotes: FootnoteFilter | None = None,
    labels: ValueLabels | None = None,
) -> Iterator[Path]:
    """Provide a table as a text file: the file itself, or a temporary CSV with the same name.

    Args:
        path: The file.
        sheet: For a workbook, the sheet; None selects the only visible sheet that has cells.
        notes: Receives findings about the file.
        format_nested: Converts a list or an object to text, given its column's name.
        footnotes: Removes a sheet's footnotes; None keeps them.
        labels: Chooses between codes and value labels.

    Raises:
        TableError: If the required reader is not installed, or the file is corrupt.
        AmbiguousTableError: If several sheets have cells.
        OSError: If the file cannot be read.
    """
    with path.open("rb") as file:
        start = file.read(SIGNATURE_BYTES)
    read_rows = next((read for pattern, read in _READERS if re.match(pattern, start)), None)
    if read_rows is statistical_packages.labeled_rows:
        read_rows = partial(statistical_packages.labeled_rows, choices=labels)
    try:
        if read_rows is None:
            yield path
            return
        with TemporaryDirectory(prefix="roost-table-") as folder:
            text = Path(folder) / path.name
            with naming_full_disk(text), text.open("w", newline="", encoding="utf-8") as out:
                rows: Iterable[Any] = read_rows(path, sheet, [] if notes is None else notes)
                if footnotes and read_rows is sheet_rows:
                    rows = footnotes.apply(rows)
                if format_nested:
                    rows = _flatten_cells(iter(rows), format_nested)
                csv.writer(out).writerows(map(format_cell, row) for row in rows)
            yield text
    except RecursionError:
        raise TableError(f"{path.name} is nested too deeply; save it as flat rows") from None
    except MemoryError:
        raise TableError(
            f"not enough memory to read {path.name}; save it as CSV with fewer rows or columns"
        ) from None


def _flatten_cells(
    rows: Iterator[Iterable[Any]], format_nested: Callable[[str, Any], str]
) -> Iterator[list[Any]]:
    names = list(next(rows, ()))
    yield names
    for row in rows:
        yield [
            format_nested(names[at], cell) if isinstance(cell, list | dict) else cell
            for at, cell in enumerate(row)
        ]


def format_cell(cell: Any) -> str:
    """Format a cell as text that parses back to the same value."""
    if cell is None:
        return ""
    if isinstance(cell, bool):
        return "true" if cell else "false"
    if isinstance(cell, float):
        return repr(float(cell)).removesuffix(".0")
    if isinstance(cell, dt.datetime):
        return cell.date().isoformat() if cell.time() == dt.time() else cell.isoformat(" ")
    if isinstance(cell, dt.timedelta):
        minutes, seconds = divmod(cell.total_seconds(), 60)
        return f"{int(minutes // 60)}:{int(minutes % 60):02}:{seconds:09.6f}"
    text = str(cell)
    return text if text.isascii() else _SURROGATE.sub("\ufffd", text)
