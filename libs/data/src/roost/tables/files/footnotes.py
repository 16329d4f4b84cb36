"""Separating a table from the footnotes below it."""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from roost.tables.diagnostics import AmbiguityQuestion, AmbiguousTableError, ImportNote
from roost.tables.files.layout_detection import Layout, is_number
from roost.tables.files.row_source import RowSource

_END_BYTES: Final = 1 << 14
_GAP: Final = re.compile(rb"\n[ \t,;|]*\n")


@dataclass
class FootnoteFilter:
    """A filter for the last rows of a table that have text in the first column and nothing else.

    Attributes:
        file: The workbook's name, for messages.
        answer: `skip` or `keep`; None skips them below a blank row, and otherwise asks.
        notes: Receives a note about the skipped rows.
        skipped: The number of these rows.
        blank: The number of blank lines that were removed with them from a text file.
    """

    file: str
    answer: str | None
    notes: list[ImportNote]
    skipped: int = 0
    blank: int = 0

    def apply(self, rows: Iterable[Sequence[Any]]) -> Iterator[Sequence[Any]]:
        """Yield the rows without the footnotes.

        Raises:
            AmbiguousTableError: If they could also be rows with missing values.
        """
        tail: list[Sequence[Any]] = []
        has_table = False
        for row in rows:
            is_full = any(cell != "" for cell in row[1:])
            has_table = has_table or is_full
            tail.append(row)
            if is_full or not has_table or (row and not isinstance(row[0], str)):
                yield from tail
                tail.clear()
        texts = [row[0] for row in tail if any(row)]
        if not texts or self.answer == "keep":
            yield from tail
            return
        first = repr(texts[0][:60])
        if self.answer is None and any(tail[0]):
            text = f"the last rows, from {first} on, have only a first cell and may be footnotes"
            question = AmbiguityQuestion(text, ("--footnotes skip", "--footnotes keep"))
            raise AmbiguousTableError(self.file, [question])
        self._report(texts)
        yield from (row for row in tail if not any(row))

    def copy_without_footnotes(self, source: RowSource, layout: Layout, target: Path) -> bool:
        """Copy a delimited file up to its footnotes, and return whether it has any.

        The last row of a truncated file also lacks cells. Footnotes therefore follow the only
        blank line among the rows or, if the answer is `skip`, end with a line break.
        """
        width, may_skip = len(layout.names), self.answer == "skip" and _ends_line(source.path)
        tail: list[tuple[int, str]] = []
        has_rows = has_gap = False
        for line, row in source.iter_raw_rows(layout):
            is_text = not any(map(str.strip, row[1:])) or (may_skip and len(row) < width)
            if is_text and not (row and is_number(row[0])):
                tail.append((line, layout.separator.join(row).strip(f"{layout.separator} \t")))
            else:
                has_gap |= has_rows and not all(text for _, text in tail)
                has_rows, tail = True, []
        tail_length = len(tail)
        while tail and not tail[-1][1]:
            tail.pop()
        start = next((at for at, (_, text) in enumerate(tail) if not text), None)
        if not (has_rows and tail and (may_skip or not (start is None or has_gap))):
            return False
        tail = tail[start:]
        source.copy_first_lines(tail[0][0] - 1, target)
        self._report([text for _, text in tail if text])
        self.blank = tail_length - (start or 0) - self.skipped
        return True

    def _report(self, texts: Sequence[str]) -> None:
        self.skipped = len(texts)
        text = f"rows skipped as footnotes: {len(texts)}, first {texts[0][:60]!r}"
        self.notes.append(ImportNote(text, "--footnotes keep"))


def may_have_footnotes(path: Path, answer: str | None) -> bool:
    """Return whether a text file needs the search for footnotes, judging by its last bytes."""
    return answer == "skip" if answer else bool(_GAP.search(_read_end(path).rstrip(b" \t,;|\n")))


def _ends_line(path: Path) -> bool:
    return _read_end(path).endswith(b"\n")


def _read_end(path: Path) -> bytes:
    """Return a file's last bytes with plain line breaks, and without the zeros of UTF-16."""
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - _END_BYTES))
        return re.sub(rb"\r\n?", b"\n", file.read().replace(b"\0", b""))
