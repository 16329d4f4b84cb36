"""Which encoding a file's text has."""

import codecs
import unicodedata
from collections.abc import Collection
from pathlib import Path
from typing import Final

from roost.tables.code_pages import rank_pages
from roost.tables.findings import TableProblem
from roost.tables.formats import START, check_start

#: What is read for a byte that the encoding does not have.
DAMAGED: Final = "\ufffd"

_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),  # before UTF-16, whose mark is its beginning
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_PIECE: Final = 1 << 17
#: Bytes of lines with letters beyond English that a guess takes.
_TELLING: Final = 1 << 15
_MANY: Final = 0.1


def find_encoding(path: Path, known: Collection[str] = ()) -> str:
    """Return the encoding of a text file: by its mark, else UTF-8 if all of it is, else a guess.

    Args:
        path: The file.
        known: Names of columns, or other words that should be in it.

    Raises:
        TableProblem: it is no text.
        OSError: it cannot be read.
    """
    with path.open("rb") as file:
        start = file.read(START)
        for mark, encoding in _MARKS:
            if start.startswith(mark):
                return encoding
        check_start(start, path.name)
        wide = _wide(start)
        if wide:
            return wide
        if b"\0" in start:
            told = f"{path.name} is no text: it holds binary zeros"
            raise TableProblem(f"{told}. Save its table as CSV, or copy it again if it was cut off")
        decoder = codecs.getincrementaldecoder("utf-8")()
        piece = start
        try:
            while piece:
                decoder.decode(piece)
                piece = file.read(_PIECE)
            decoder.decode(b"", final=True)
        except UnicodeDecodeError:
            return "utf-8" if _is_damaged(path) else _guessed(path, known)
    return "utf-8"


def _guessed(path: Path, known: Collection[str]) -> str:
    """Return the code page that the lines with letters beyond English speak for."""
    telling: list[bytes] = []
    with path.open("rb") as file:
        lines = (line for piece in file for line in piece.split(b"\r") if not line.isascii())
        while sum(map(len, telling)) < _TELLING and (line := next(lines, b"")):
            telling.append(line[:_TELLING])
    pages = rank_pages(b"\n".join(telling), [composed(word) for word in known])
    return next((page for page in pages if _is_text_of(path, page)), pages[0])


def _is_text_of(path: Path, encoding: str) -> bool:
    try:
        check_encoding(path, encoding)
    except TableProblem:
        return False
    return True


def _is_damaged(path: Path) -> bool:
    """Return whether a file is UTF-8 with a few bad bytes: most non-ASCII letters decode."""
    damaged = letters = 0
    with path.open(encoding="utf-8", errors="replace", newline="") as file:
        while piece := file.read(_PIECE):
            damaged += piece.count(DAMAGED)
            letters += len(piece) - len(piece.encode("ascii", errors="ignore"))
    return damaged * 2 < letters


def check_encoding(path: Path, encoding: str) -> None:
    """Refuse an encoding that a file contradicts.

    Raises:
        TableProblem: no encoding is called so, or some bytes mean nothing in it.
        OSError: it cannot be read.
    """
    try:
        with path.open("rb") as file:
            decoder = codecs.getincrementaldecoder(encoding)()
            while piece := file.read(_PIECE):
                decoder.decode(piece)
    except LookupError as problem:
        raise TableProblem(f"{path.name}: no encoding is called {encoding!r}") from problem
    except UnicodeDecodeError as problem:
        what = f"{path.name} is not {encoding}: name its encoding with --encoding"
        raise TableProblem(what) from problem


def composed(text: str) -> str:
    """Return a text with each accent in its letter, as most systems write it."""
    return text if text.isascii() else unicodedata.normalize("NFC", text)


def _wide(start: bytes) -> str:
    """Return UTF-16's name if only every other byte is zero, as in separators and digits."""
    half = len(start) // 2
    if not half:
        return ""
    even, odd = start[0::2].count(0) / half, start[1::2].count(0) / half
    if odd > _MANY and even == 0:
        return "utf-16-le"
    if even > _MANY and odd == 0:
        return "utf-16-be"
    return ""
