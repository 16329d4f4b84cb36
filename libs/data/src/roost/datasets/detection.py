"""Recognizing which kind of data some files hold."""

import re
from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from typing import Final

from roost.datasets.directories import walk_files
from roost.datasets.errors import DatasetError
from roost.datasets.images import has_image_suffix
from roost.datasets.text import has_table_suffix, has_text_suffix
from roost.datasets.text_files import read_chunks
from roost.datasets.unsupported_images import reject_dicom
from roost.tables import ReadOptions, TableError
from roost.tables.inference.reader import detect_format

_FILES_EXAMINED: Final = 1000
_PROSE_SUFFIXES: Final = (".txt", ".text", ".md", ".markdown", ".rst")
_LONG_LINE: Final = 5000
_MESSAGE: Final = re.compile(
    r"\W{0,2}\d[\d./-]{5,10},? \d\d?[:.]\d\d[\d:.]*(?:\s?[ap]\.?\s?m\.?)?(?:\]| -) [^:]{1,60}: ",
    re.IGNORECASE,
)
"""Matches the time and the author at the start of a line in an exported chat."""


def detect_kind(paths: Sequence[Path]) -> str:
    """Return `image`, `text` or `table`.

    Raises:
        DatasetError: If a directory has neither images nor text files.
        OSError: If a file cannot be read.
    """
    first = paths[0]
    if first.is_dir():
        files = list(islice(walk_files(first), _FILES_EXAMINED))
        images, texts = (sum(map(test, files)) for test in (has_image_suffix, has_text_suffix))
        if not images:
            reject_dicom(first)
        if not images + texts:
            tables = "; import tables one by one" if any(map(has_table_suffix, files)) else ""
            raise DatasetError(f"{first} has no images or text files{tables}")
        return "image" if 2 * images >= texts else "text"  # Images may each have a caption.
    if has_image_suffix(first):
        return "image"
    if len(paths) > 1:
        return "table" if has_table_suffix(first) else "text"
    return "text" if first.suffix.lower() in _PROSE_SUFFIXES and _is_prose(first) else "table"


def _is_prose(path: Path) -> bool:
    """Return whether a file has no columns, or none but words that spaces or commas separate."""
    try:
        if _starts_as_prose(next(read_chunks(path))):
            return True
        form = detect_format(path, ReadOptions(), only=frozenset())
    except TableError:
        return True
    has_values = any(column.kind not in ("words", "text", "empty") for column in form.columns)
    return not has_values and (len(form.columns) == 1 or form.layout.separator in " ,")


def _starts_as_prose(text: str) -> bool:
    """Recognize chats and long paragraphs, in which each word would be examined as a column."""
    lines = text.strip().splitlines() or [""]
    if 3 * sum(bool(_MESSAGE.match(line)) for line in lines) > len(lines):
        return True
    is_words = 10 * len(re.findall(r"[\d\t;|]|,\S", text)) < len(text)
    return is_words and max(map(len, lines)) > _LONG_LINE and "\t" not in lines[0]
