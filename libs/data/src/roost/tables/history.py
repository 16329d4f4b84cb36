"""The private record of a table's files, people and rows, which appends need (rule TABLE-033)."""

from __future__ import annotations

import hashlib
import json
import os
import secrets
import shutil
import sqlite3
import sys
from array import array
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

from roost.tables import folder as files
from roost.tables.diagnostics import TableError

DIFFERENCING_NOTICE: Final = "differencing-notice"
"""The file that exists once the owner has been warned about analyses before and after an append."""
_LOCK: Final = "lock"
_LOCK_TIMEOUT_S: Final = 600
_ARRAYS: Final = ("people", "sides", "arrivals")


@dataclass
class TableHistory:
    """The history of one snapshot. Its file is a line of JSON, followed by the arrays.

    Attributes:
        salt: The key of the ids' hashes.
        digests: The digests of the imported files, oldest first.
        rounded: The columns of ``analysis.npy`` that have only the precision of float32.
        people: The hash of each person's id, by the person's number; 0 if there is no id.
        sides: Each person's side of the split; empty before the first append.
        arrivals: The import time of each row in microseconds; empty before the first append.
        has_totals: Whether the imported file ended with a totals row.
    """

    salt: str = field(default_factory=lambda: secrets.token_hex(16))
    digests: list[str] = field(default_factory=list)
    rounded: list[str] = field(default_factory=list)
    people: array[int] = field(default_factory=lambda: array("Q"))
    sides: array[int] = field(default_factory=lambda: array("B"))
    arrivals: array[int] = field(default_factory=lambda: array("q"))
    has_totals: bool = False

    def hash_ids(self, numbers: Mapping[str, int], count: int) -> array[int]:
        """Return the hashes of `count` people, given the number of each normalized id."""
        hashes, salt = array("Q", [0]) * count, self.salt.encode()
        for key, number in numbers.items():
            digest = hashlib.blake2b(salt + key.encode(), digest_size=8).digest()
            hashes[number] = int.from_bytes(digest)
        return hashes

    # Stored: 0.3.0, for tables without a history.
    @classmethod
    def load(cls, folder: Path, snapshot: str) -> Self:
        """Read a snapshot's history, which is empty if an earlier release imported the table."""
        path = history_file(folder, snapshot)
        try:
            with path.open("rb") as file:
                header = json.loads(file.readline())
                if header["v"] != 1:
                    raise TableError(f"a newer Roost wrote {path}; upgrade this one")
                history = cls(header["salt"], header["digests"], header["rounded"])
                history.has_totals = header.get("has_totals", False)
                for name in _ARRAYS:
                    getattr(history, name).fromfile(file, header[name])
        except FileNotFoundError:
            return cls()
        except (ValueError, LookupError, TypeError, EOFError) as error:
            raise TableError(f"{path} is damaged; import all rows with --replace") from error
        return history

    def save(self, folder: Path, snapshot: str) -> None:
        """Store the history durably, before its snapshot is installed. The caller has the lock."""
        header = {"v": 1, **vars(self)} | {name: len(getattr(self, name)) for name in _ARRAYS}
        path = history_file(folder, snapshot)
        with path.open("wb") as file:
            file.write(json.dumps(header).encode() + b"\n")
            for name in _ARRAYS:
                getattr(self, name).tofile(file)
        copy_owner(path.parent, path)
        files.sync_to_disk(path)
        files.sync_to_disk(path.parent)


def history_file(folder: Path, snapshot: str) -> Path:
    """Return the path of a snapshot's history."""
    return files.history_directory(folder) / f"{snapshot}.rows"


def copy_owner(source: Path, target: Path) -> None:
    """Give a file the owner and group of another, as far as this user may."""
    if sys.platform != "win32":
        status = source.stat()
        with suppress(OSError):
            os.chown(target, -1, status.st_gid)
            os.chown(target, status.st_uid, -1)


def digest_file(table: object) -> str:
    """Return `SIZE:SHA256` of a file; empty for a DataFrame."""
    if not isinstance(table, str | Path):
        return ""
    with Path(table).open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
        return f"{file.tell()}:{digest}"


@contextmanager
def lock_table(folder: Path) -> Iterator[None]:
    """Wait for a table's other writers. SQLite's lock is portable, and ends with its process."""
    path = files.history_directory(folder) / _LOCK
    if not path.exists():
        path.parent.mkdir(mode=0o700, exist_ok=True)
        path.touch()
        for created in (path.parent, path):
            copy_owner(folder.parent, created)
    with closing(sqlite3.connect(path, timeout=_LOCK_TIMEOUT_S)) as lock:
        try:
            lock.execute("PRAGMA journal_mode = OFF")
            lock.execute("BEGIN EXCLUSIVE")
        except sqlite3.Error as error:
            raise TableError(f"cannot lock {path}: {error}; wait for other imports") from error
        yield


def install_with_history(staging: Path, folder: Path, snapshot: str, history: TableHistory) -> None:
    """Install an imported table, and delete the history of the one that it replaces."""
    with lock_table(folder):
        history.save(folder, snapshot)
        files.install_table(staging, folder)
        for path in files.history_directory(folder).iterdir():
            if path.is_dir():
                shutil.rmtree(path, ignore_errors=True)
            elif path.stem not in (snapshot, _LOCK, DIFFERENCING_NOTICE):
                path.unlink()
