"""Finding the merged cells of a LibreOffice sheet in its XML."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from xml.etree import ElementTree as ET
from zipfile import ZipFile

_CONTENT: Final = "content.xml"
"""The archive member that contains the sheets."""
_CHUNK_BYTES: Final = 1 << 20
_SPANNED: Final = re.compile(rb'number-(?:rows|columns)-spanned="(?!1")')

MergedRanges = list[tuple[tuple[int, int], tuple[int, int]]]
"""The first and last cell of each merged range, as zero-based (row, column)."""


def merged_cells(path: Path, sheet: str) -> MergedRanges:
    """Return the merged ranges of a sheet; empty for an Excel workbook.

    Raises:
        ParseError: If the file is corrupt.
    """
    with ZipFile(path) as archive:
        if _CONTENT not in archive.namelist():
            return []
        with archive.open(_CONTENT) as file:
            rest, is_merged = b"", False
            while (chunk := file.read(_CHUNK_BYTES)) and not is_merged:
                is_merged = _SPANNED.search(rest + chunk) is not None
                rest = chunk[-64:]
        if not is_merged:
            return []
        with archive.open(_CONTENT) as file:
            events = ET.iterparse(file, ["start", "end"])  # noqa: S314 - expat limits entities
            return _ranges(events, sheet)


def _ranges(events: Iterator[tuple[str, ET.Element]], sheet: str) -> MergedRanges:
    ranges: MergedRanges = []
    row = column = 0
    is_sheet = False
    for event, element in events:
        tag = element.tag.rpartition("}")[2]
        attributes = {key.rpartition("}")[2]: value for key, value in element.items()}
        if event == "end":
            if tag == "table-row":
                row += int(attributes.get("number-rows-repeated", 1))
                element.clear()
        elif tag == "table":
            row, is_sheet = 0, attributes.get("name") == sheet
        elif tag == "table-row":
            column = 0
        elif tag in ("table-cell", "covered-table-cell"):
            down, right = (
                int(attributes.get(f"number-{axis}-spanned", 1)) for axis in ("rows", "columns")
            )
            if is_sheet and (down, right) != (1, 1):
                ranges.append(((row, column), (row + down - 1, column + right - 1)))
            column += int(attributes.get("number-columns-repeated", 1))
    return ranges
