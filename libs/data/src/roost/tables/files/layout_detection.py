"""Detecting a text table's layout: its separator, its header, and where the data starts."""

import csv
import io
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise, product
from typing import Final

from roost.tables.diagnostics import TableError
from roost.tables.parsing.categories import normalize_nfc, respell
from roost.tables.parsing.columns import YES_NO
from roost.tables.parsing.dates import is_date, is_month, is_time
from roost.tables.parsing.numbers import is_missing, parse_number, split_unit

SEPARATORS: Final = {"comma": ",", "semicolon": ";", "tab": "\t", "bar": "|", "space": " "}
"""The supported separators, by the names that users specify."""
MAX_CELL_LENGTH: Final = 1 << 20
"""The maximum number of characters in a cell."""
_MAJORITY: Final = 0.5
_TOO_FEW: Final = 2
"""With this few columns, a row such as 0, 1 could be either column numbers or data."""
_NO_UNIT: Final = re.compile(r"[-:=\u2013\u2014]+")
"""Matches dashes or a rule under a column name, which mean that it has no unit."""
_DIGITS: Final = re.compile(r"-?\d{1,15}(?:\.\d{1,15})?")
_LOGGERS: Final = ("TOA5", "TOACI1")
"""The first cell of the device line that Campbell data loggers write above the header."""
_MAX_HEADER_LINES: Final = 3
"""The maximum number of lines between the column names and the data, such as units."""
_COMMENT_MARK: Final = re.compile(r"# (?!of )", re.IGNORECASE)
_QUOTED: Final = re.compile(r'"((?:[^"]|"")*)"')


@dataclass(frozen=True, slots=True)
class FixedWidth:
    """The column positions of a fixed-width table.

    Attributes:
        starts: The index of each column's first character in a line.
        titles: The number of lines above the table.
    """

    starts: tuple[int, ...]
    titles: int

    @staticmethod
    def has_cells(line: str) -> bool:
        """Return whether a line is neither blank nor a horizontal rule."""
        return bool(line.strip("-=_+ \r\n"))

    def split(self, line: str) -> list[str]:
        """Return the cells of a line."""
        return [line[start:end].strip() for start, end in pairwise((*self.starts, None))]

    def rows(self, lines: Iterable[str]) -> Iterator[list[str]]:
        """Yield the cells of each line; a rule has none."""
        return (self.split(line) if self.has_cells(line) else [] for line in lines)


@dataclass(frozen=True, slots=True)
class RepeatedHeader:
    """Copies of the header among the data, as in files that were joined end to end.

    Attributes:
        rows: The cells of the header's rows, without surrounding spaces.
        count: The number of copied rows.
        first_line: The line number of the first copy.
    """

    rows: frozenset[tuple[str, ...]]
    count: int
    first_line: int


@dataclass(frozen=True, slots=True)
class Layout:
    """The position of a table's cells in its file.

    Attributes:
        separator: The character between cells.
        names: Each column's name as written; numbers from 1 if there is no header.
        units: Each column's unit from a line below the header; empty if there is none.
        skipped: The number of rows before the data, including titles and the header.
        doubtful: Whether the first row could be either a header or data.
        fixed: The column positions, or None if cells are split at the separator.
        literal_quotes: Whether quotes are ordinary characters that never join cells or lines.
        repeated: The copies of the header to skip; None if there are none.
        unit_rows: The number of skipped rows below the names.
        verbatim: Whether Roost wrote the file, so that its quotes and rows need no checks.
        written_names: The file's own names, if `names` has some in another case; else empty.
    """

    separator: str
    names: tuple[str, ...]
    units: tuple[str, ...]
    skipped: int
    doubtful: bool = False
    fixed: FixedWidth | None = None
    literal_quotes: bool = False
    repeated: RepeatedHeader | None = None
    unit_rows: int = 0
    verbatim: bool = False
    written_names: tuple[str, ...] = ()

    def respelled(self, headings: Collection[str]) -> "Layout":
        """Return the layout with the spelling of each heading that one name has in another case."""
        renamed = {respell(heading, self.names): heading for heading in headings}
        names = tuple(name if name in headings else renamed.get(name, name) for name in self.names)
        return self if names == self.names else replace(self, names=names, written_names=self.names)


