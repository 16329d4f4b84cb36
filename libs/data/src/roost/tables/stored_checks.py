"""The checks that every import runs on what it stored (rules DATASET-050 and DATASET-051).

The phone page has the same checks; ``specs/vectors/import-checks.json`` tests both.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from roost.wire.name_lists import quote_names
from roost.wire.notes import Note

_MIN_ROWS: Final = 20
_MANY_COLUMNS: Final = 32
"""Wider data, such as pixels or indicators, normally has some constant columns."""
_PERIODS: Final = ("year", "month", "day")
"""Columns that are constant in any short recording."""
_FAR_VALUE, _FAR_COLUMN = 100, 10
"""The suspicious distance from a model's mean in standard deviations: of one value, and of all."""
_FILL_VALUE: Final = 1e30
FLAT_LEVELS: Final = 16
"""The range of 8-bit levels up to which an image has almost no contrast."""
_MIN_PIXELS: Final = 64
_EXCERPT: Final = 40
_CHECKED_CHARACTERS: Final = 4096
_GARBLED: Final = re.compile(
    r"[\x00\ufffd]|Ã[\xa1-\xaa\xac-\xba\xbc]|â€|(?:[ÐÑ][^\x00-\x7f]){3}"
    r"|([\xa1-\xff])(?!\1)[\xa1-\xff]{5}"
)
"""Matches undecodable bytes, and UTF-8 or another script that was read as Windows-1252."""
_NESTED: Final = re.compile(r"""\s*(?:(?:\[\s*)?\{\s*["'][^"']*["']\s*:|\[["'][^"']*["'][,\]])""")
_UNSPACED: Final = re.compile(r"[\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff]{20}")
"""Matches several words of Thai, Lao, Burmese or Khmer, which are written without spaces."""


class Finding(NamedTuple):
    """A sign that the stored samples are not what their owner intended."""

    code: str
    text: str

    def to_note(self) -> Note:
        """Return the finding as a warning for the user."""
        return Note.warning(self.text)


class ValueRange(NamedTuple):
    """The extremes of a numeric column, and the number of its values."""

    name: str
    low: float
    high: float
    rows: int


@dataclass
class StoredSummary:
    """The properties of stored samples that the checks need, in constant memory per column.

    Attributes:
        columns: The numeric columns.
        is_scaled: Whether they were standardized with a model's means and deviations.
        training_classes: The classes of the training samples.
        held_out_classes: The classes of the held-out samples; empty if the import holds none out.
        splits_words: Whether the tokenizer needs spaces between words.
    """

    columns: Sequence[ValueRange] = ()
    is_scaled: bool = False
    training_classes: Collection[str] = ()
    held_out_classes: Collection[str] = ()
    splits_words: bool = False
    _images: Counter[str | None] = field(default_factory=Counter)
    _flat_images: Counter[str | None] = field(default_factory=Counter)
    _texts: int = 0
    _nested_texts: int = 0
    _excerpts: dict[str, str] = field(default_factory=dict)

    def add_image(self, pixels: Collection[int], label: str | None = None) -> None:
        """Record the 8-bit values of an image, and its class if it has one."""
        if len(pixels) >= _MIN_PIXELS:
            levels = set(pixels)
            self._images[label] += 1
            self._flat_images[label] += max(levels) - min(levels) <= FLAT_LEVELS

    def add_text(self, text: str) -> None:
        """Record the start of a document, or a name."""
        text = text[:_CHECKED_CHARACTERS]
        self._texts += 1
        if _NESTED.match(text):
            self._nested_texts += 1
            self._excerpts.setdefault("nested", text[:_EXCERPT])
        for code, pattern in (("garbled", _GARBLED), ("unspaced", _UNSPACED)):
            if code not in self._excerpts and (match := pattern.search(text)):
                self._excerpts[code] = text[max(0, match.start() - _EXCERPT // 2) :][:_EXCERPT]

    def check(self) -> list[Finding]:
        """Return the findings; there are none for ordinary data."""
        return [*self._check_values(), *self._check_classes(), *self._check_media()]

    def _check_values(self) -> Iterator[Finding]:
        constant = [c.name for c in self.columns if c.low == c.high and c.rows >= _MIN_ROWS]
        constant = [name for name in constant if name.lower() not in _PERIODS]
        if constant and len(self.columns) <= max(_MANY_COLUMNS, len(constant)):
            yield Finding("constant", f"every row has the same value in {quote_names(constant)}")
        if extreme := [column for column in self.columns if self._is_extreme(column)]:
            peak = max((value for c in extreme for value in (c.low, c.high)), key=abs)
            unit = " standard deviations from the model's mean" if self.is_scaled else ""
            yield Finding(
                "extreme",
                f"values in {quote_names([c.name for c in extreme])} reach {peak:.3g}{unit}; "
                "check their unit, and name any missing-value marker with --missing",
            )

    def _is_extreme(self, column: ValueRange) -> bool:
        farthest, nearest = max(-column.low, column.high), max(column.low, -column.high)
        if self.is_scaled:
            return farthest > _FAR_VALUE or nearest > _FAR_COLUMN
        return farthest >= _FILL_VALUE

    def _check_classes(self) -> Iterator[Finding]:
        training, held_out = set(self.training_classes), set(self.held_out_classes)
        if names := quote_names(sorted(held_out - training)):
            yield Finding(
                "untrained",
                f"all samples of {names} are held out, so none is trained on; add training samples",
            )
        if held_out and (names := quote_names(sorted(training - held_out))):
            yield Finding(
                "unevaluated",
                f"no sample of {names} is held out, so the accuracy covers only the other classes",
            )

    def _check_media(self) -> Iterator[Finding]:
        flat, images = self._flat_images, self._images
        if 2 * flat.total() > images.total():
            yield Finding(
                "flat", f"{flat.total()} of {images.total()} stored images have almost no contrast"
            )
        elif blank := [label for label in images if label and 2 * flat[label] > images[label]]:
            yield Finding("flat", f"most images of {quote_names(blank)} have almost no contrast")
        if excerpt := self._excerpts.get("garbled"):
            yield Finding(
                "garbled",
                f"{excerpt!r} contains a corrupt character; specify the file's encoding with "
                "--encoding NAME, or export it again as UTF-8",
            )
        if 2 * self._nested_texts > self._texts:
            yield Finding(
                "nested",
                f"texts such as {self._excerpts['nested']!r} are stored with their brackets and "
                "keys; put the plain text in a column, and select it with --text",
            )
        if self.splits_words and (excerpt := self._excerpts.get("unspaced")):
            yield Finding(
                "unspaced",
                f"{excerpt!r} has no spaces between its words, so each phrase becomes one token; "
                "use --tokenizer bytes for this language",
            )
