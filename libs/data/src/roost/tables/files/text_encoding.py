"""Detecting the text encoding of a file."""

import codecs
from collections.abc import Collection
from pathlib import Path
from typing import Final

from roost.tables.diagnostics import TableError
from roost.tables.files.code_pages import rank_code_pages
from roost.tables.files.unsupported_formats import SIGNATURE_BYTES, reject_binary_format
from roost.tables.parsing.categories import normalize_nfc

REPLACEMENT_CHARACTER: Final = "\ufffd"
"""The replacement character, which stands for bytes that cannot be decoded."""

_BOMS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),  # Before UTF-16, whose BOM is a prefix of this one.
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_ESCAPES: Final = ((b"\x1b$B", "iso2022_jp"), (b"\x1b$)C", "iso2022_kr"))
"""The signatures of 7-bit encodings, which are also valid UTF-8."""
_CHUNK_BYTES: Final = 1 << 17
_SAMPLE_BYTES: Final = 1 << 15
"""The number of bytes of non-ASCII lines to sample when guessing a code page."""
_MANY: Final = 0.1


class UnknownEncodingError(TableError):
    """A text is implausible in every code page that Roost detects."""


def find_encoding(path: Path, known: Collection[str] = ()) -> str:
    """Return a file's encoding: from its BOM, else UTF-8 if it is valid, else a guess.

    Args:
        path: The file.
        known: Column names, or other words that the file should contain.

    Raises:
        TableError: If the file is not text.
        OSError: If the file cannot be read.
    """
    with path.open("rb") as file:
        start = file.read(SIGNATURE_BYTES)
        for mark, encoding in _BOMS:
            if start.startswith(mark):
                return encoding
        reject_binary_format(start, path.name)
        wide = _detect_utf16(start)
        if wide:
            return wide
        if b"\0" in start:
            message = f"{path.name} is not a text file: it contains NUL bytes"
            raise TableError(
                f"{message}. Save its table as CSV, or copy it again if it was truncated"
            )
        for escape, encoding in _ESCAPES:
            if escape in start and _can_decode(path, encoding):
                return encoding
        decoder = codecs.getincrementaldecoder("utf-8")()
        chunk = start
        try:
            while chunk:
                decoder.decode(chunk)
                chunk = file.read(_CHUNK_BYTES)
            decoder.decode(b"", final=True)
        except UnicodeDecodeError:
            return "utf-8" if _is_damaged(path) else _guess_code_page(path, known)
    return "utf-8"


def _guess_code_page(path: Path, known: Collection[str]) -> str:
    """Guess a file's code page from its non-ASCII lines."""
    sample = bytearray()
    with path.open(encoding="latin-1") as file:  # Keeps the bytes, and splits at any line ending.
        while len(sample) < _SAMPLE_BYTES and (line := file.readline(_SAMPLE_BYTES)):
            if not line.isascii():
                sample += line.encode("latin-1")
    pages = rank_code_pages(bytes(sample), [normalize_nfc(word) for word in known])
    if not pages:
        raise UnknownEncodingError(
            f"cannot detect the encoding of {path.name}; specify it with --encoding NAME, or save "
            "the file as UTF-8"
        )
    return next((page for page in pages if _can_decode(path, page)), pages[0])


def _can_decode(path: Path, encoding: str) -> bool:
    try:
        check_encoding(path, encoding)
    except TableError:
        return False
    return True


def _is_damaged(path: Path) -> bool:
    """Return whether a file is UTF-8 with a few bad bytes: most non-ASCII letters decode."""
    damaged = letters = 0
    with path.open(encoding="utf-8", errors="replace", newline="") as file:
        while piece := file.read(_CHUNK_BYTES):
            damaged += piece.count(REPLACEMENT_CHARACTER)
            letters += len(piece) - len(piece.encode("ascii", errors="ignore"))
    return damaged * 2 < letters


def check_encoding(path: Path, encoding: str) -> None:
    """Check that a file can be decoded with an encoding.

    Raises:
        TableError: If the encoding is unknown, or some bytes are invalid in it.
        OSError: If the file cannot be read.
    """
    try:
        with path.open("rb") as file:
            decoder = codecs.getincrementaldecoder(encoding)()
            while chunk := file.read(_CHUNK_BYTES):
                decoder.decode(chunk)
    except LookupError as error:
        raise TableError(f"{path.name}: unknown encoding {encoding!r}") from error
    except UnicodeDecodeError as error:
        message = f"{path.name} is not valid {encoding}: specify its encoding with --encoding"
        raise TableError(message) from error


def _detect_utf16(start: bytes) -> str:
    """Detect UTF-16 without a BOM by zeros in only odd or only even bytes; else return ""."""
    half = len(start) // 2
    if not half:
        return ""
    even, odd = start[0::2].count(0) / half, start[1::2].count(0) / half
    if odd > _MANY and even == 0:
        return "utf-16-le"
    if even > _MANY and odd == 0:
        return "utf-16-be"
    return ""