def split_rows(text: str, separator: str, *, literal_quotes: bool = False) -> list[list[str]]:
    """Return the rows of a text, blank ones included."""
    csv.field_size_limit(MAX_CELL_LENGTH)
    lines = io.StringIO(text, newline="")
    if literal_quotes:
        return list(split_rows_ignoring_quotes(lines, separator))
    return list(csv.reader(lines, delimiter=separator, skipinitialspace=separator == " "))


def split_rows_ignoring_quotes(lines: Iterable[str], separator: str) -> Iterator[list[str]]:
    """Split each line at every separator, and unquote only the cells that are properly quoted."""
    for line in lines:
        cells = line.rstrip("\r\n").split(separator)
        yield [*map(_unquoted, cells)] if '"' in line else cells


def _unquoted(cell: str) -> str:
    match = _QUOTED.fullmatch(cell)
    return match[1].replace('""', '"') if match else cell


def find_separator(text: str) -> str:
    """Return the separator that splits the most rows evenly without breaking up numbers."""
    best, best_separator = (0.0, 0.0, 0), ","
    quoting = (False, True) if '"' in text else (False,)
    for literal, separator in product(quoting, SEPARATORS.values()):
        if literal and separator not in "\t|":  # these are often written without quoting
            continue
        try:
            rows = [row for row in split_rows(text, separator, literal_quotes=literal) if any(row)]
        except csv.Error:
            continue
        widths = Counter(len(row) for row in rows if len(row) > 1)
        if not widths:
            continue
        width, row_count = max(widths.items(), key=lambda item: (item[1], item[0]))
        cells = [cell for row in rows if len(row) == width for cell in row]
        others = set(SEPARATORS.values()) - {separator, " "}
        intact = sum(1 for cell in cells if others.isdisjoint(cell) or is_number(cell))
        share = row_count / len(rows)
        if separator == " ":
            share /= 2  # Spaces also occur within values.
        score = (round(share * intact / len(cells), 3), share, width)
        if score > best:
            best, best_separator = score, separator
    return best_separator


def is_number(cell: str) -> bool:
    """Return whether a cell is a number in any notation, with or without a unit."""
    if _DIGITS.fullmatch(cell):  # Fast path for the common case.
        return True
    bare = split_unit(cell)[0]
    return parse_number(bare, ".") is not None or parse_number(bare, ",") is not None


