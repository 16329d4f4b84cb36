"""Inspecting an Excel sheet's XML for uncalculated formulas and hidden rows."""

import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final
from xml.etree import ElementTree as ET
from zipfile import BadZipFile, ZipFile

from roost.tables.diagnostics import ImportNote, TableError

_BOOK: Final = "xl/workbook.xml"
_LINKS: Final = "xl/_rels/workbook.xml.rels"
_CHUNK_BYTES: Final = 1 << 20
_FORMULA: Final = re.compile(
    rb'<c r="([A-Z]+\d+)"([^>]*)><f\b(?:[^>]*/>|[^>]*>[^<]*</f>)(?:<v>([^<]*)</v>|<v ?/>)?</c>'
)
"""Matches a formula cell, capturing its reference, its attributes and any cached value."""
_HIDDEN: Final = re.compile(rb'<row [^>]*\bhidden="(?:1|true)"[^>/]*>')


def inspect_sheet(path: Path, sheet: str, notes: list[ImportNote]) -> None:
    """Reject formulas that were never calculated, and add a note about hidden rows.

    Args:
        path: A workbook. Only Excel's `.xlsx` format is inspected.
        sheet: The sheet's name.
        notes: Receives the findings.

    Raises:
        TableError: If formulas have no cached values.
        BadZipFile: If the file is corrupt.
    """
    with ZipFile(path) as archive:
        part = _part(archive, sheet)
        if part not in archive.namelist():
            return
        hidden, values, first = 0, set[bytes](), b""
        for chunk in _cells(archive, part):
            hidden += len(_HIDDEN.findall(chunk))
            for cell, attributes, value in _FORMULA.findall(chunk):
                if not value and b't="str"' not in attributes:  # A string result may be empty.
                    raise _uncalculated_error(path, cell)
                first = first or cell
                values.add(value)
        needs_recalc = b'fullCalcOnLoad="1"' in archive.read(_BOOK)
    if values == {b"0"} and needs_recalc:  # XlsxWriter stores 0 for every formula.
        raise _uncalculated_error(path, first)
    if hidden:
        rows = "1 hidden row is" if hidden == 1 else f"{hidden} hidden rows are"
        notes.append(
            ImportNote(f"{rows} also read: to exclude filtered rows, save a copy without them")
        )


def _uncalculated_error(path: Path, cell: bytes) -> TableError:
    return TableError(
        f"{path.name}: the formula in cell {cell.decode()} was never calculated, which happens "
        "when a program writes the file: open it in Excel or LibreOffice (there, recalculate with "
        "Ctrl+Shift+F9) and save it"
    )


def _part(archive: ZipFile, sheet: str) -> str:
    """Return the path of a sheet's XML in the archive; empty if it cannot be found."""
    try:
        book, links = (ET.fromstring(archive.read(name)) for name in (_BOOK, _LINKS))  # noqa: S314 - expat limits what entities become
    except (BadZipFile, KeyError, ET.ParseError):
        return ""
    ids = (
        value
        for element in book.iter()
        for key, value in element.items()
        if element.get("name") == sheet and key.endswith("}id")
    )
    relation_id = next(ids, None)
    targets = {element.get("Id"): element.get("Target", "") for element in links}
    return str(PurePosixPath("/xl", targets.get(relation_id, "")))[1:]


def _cells(archive: ZipFile, part: str) -> Iterator[bytes]:
    """Yield a sheet's XML in chunks that end at cell boundaries."""
    with archive.open(part) as file:
        rest = b""
        while piece := file.read(_CHUNK_BYTES):
            whole, end, rest = (rest + piece).rpartition(b"</c>")
            yield whole + end
        yield rest
