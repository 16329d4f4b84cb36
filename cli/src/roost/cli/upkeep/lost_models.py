"""Versions of models that the model server lists, and whose files are gone or damaged."""

import json
import os
import sqlite3
from pathlib import Path
from typing import Final, NamedTuple

from roost.chassis.blobs import file_sha256
from roost.chassis.store import reading
from roost.cli.upkeep.contents import DATABASE
from roost.model_server.core.states import file_name

SERVICE: Final = "model-server"
_READ_BYTES: Final = 2**30
"""So much of the newest versions is compared with its digest; of older ones, the size."""
_NAMED: Final = 3


class Lost(NamedTuple):
    """Files that are not what was stored.

    Attributes:
        folder: Where they belong.
        names: Each with what is the matter, the newest first.
    """

    folder: Path
    names: tuple[str, ...]

    def __str__(self) -> str:
        more = len(self.names) - _NAMED
        return ", ".join(self.names[:_NAMED]) + (f", and {more} more" if more > 0 else "")


def find(root: Path) -> Lost | None:
    """Compare the model server's files in a state folder with its store; None: all is there."""
    folder, left, wrong = root / SERVICE / "models", _READ_BYTES, {}
    for name, (size, sha256) in _stored(root).items():
        file, left = folder / name, left - size
        if not os.path.lexists(file):
            wrong[name] = "is gone"
        elif not _is_whole(file, size, sha256 if left >= 0 else None):
            wrong[name] = "is damaged"
    # A running server may have removed an old version meanwhile.
    still = _stored(root) if wrong else {}
    names = tuple(f"{name} {what}" for name, what in wrong.items() if name in still)
    return Lost(folder, names) if names else None


def _is_whole(file: Path, size: int, sha256: str | None) -> bool:
    try:
        return file.stat().st_size == size and (sha256 is None or sha256 == file_sha256(file))
    except PermissionError:
        return True  # it is another user's
    except OSError:
        return False


def _stored(root: Path) -> dict[str, tuple[int, str]]:
    """Size and digest by the name of each file, the newest first; none without a store to read."""
    try:
        with reading(root / SERVICE / DATABASE) as database:
            rows = database.execute("SELECT body FROM entities WHERE kind='version'").fetchall()
    except sqlite3.Error:
        return {}
    versions = sorted((json.loads(body) for (body,) in rows), key=lambda each: -each["version"])
    return {
        file_name(each["name"], each["version"], each["form"]): (each["size"], each["sha256"])
        for each in versions
        if each["released"]
    }