def find_header(
    rows: Sequence[Sequence[str]],
    separator: str,
    header: bool | None,
    *,
    quoted: bool = False,
    header_row: int | None = None,
) -> Layout:
    """Locate the header and the start of the data in a table's first rows.

    Data starts at the first row with numbers, dates or booleans in the columns where most rows
    have them. The header is the fullest row above that. Rows above the header are titles, and rows
    below it are units.

    Args:
        rows: The first rows, including blank ones.
        separator: The separator that they were split at.
        header: Whether there is a header, if the user specified that.
        quoted: Whether the first line starts with a quote.
        header_row: The row with the names, from 1; None detects it.

    Raises:
        TableError: If there are fewer names than columns, or `header_row` is empty.
    """
    if header_row is not None:
        rows, header = _without_titles(rows, header_row), True
    width = max(Counter(len(row) for row in rows if any(row)).items(), key=lambda e: (e[1], e[0]))[
        0
    ]
    full = [row for row in rows if len(row) >= width and any(row)]
    bulk = [[row[at] for row in full[len(full) // 2 :]] for at in range(width)]
    first = next(at for at, row in enumerate(rows) if any(row))
    for is_value in (_is_number_or_date, _is_yes_no):  # a column may be called x, y, t or no
        values = [at for at, cells in enumerate(bulk) if _majority_match(cells, is_value)]
        if values:
            break
    if values:
        data = next(
            (at for at, row in enumerate(rows) if _is_data(row, width, values, is_value)), first + 1
        )
    else:  # Only words: the first full row is the header.
        data = 1 + max(range(first, len(rows)), key=lambda at: (_filled(rows[at], width), -at))
    if header is False or (header is None and data == first):
        data = _first_row(rows, range(first, data), width, values)
        names = tuple(str(at) for at in range(1, width + 1))
        return Layout(separator, names, ("",) * width, data, doubtful=header is None)
    if data == first:  # names that are numbers, such as years
        data = first + 1
    about_device = data - first > 1 and rows[first][0] in _LOGGERS
    above = [first] if header_row else range(first + about_device, data)
    names_at = max(above, key=lambda at: (*_header_score(rows[at], width), -at))
    if values:  # one odd cell in the first row of data does not make it a line of units
        below = range(names_at + 1, data)
        months = [n for n, cells in enumerate(bulk) if _majority_match(cells, is_month)]
        odd = (
            at
            for at in below
            if any(is_value(rows[at][n]) for n in values if n < len(rows[at]))
            or any(is_month(rows[at][n]) for n in months if n < len(rows[at]))
        )
        data = next(odd, data)
        data = _end_of_header(_without_copies(rows, names_at, data), names_at, data, values)
    else:
        data = names_at + 1
    named = rows[names_at]
    if separator == " ":
        named, width = _spaced_names(named, width)
    named = _complete_names(named, rows[data:], width, quoted=quoted)
    names, units, *more = [
        tuple(normalize_nfc(cell.strip()) for cell in [*row, *[""] * width][:width])
        for row in [named, *rows[names_at + 1 : data], []]
    ]
    units = tuple("" if _NO_UNIT.fullmatch(unit) else unit for unit in units)
    if len({*names} - {""}) < sum(map(bool, names)):
        joined = zip(names, units, *more, strict=True)  # pandas' names of several levels
        names, units = tuple(" ".join(filter(None, levels)) for levels in joined), ("",) * width
    return Layout(separator, names, units, data, unit_rows=data - names_at - 1)


def _without_titles(rows: Sequence[Sequence[str]], header_row: int) -> list[Sequence[str]]:
    """Blank out the rows above the header."""
    if not (0 < header_row <= len(rows) and any(rows[header_row - 1])):
        raise TableError(f"row {header_row} has no column names; correct --header-row")
    return [*[()] * (header_row - 1), *rows[header_row - 1 :]]


def strip_comment_mark(
    layout: Layout, rows: Sequence[Sequence[str]], known: Collection[str]
) -> Layout:
    """Remove the # that `numpy.savetxt` puts before a header. Names in `known` take precedence."""
    first, *others = layout.names
    bare = first.removeprefix("#").strip()
    if not bare or bare == first or first in known or bare in others:
        return layout
    cells = (cell for row in rows[layout.skipped : layout.skipped + 1] for cell in row)
    is_array = _COMMENT_MARK.match(first) and all(is_number(c) or is_missing(c) for c in cells)
    return replace(layout, names=(bare, *others)) if is_array or bare in known else layout


def _filled(row: Sequence[str], width: int) -> int:
    """Count a row's non-empty cells, allowing a blank top-left cell above a column of row names."""
    is_corner_blank = width > _TOO_FEW and len(row) >= width and all(row[1:width])
    return width if is_corner_blank else min(width, sum(map(bool, row)))


def _first_row(
    rows: Sequence[Sequence[str]], above: range, width: int, values: Sequence[int]
) -> int:
    """Return the index of a headerless table's first row, whose numbers may all be missing."""
    for at in above:
        row = rows[at]
        is_row = len(row) >= width and sum(map(bool, row)) > (
            at == above.start and width > _TOO_FEW
        )
        if is_row and all(is_missing(row[column]) for column in values):
            return at
    return above.stop


def _without_copies(rows: Sequence[Sequence[str]], start: int, end: int) -> list[Sequence[str]]:
    """Return the rows without later copies of the header in ``rows[start:end]``."""
    kept, header = list(rows[:end]), list(rows[start:end])
    for row in rows[end:]:
        kept.append(row)
        if len(kept) - len(header) >= end and kept[-len(header) :] == header:
            del kept[-len(header) :]
    return kept


def _end_of_header(
    rows: Sequence[Sequence[str]], names_at: int, data: int, values: Sequence[int]
) -> int:
    """Return the index of the first data row, skipping extra header lines such as units.

    Lines in between hold units or further names, unless there are too many of them, they have
    nothing above the numbers, or one of their cells occurs again in its column.
    """
    between = [at for at in range(names_at + 1, data) if any(rows[at])]
    named = [at for at, name in enumerate(rows[names_at]) if name.strip()]
    for at in between:
        row = rows[at]
        filled = [n for n in named if n < len(row) and not is_missing(row[n])]
        filled = [n for n in filled if not _NO_UNIT.fullmatch(row[n].strip())]
        repeats = any(
            n < len(later) and later[n] == row[n] for later in rows[data:] for n in filled
        )
        if repeats or (filled and len(row) > max(values) and {*values}.isdisjoint(filled)):
            return at
    return between[0] if len(between) > _MAX_HEADER_LINES else data


def _spaced_names(names: Sequence[str], width: int) -> tuple[Sequence[str], int]:
    """Return the column names and column count of a space-separated table.

    Trailing spaces add no column, and a surplus word is not dropped: either would shift cells.
    """
    names = [*names]
    padding = 0
    while names and not names[-1]:
        names.pop()
        padding += 1
    if names[:1] == ["#"] and len(names) + padding > width:  # as numpy.savetxt writes it
        del names[0]
    return names, len(names) if padding else max(width, len(names))


def _complete_names(
    names: Sequence[str], rows: Sequence[Sequence[str]], width: int, *, quoted: bool
) -> Sequence[str]:
    """Return the column names, adding a blank one for the row-name column that R leaves unnamed.

    Raises:
        TableError: If names are missing and it is unclear which.
    """
    full = [row for row in rows if len(row) == width]
    if len(names) >= width or not full or not all(row[-1] for row in full):
        return names
    are_rows = len({row[0] for row in full}) == len(full)
    if quoted and len(names) == width - 1 and are_rows:
        return ["", *names]
    raise TableError(
        f"the header has {len(names)} names ({', '.join(names)}), but there are {width} columns: "
        "name every column, and put cells that contain the separator in double quotes"
    )


def _is_data(
    row: Sequence[str], width: int, values: Sequence[int], is_value: Callable[[str], bool]
) -> bool:
    """Return whether a row is data, with values in most value columns, rather than a title line."""
    cells = [row[at] for at in values if at < len(row)]
    is_whole = len(row) >= width or 2 * len(cells) > len(values)
    return is_whole and _majority_match(cells, is_value)


def _header_score(row: Sequence[str], width: int) -> tuple[bool, bool, int]:
    """Score a row as a header candidate: not a comment, not wider than the data, no empty cells."""
    filled = sum(map(bool, row))
    is_comment = bool(row) and row[0].startswith("#") and (row[0] != "#" or filled != width)
    return not is_comment, filled <= width, min(width, filled)


def is_first_row_header_containing(rows: Sequence[Sequence[str]], name: str) -> bool:
    """Return whether the first row, though it looks like data, is a header containing `name`.

    A word is a column name if there are numbers below it. A number is one if the row counts the
    columns from 0, as pandas does for unnamed columns.
    """
    first, *below = ([cell.strip() for cell in row] for row in rows if any(row))
    if not name or name not in first:
        return False
    if is_number(name):
        counted = first if first[0] else first[1:]  # The cell above the row index is blank.
        return len(counted) > _TOO_FEW and counted == [str(at) for at in range(len(counted))]
    at = first.index(name)
    return _majority_match([row[at] for row in below if at < len(row)], is_number)


def _majority_match(cells: Sequence[str], is_value: Callable[[str], bool]) -> bool:
    """Return whether most non-missing cells satisfy `is_value`."""
    filled = [cell for cell in cells if not is_missing(cell)]
    return sum(map(is_value, filled)) > _MAJORITY * len(filled)


def _is_number_or_date(cell: str) -> bool:
    text = cell.strip()  # Months are common as column names.
    return is_number(cell) or (is_date(text) and not is_month(text)) or is_time(text)


def _is_yes_no(cell: str) -> bool:
    return cell.strip().lower() in YES_NO
