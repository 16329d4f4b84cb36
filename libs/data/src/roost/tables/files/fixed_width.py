"""Detection of fixed-width tables, whose columns are aligned with spaces."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from roost.tables.files.layout_detection import FixedWidth, is_number
from roost.tables.parsing.dates import is_date

_MAX_TITLES: Final = 20
"""The maximum number of title lines above the header."""
_CHECKED_LINES: Final = 1000
"""The number of lines whose cells are checked for plausibility. Positions come from all lines."""
_OCCUPIED: Final = bytes(byte not in b" \r\n" for byte in range(256))


@dataclass(slots=True)
class _Span:
    """A range of character positions with text in the header line, in the rows, or in both."""

    start: int
    end: int
    named: bool
    filled: bool

    def absorb(self, other: "_Span") -> None:
        self.start, self.end = min(self.start, other.start), max(self.end, other.end)
        self.named, self.filled = self.named or other.named, self.filled or other.filled


def find_fixed_width(sample: Sequence[str], lines: Iterable[str]) -> FixedWidth | None:
    """Return the column positions of a fixed-width table, or None if the file is not one.

    Columns are separated by positions that are blank in every line of the file.

    Args:
        sample: The first lines of the file.
        lines: All lines of the file; only read if the sample could be aligned.
    """
    content = [(at, line.rstrip()) for at, line in enumerate(sample) if FixedWidth.has_cells(line)]
    content = content[:_CHECKED_LINES]
    texts = [line for _, line in content]
    if not any("  " in line for line in texts):
        return None
    is_regular = len({len(line.split()) for line in texts}) == 1
    headers = content[: 1 if is_regular else _MAX_TITLES + 1]
    below = _occupied(line for at, line in enumerate(lines) if at > headers[-1][0])
    for index, (at, header) in enumerate(headers):
        if index and any(map(is_number, header.split())):
            continue  # a row of data: the header above it is not aligned
        body = below | _occupied(line for _, line in headers[index + 1 :])
        starts = _column_starts(_spans(_occupied([header]), body), texts[index + 1 :])
        if starts and _is_plausible(layout := FixedWidth(starts, at), texts[index:]):
            return layout
    return None


def _occupied(lines: Iterable[str]) -> int:
    """Return a mask with one byte per position, which is 1 where any line has text."""
    mask = 0
    for line in filter(FixedWidth.has_cells, lines):
        mask |= int.from_bytes(line.encode("ascii", "replace").translate(_OCCUPIED), "little")
    return mask


def _spans(header: int, body: int) -> list[_Span]:
    size = ((header | body).bit_length() + 7) // 8
    names, cells, both = (mask.to_bytes(size, "little") for mask in (header, body, header | body))
    return [
        _Span(*run.span(), 1 in names[slice(*run.span())], 1 in cells[slice(*run.span())])
        for run in re.finditer(b"\x01+", both)
    ]


def _column_starts(spans: list[_Span], rows: Sequence[str]) -> tuple[int, ...]:
    """Return each column's start position by merging text spans; empty if that is ambiguous."""
    for span in sorted(spans, key=lambda span: span.named):  # values first, then names
        if not (span.named and span.filled) and (owner := _owner(span, spans, rows)):
            owner.absorb(span)
            spans.remove(span)
    for left, right in pairwise([*spans]):  # a left-aligned name above right-aligned numbers
        if not left.filled and not right.named:
            right.absorb(left)
            spans.remove(left)
    if len(spans) <= 1 or not all(span.named for span in spans[1:]):  # the first may be an index
        return ()
    return (0, *(span.start for span in spans[1:]))


def _owner(span: _Span, spans: Sequence[_Span], rows: Sequence[str]) -> _Span | None:
    """Return the adjacent column, one space away, that a span of text is part of, or None."""
    left = next((other for other in spans if other.end + 1 == span.start), None)
    right = next((other for other in spans if span.end + 1 == other.start), None)
    if span.named:  # between columns that are one space apart, it is an empty column
        is_tight = any(a.end + 1 == b.start and a.filled and b.filled for a, b in pairwise(spans))
        return None if is_tight else left or right
    if right and any(is_date(row[span.start : right.end].strip()) for row in rows):
        return right
    if span is spans[0]:  # row names are distinct, unlike the first words of right-aligned values
        is_index = len({row[: span.end] for row in rows}) == len(rows)
        return None if is_index else right
    if left and right and right.named:
        return _nearer(span, left, right, rows)
    return left or right


def _nearer(span: _Span, left: _Span, right: _Span, rows: Sequence[str]) -> _Span | None:
    """Return the neighboring column that a span of text continues, or None if either could."""
    filled = [row for row in rows if row[span.start : span.end].strip()]
    touches_left = all(row[left.end - 1 : span.start + 1].count(" ") == 1 for row in filled)
    touches_right = all(row[span.end - 1 : right.start + 1].count(" ") == 1 for row in filled)
    before = [row[left.start : left.end].strip() for row in filled]
    if len(filled) < len(rows) and all(is_number(cell) or is_date(cell) for cell in before):
        touches_left = False  # only a unit follows a number, and it would be in every row
    if touches_left == touches_right:
        return None
    return left if touches_left else right


def _is_plausible(layout: FixedWidth, lines: Sequence[str]) -> bool:
    """Check that no detected fixed-width column is really several misaligned columns."""
    if not any("  " in line for line in lines):
        return False
    for name, *cells in zip(*map(layout.split, lines), strict=True):
        if any("  " in cell or "\t" in cell or cell.startswith('"') for cell in (name, *cells)):
            return False
        words = [cell.split() for cell in cells if cell and not is_date(cell)]
        if any(len(cell) > 1 and all(map(is_number, cell)) for cell in words):
            return False
        count = len(name.split())
        joined = sum(len(cell) == count and any(map(is_number, cell)) for cell in words)
        if count > 1 and 2 * joined > len(words):
            return False
    return True
