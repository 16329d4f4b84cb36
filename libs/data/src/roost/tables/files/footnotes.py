"""Separating a sheet's table from the footnotes below it."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from roost.tables.diagnostics import AmbiguityQuestion, AmbiguousTableError, ImportNote


@dataclass
class FootnoteFilter:
    """A filter for the last rows of a sheet that have text in the first column and nothing else.

    Attributes:
        file: The workbook's name, for messages.
        answer: `skip` or `keep`; None skips them below a blank row, and otherwise asks.
        notes: Receives a note about the skipped rows.
        skipped: The number of these rows.
    """

    file: str
    answer: str | None
    notes: list[ImportNote]
    skipped: int = 0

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
        self.skipped = len(texts)
        text = f"rows skipped as footnotes: {len(texts)}, first {first}"
        self.notes.append(ImportNote(text, "--footnotes keep"))
        yield from (row for row in tail if not any(row))
