"""Streaming a file's rows in blocks, so that memory use does not depend on the file's size."""

from __future__ import annotations

import csv
import io
import itertools
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TextIO, TypeVar

from roost.tables.diagnostics import TableError
from roost.tables.files.fixed_width import find_fixed_width
from roost.tables.files.layout_detection import (
    MAX_CELL_LENGTH,
    FixedWidth,
    Layout,
    RepeatedHeader,
    is_number,
    split_rows_ignoring_quotes,
)
from roost.tables.parsing.categories import normalize_nfc

__all__ = [
    "BLOCK_ROWS",
    "Block",
    "LineAccount",
    "RowSource",
    "StrayQuotesError",
    "split_unquoted_lines",
]

_CELLS: Final = 200_000
"""The maximum number of cells in a block; each takes about 80 bytes as a string."""
BLOCK_ROWS: Final = 500
"""The default rows per block. Larger blocks overflow the CPU cache and take twice as long."""
MAX_LINE_MIB: Final = 16
_CSV_ERROR_MESSAGES: Final = (
    ("end of data", "a quote is not closed, or the file is truncated"),
    ("expected after", 'a quote within quotes must be written twice, as ""'),
)
"""Fragments of the csv module's quoting errors, each with a clearer message."""


Block = Sequence[Sequence[str]]
"""Consecutive non-blank rows, stored as the cells of each column."""
T = TypeVar("T")


class _RowWidthError(csv.Error):
    """A row has more or fewer cells than there are columns."""


class StrayQuotesError(TableError):
    """Stray quotes break or join CSV rows, but every line is a full row if they are ignored."""


@dataclass(frozen=True, slots=True)
class LineAccount:
    """The use of each line of a source. The counts add up to its number of lines.

    Attributes:
        used: The number of lines that start a row of data.
        joined: The number of lines that continue a quoted cell.
        skipped: The number of other lines, by reason, such as `header` or `blank`.
    """

    used: int
    joined: int
    skipped: dict[str, int]


