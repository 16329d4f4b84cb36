"""Reading the rows of an Excel or LibreOffice sheet as they appear in the application.

This requires python-calamine, an optional dependency.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator
from itertools import chain, pairwise, product
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from xml.etree.ElementTree import ParseError
from zipfile import BadZipFile, ZipFile

from roost.tables.diagnostics import AmbiguityQuestion, AmbiguousTableError, ImportNote, TableError
from roost.tables.files.ods_xml import MergedRanges, merged_cells
from roost.tables.files.xlsx_xml import inspect_sheet

if TYPE_CHECKING:
    from python_calamine import CalamineSheet, CalamineWorkbook

_ZIP: Final = b"PK"
_KINDS: Final = (
    ("xl/", ""),
    ("content.xml", ""),
    ("Index/", "an Apple Numbers document: export it as CSV or to Excel"),
    ("[Content_Types].xml", "not an Excel workbook: save its table as CSV"),
    ("", "a zip archive: unpack it first"),
)
"""Member name prefixes that identify a zip archive, each with its error; empty for a workbook."""
_SMALLEST: Final = 2
"""The minimum number of columns and rows in a table; a smaller sheet is just a note."""
_ENCRYPTED_MARKER: Final = "EncryptedPackage".encode("utf-16-le")
"""The directory entry of a legacy container that holds a password-protected workbook."""


def sheet_rows(path: Path, sheet: str | None, notes: list[ImportNote]) -> Iterator[Iterable[Any]]:
    """Yield the rows of a sheet.

    Args:
        path: The workbook.
        sheet: The sheet's name; None selects the only visible sheet that has cells.
        notes: Receives findings about the sheet.

    Raises:
        TableError: If python-calamine is missing, or the file is corrupt or not a workbook.
        AmbiguousTableError: If several sheets have cells.
        OSError: If the file cannot be read.
    """
    with path.open("rb") as file:
        is_zip = file.read(2) == _ZIP
    if is_zip:
        _check_contents(path)
    try:
        import python_calamine as calamine  # noqa: PLC0415 - an extra
    except ImportError:
        calamine = None  # type: ignore[assignment]
    if calamine is None or not hasattr(calamine.CalamineSheet, "merged_cell_ranges"):  # before 0.4
        raise TableError(
            f"{path.name} is an Excel or LibreOffice workbook. Save its sheet as CSV, or install "
            "the reader: pip install -U python-calamine"
        )
    try:
        with path.open("rb") as file:  # Detect the format by content, not by extension.
            book = calamine.load_workbook(file)
            visible = calamine.SheetVisibleEnum.Visible
            visible_names = [
                metadata.name for metadata in book.sheets_metadata if metadata.visible == visible
            ]
            chosen = _choose_sheet(path.name, book, visible_names, sheet)
            worksheet, merged = _load_sheet(book, chosen)
        if is_zip:
            inspect_sheet(path, chosen, notes)
            merged = merged or merged_cells(path, chosen)
    except (calamine.CalamineError, BadZipFile, ParseError, zlib.error) as error:
        raise _read_error(path, error) from error
    yield from _unmerged(worksheet, merged) if merged else worksheet.iter_rows()


def _check_contents(path: Path) -> None:
    """Reject a zip archive that is not a workbook."""
    try:
        with ZipFile(path) as archive:
            names = archive.namelist()
    except BadZipFile as error:
        raise _read_error(path, error) from error
    description = next(
        description
        for start, description in _KINDS
        if any(name.startswith(start) for name in names)
    )
    if description:
        raise TableError(f"{path.name} is {description}")


def _read_error(path: Path, problem: Exception) -> TableError:
    """Build an error that explains why a workbook cannot be read, and how to fix it."""
    if "password" in str(problem) or _ENCRYPTED_MARKER in path.read_bytes():
        reason = "is password-protected: save it without a password, or save its sheet as CSV"
    elif "Cell limit" in str(problem):
        reason = (
            "has too many cells, most of them empty: delete stray cells far below or beside the "
            "table, or save its sheet as CSV"
        )
    else:
        reason = f"is corrupt, truncated or not a workbook: save or download it again ({problem})"
    return TableError(f"{path.name} {reason}")


def _choose_sheet(file: str, book: CalamineWorkbook, shown: list[str], wanted: str | None) -> str:
    names = book.sheet_names
    if not names:
        raise TableError(f"{file} has no sheets")
    if wanted is not None:
        if wanted not in names:
            raise TableError(f"{file} has no sheet {wanted!r}; it has {', '.join(names)}")
        return wanted
    sizes = {name: _size(_load_sheet(book, name)[0]) for name in shown}
    filled = [name for name, size in sizes.items() if min(size) >= _SMALLEST] or [
        name for name, size in sizes.items() if any(size)
    ]
    if len(filled) > 1:
        message = f"the workbook has {len(filled)} sheets: {', '.join(filled)}"
        options = tuple(f"--sheet {name!r}" for name in filled)
        raise AmbiguousTableError(file, [AmbiguityQuestion(message, options)])
    return next(iter(filled or shown or names))


def _load_sheet(book: CalamineWorkbook, name: str) -> tuple[CalamineSheet, MergedRanges]:
    """Return a sheet and its merged ranges, which calamine cannot read from an ODS file."""
    import python_calamine as calamine  # noqa: PLC0415 - an extra

    if not hasattr(calamine, "MergedCellsNotSupported"):  # before 0.12
        sheet = book.get_sheet_by_name(name)
        return sheet, sheet.merged_cell_ranges or []
    try:
        sheet = book.get_sheet_by_name(name, load_merged_cells=True)
    except calamine.MergedCellsNotSupported:
        return book.get_sheet_by_name(name, load_merged_cells=False), []
    return sheet, sheet.merged_cell_ranges


def _size(sheet: CalamineSheet) -> tuple[int, int]:
    return (sheet.width, sheet.height) if sheet.start else (0, 0)


def _unmerged(sheet: CalamineSheet, merged: MergedRanges) -> Iterator[list[Any]]:
    """Yield a sheet's rows, copying the value of a merged range to the cells that it covers.

    In the data, values are copied down a column. In the header, they are copied only across, for a
    group name above columns whose own names repeat or are blank. A full-width title stays one cell.
    """
    first = (sheet.start or (0, 0))[1]
    ranges = {(top, left - first): (end, right - first) for (top, left), (end, right) in merged}
    values: dict[tuple[int, int], Any] = {}
    is_data = False
    for at, (row, below) in enumerate(pairwise(chain(sheet.iter_rows(), [[]]))):
        is_data = is_data or not all(isinstance(cell, str) for cell in row)
        for column, cell in enumerate(row):
            if (at, column) not in ranges:
                row[column] = values.pop((at, column), cell)
                continue
            bottom, right = ranges[at, column]
            if is_data and right == column:
                values |= dict.fromkeys(product(range(at + 1, bottom + 1), [column]), cell)
            is_group = at == bottom and right - column + 1 < len(row) and not _names(below)
            if not is_data and is_group:
                values |= dict.fromkeys(product([at], range(column + 1, right + 1)), cell)
        yield row


def _names(row: list[Any]) -> bool:
    """Return whether a row has a distinct, non-empty name for every column."""
    return "" not in row and len(set(row)) == len(row)
