"""Reading text files in any encoding, in bounded memory."""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from roost.datasets.errors import DatasetError
from roost.tables import TableError
from roost.tables.files.text_encoding import UnknownEncodingError, check_encoding, find_encoding

_CHUNK_CHARACTERS: Final = 1 << 16


def detect_encoding(path: Path, requested: str | None = None) -> str:
    """Return a text file's encoding, as the table importer detects it.

    Raises:
        TableError: If the file is not plain text, or not in the requested encoding.
    """
    if requested:
        check_encoding(path, requested)
        return requested
    try:
        return find_encoding(path)
    except UnknownEncodingError:
        raise
    except TableError as error:
        raise DatasetError(
            f"{path.name} is not plain text; save it as a UTF-8 text file"
        ) from error


def read_chunks(path: Path, encoding: str | None = None) -> Iterator[str]:
    """Yield a file's text in pieces that end between words. None detects the encoding."""
    with path.open(encoding=encoding or detect_encoding(path), errors="replace") as file:
        rest = ""
        while chunk := file.read(_CHUNK_CHARACTERS):
            text = rest + chunk
            end = max(text.rfind(" "), text.rfind("\n"))
            if end <= 0:  # no spaces, as in Chinese
                end = len(text)
            yield text[:end]
            rest = text[end:]
        yield rest