@dataclass(frozen=True, slots=True)
class RowSource:
    """A text file with rows of cells."""

    path: Path
    encoding: str

    def check_line_lengths(self) -> None:
        """Raise `TableError` if a line is too long to be a row, without loading that line."""
        unbroken = 0
        with self.path.open("rb") as file:
            while chunk := file.read(1 << 16):
                unbroken = 0 if b"\n" in chunk or b"\r" in chunk else unbroken + len(chunk)
                if unbroken > MAX_LINE_MIB << 20:
                    raise TableError(
                        f"{self.path.name} has a line of more than {MAX_LINE_MIB} MiB; save one "
                        "row per line, or import prose from a .txt file"
                    )

    def read_first_lines(self, size: int) -> str:
        """Return the first lines, as many as fit into ``size`` characters but at least one."""
        with self._open() as file:
            text = file.read(size)
            return text if len(text) < size else text + file.readline()

    def detect_fixed_width(self, start: str) -> FixedWidth | None:
        """Return the column positions if the file's opening text shows a fixed-width table."""
        with self._open() as file:
            return find_fixed_width(list(io.StringIO(start, newline="")), file)

    def iter_row_blocks(
        self, layout: Layout, quick: Callable[[str], T | None] | None = None, most: int = BLOCK_ROWS
    ) -> Iterator[Block | T]:
        """Yield the data rows in blocks.

        Args:
            layout: The position of the cells.
            quick: A faster parser for plain lines, as returned by `_plain`. It returns None to
                defer to the general parser.
            most: The maximum number of rows per block.

        Raises:
            TableError: If a row has the wrong number of cells, or the file is malformed.
            StrayQuotesError: If the file must be read with `Layout.literal_quotes`.
        """
        step = max(1, min(most, _CELLS // len(layout.names)))
        quotes_checked = layout.verbatim
        with self._open() as file:
            try:
                _skip(_reader(file, layout), layout.skipped)
                while lines := list(itertools.islice(file, step)):
                    text = "" if layout.repeated else _plain(lines, layout)
                    block: Block | T | None = quick(text) if quick and text else None
                    if block is None and text and (cells := split_unquoted_lines(text, layout)):
                        block = [cells[at :: len(layout.names)] for at in range(len(layout.names))]
                    if block is None:  # a row may take several lines: there may be more to read
                        rows = _reader(itertools.chain(lines, file), layout)
                        parsed = list(itertools.islice(rows, step))
                        if not quotes_checked and _lines_read(rows, 0) > len(parsed):
                            quotes_checked = _may_join_rows(parsed, layout)
                            if quotes_checked:
                                self._check_quotes(layout)
                        block = _columns(parsed, layout)
                    if block:
                        yield block
            except csv.Error as error:
                # With these separators, an unclosed quote suggests a truncated file.
                if layout.separator not in ",;" or "end of data" not in str(error):
                    self._check_quotes(layout)
                raise self._malformed_row_error(layout) from error

    def iter_numbered_rows(self, layout: Layout) -> Iterator[tuple[int, list[str]]]:
        """Yield each data row with the number of its first line.

        Raises:
            TableError: If the file is malformed.
        """
        try:
            for line, row in self.iter_raw_rows(layout):
                is_header = layout.repeated and _bare_cells(row) in layout.repeated.rows
                if not is_header and any(map(str.strip, row)):
                    yield line, _fit_to_width(row, len(layout.names))
        except csv.Error as error:
            raise self._malformed_row_error(layout) from error

    def iter_raw_rows(self, layout: Layout) -> Iterator[tuple[int, list[str]]]:
        """Yield each row below the header with its first line, even if it is blank or too short.

        Raises:
            csv.Error: If a quote is malformed.
        """
        with self._open() as file:
            rows = _reader(file, layout)
            _skip(rows, layout.skipped)
            line = _lines_read(rows, layout.skipped) + 1
            for row in rows:
                yield line, row
                line = _lines_read(rows, line) + 1

    def copy_first_lines(self, count: int, target: Path) -> None:
        """Write the first lines to another file, in the same encoding."""
        with self._open() as file, target.open("w", newline="", encoding=self.encoding) as out:
            out.writelines(itertools.islice(file, count))

    def count_lines(self, layout: Layout) -> LineAccount:
        """Account for every line of the file.

        Raises:
            TableError: If the file is malformed.
        """
        counts = Counter[str]()
        with self._open() as file:
            try:
                rows = _reader(file, layout)
                _skip(rows, layout.skipped)
                counts["header"] = _lines_read(rows, layout.skipped)
                while lines := file.readlines(1 << 16):
                    if not layout.repeated and _plain(lines, layout):
                        counts["used"] += len(lines)
                        continue
                    rows = _reader(itertools.chain(lines, file), layout)
                    uses = [_row_use(row, layout) for row in itertools.islice(rows, len(lines))]
                    counts.update(uses)
                    counts["joined"] += _lines_read(rows, len(uses)) - len(uses)
            except csv.Error as error:
                raise self._malformed_row_error(layout) from error
        return LineAccount(counts.pop("used", 0), counts.pop("joined", 0), dict(+counts))

    def find_repeated_header(self, layout: Layout, stray: Collection[str]) -> RepeatedHeader | None:
        """Find copies of the header among the data; return None if there are none.

        Args:
            layout: The position of the cells.
            stray: Cells of the wrong type. The file is searched only if the header has one of them.
        """
        count, first_line = 0, 0
        with self._open() as file, suppress(csv.Error):  # Reading the rows reports the error.
            rows = _reader(file, layout)
            header = frozenset(map(_bare_cells, itertools.islice(rows, layout.skipped))) - {()}
            if not any(normalize_nfc(cell) in stray for row in header for cell in row):
                return None
            for line, row in enumerate(rows, layout.skipped + 1):
                if _bare_cells(row) in header:
                    count, first_line = count + 1, first_line or _lines_read(rows, line)
        return RepeatedHeader(header, count, first_line) if count else None

    def find_joined_lines(self, layout: Layout) -> tuple[int, int] | None:
        """Return the first and last line of the first row that stray quotes may have joined.

        Each line of that row would be a complete row without the quotes. Prose can look like that
        by chance, so return None if most of the rows that span lines do not.
        """
        if layout.literal_quotes or layout.separator == " " or not self._has_unpaired_quote():
            return None
        first, balance = None, 0
        with self._open() as file, suppress(csv.Error):  # Reading the rows reports the error.
            rows = _reader(file, layout)
            _skip(rows, layout.skipped)
            last = _lines_read(rows, 0)
            for row in rows:
                start, last = last + 1, _lines_read(rows, 0)
                if last > start and _are_lines_complete_rows(row, layout):
                    first, balance = first or (start, last), balance + 1
                elif last > start:
                    balance -= 1
        return first if balance >= 0 else None

    def _has_unpaired_quote(self) -> bool:
        """Return whether a line has an odd number of quotes, without parsing the file."""
        with self._open() as file:
            while text := file.read(1 << 16) + file.readline():
                if '"' in text and any(line.count('"') % 2 for line in text.splitlines()):
                    return True
        return False

    def _check_quotes(self, layout: Layout) -> None:
        """Raise `StrayQuotesError` if every line is a complete row when quotes are ignored."""
        if layout.literal_quotes or layout.separator == " ":
            return
        with self._open() as file:
            lines = filter(str.strip, itertools.islice(file, layout.skipped, None))
            if all(
                line.count(layout.separator) + 1 == len(layout.names)
                and len(line) <= MAX_CELL_LENGTH
                and '\\"' not in line  # an escaped quote is no literal one
                for line in lines
            ):
                raise StrayQuotesError(f"{self.path.name} has quotes that do not enclose a cell")

    def _open(self) -> TextIO:
        return self.path.open(newline="", encoding=self.encoding, errors="replace")

    def _malformed_row_error(self, layout: Layout) -> TableError:
        """Reread the file and build an error for the first malformed row, with its line number."""
        with self._open() as file:
            rows = _reader(file, layout)
            line = layout.skipped
            try:
                _skip(rows, layout.skipped)
                for row in rows:
                    line += 1
                    _fit_to_width(row, len(layout.names))
            except csv.Error as error:
                message = next(
                    (
                        message
                        for fragment, message in _CSV_ERROR_MESSAGES
                        if fragment in str(error)
                    ),
                    str(error),
                )
                is_short = isinstance(error, _RowWidthError) and len(row) < len(layout.names)
                message += "; the file may be truncated" if is_short and not next(file, "") else ""
                if is_short and layout.separator != " " and " " in row[0].strip():
                    message += ". If the line is a footnote, use --footnotes skip"
                if isinstance(error, _RowWidthError) and layout.separator == " ":
                    message += "; align the columns, or put values with spaces in double quotes"
                    message += ". For a single column, use --separator tab"
                return TableError(f"{self.path.name}, line {_lines_read(rows, line)}: {message}")
        return TableError(f"{self.path.name} changed while it was being read")


def _reader(lines: Iterable[str], layout: Layout) -> Iterator[list[str]]:
    if layout.fixed:
        return layout.fixed.rows(lines)
    if layout.literal_quotes:
        return split_rows_ignoring_quotes(lines, layout.separator)
    csv.field_size_limit(MAX_CELL_LENGTH)
    spaces = layout.separator == " "
    return csv.reader(lines, delimiter=layout.separator, skipinitialspace=spaces, strict=True)


def _row_use(row: Sequence[str], layout: Layout) -> str:
    if layout.repeated and _bare_cells(row) in layout.repeated.rows:
        return "repeated header"
    return "used" if any(row if len(row) == len(layout.names) else map(str.strip, row)) else "blank"


def _may_join_rows(rows: Iterable[list[str]], layout: Layout) -> bool:
    """Return whether well-formed cells that span lines may result from stray quotes.

    Prose contains commas and semicolons, so its lines can resemble rows. Those separators need
    further evidence.
    """
    if len(layout.names) == 1:
        return False
    separator = layout.separator
    return separator not in ",;" or any(_has_stray_quotes(row, separator) for row in rows)


def _has_stray_quotes(row: Sequence[str], separator: str) -> bool:
    """Return whether a row lies between ditto marks, or its lines continue a numeric column."""
    multiline = [cell for cell in row if "\n" in cell or "\r" in cell]
    if not multiline:
        return False
    boundaries = f"{separator}\r\n"
    if any(cell[0] in boundaries and cell[-1] in boundaries for cell in multiline):
        return True
    lines = [line.split(separator) for line in separator.join(row).splitlines() if line]
    return any(all(map(is_number, column)) for column in zip(row, *lines, strict=False))


def _are_lines_complete_rows(row: Sequence[str], layout: Layout) -> bool:
    """Return whether each line of a row has all cells if the quotes that span lines are ignored."""
    text = layout.separator.join(cell if "\n" in cell or "\r" in cell else "x" for cell in row)
    lines = filter(str.strip, text.replace("\r", "\n").split("\n"))
    return all(line.count(layout.separator) + 1 == len(layout.names) for line in lines)


def _lines_read(rows: Iterator[list[str]], default: int) -> int:
    """Return the line count of a csv reader, whose rows may span lines; `default` for others."""
    return getattr(rows, "line_num", default)


def _skip(rows: Iterator[list[str]], count: int) -> None:
    next(itertools.islice(rows, count, count), None)


def _plain(lines: Sequence[str], layout: Layout) -> str:
    """Join lines for fast splitting; return "" if quotes, blank or long lines need full parsing."""
    text = "".join(lines)
    if "\r" in text:  # Searching for one character is faster than for two.
        text = text.replace("\r\n", "\n")
    text = text.removesuffix("\n")
    sizes = {*map(len, lines)}
    may_be_blank = min(sizes) <= len(layout.names) + 1
    is_long = max(sizes) > MAX_CELL_LENGTH
    is_odd = '"' in text or "\r" in text or text.startswith("\ufeff") or layout.separator == " "
    return "" if may_be_blank or is_long or is_odd else text


def split_unquoted_lines(text: str, layout: Layout) -> list[str] | None:
    """Split plain lines into a flat list of cells, five times faster than the csv module.

    Return None if a line has the wrong number of cells.
    """
    width, end = len(layout.names), f"{layout.separator}\n{layout.separator}"
    # Each line end becomes a cell. If all are in the expected positions, the widths are equal.
    cells = text.replace("\n", end).split(layout.separator)
    ends = text.count("\n")
    are_alike = len(cells) + 1 == (width + 1) * (ends + 1)
    if not are_alike or cells[width :: width + 1].count("\n") != ends:
        return None
    del cells[width :: width + 1]
    return cells


def _bare_cells(row: Sequence[str]) -> tuple[str, ...]:
    """Return a row without spaces around cells, trailing empty cells or a joined file's BOM."""
    cells = [cell.lstrip("\ufeff").strip().strip('"') for cell in row]
    while cells and not cells[-1]:
        cells.pop()
    return tuple(cells)


def _columns(rows: list[list[str]], layout: Layout) -> Block:
    """Transpose the non-blank rows into columns."""
    width = len(layout.names)
    if layout.repeated:
        rows = [row for row in rows if _bare_cells(row) not in layout.repeated.rows]
    if set(map(len, rows)) != {width}:
        rows = [_fit_to_width(row, width) for row in rows]
    return list(zip(*filter(any, rows), strict=True))


def _fit_to_width(row: list[str], width: int) -> list[str]:
    """Return a row with as many cells as there are columns."""
    if not any(map(str.strip, row)):
        return [""] * width
    if len(row) >= width and not any(row[width:]):
        return row[:width]
    raise _RowWidthError(f"{len(row)} cells, but there are {width} columns")
