"""The SQLite file of a spool: unsent lines in order, and each stream's count of dropped lines."""

import sqlite3
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

from roost.chassis.storage.store import open_readonly

SPOOL_DIR: Final = "spool"
_ROW_BYTES: Final = 32
_MAX_LOSS_RECORDS: Final = 256
_SCHEMA: Final = """
PRAGMA auto_vacuum = INCREMENTAL;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA journal_size_limit = 4194304;
CREATE TABLE IF NOT EXISTS lines (id INTEGER PRIMARY KEY, stream TEXT, topic TEXT, payload BLOB);
CREATE TABLE IF NOT EXISTS losses (stream TEXT UNIQUE, dropped INTEGER, reason TEXT);
"""


class SpooledLine(NamedTuple):
    """One output message. Its id gives its position in the spool."""

    id: int
    stream: str
    topic: str
    payload: bytes

    @property
    def size(self) -> int:
        """The approximate number of bytes that the line takes on disk."""
        return len(self.stream) + len(self.topic) + len(self.payload) + _ROW_BYTES


class SpoolFile:
    """An open spool file. It is not thread-safe, and every method can raise ``sqlite3.Error``."""

    def __init__(self, path: Path) -> None:
        """Open or create the file, which only this user can read."""
        path.parent.mkdir(mode=0o700, exist_ok=True)
        self._db = sqlite3.connect(path, check_same_thread=False)
        try:
            self._db.executescript(_SCHEMA)
        except sqlite3.Error:
            self.close()
            raise

    def close(self) -> None:
        """Close the file."""
        self._db.close()

    def backlog(self) -> list[tuple[str, int, int, int]]:
        """Return each stream's name, number of lines, size in bytes and last id."""
        return self._db.execute(
            "SELECT stream, count(*), sum(length(stream) + length(topic) + length(payload) + ?), "
            "max(id) FROM lines GROUP BY stream",
            (_ROW_BYTES,),
        ).fetchall()

    def losses(self) -> list[tuple[str, int, str]]:
        """Return each stream's name, number of dropped lines and last reason for a drop."""
        return self._db.execute("SELECT * FROM losses ORDER BY rowid").fetchall()

    def read(
        self, after: int, max_bytes: int, max_lines: int = -1, stream: str | None = None
    ) -> list[SpooledLine]:
        """Return the lines after an id, of one stream or all, until they reach either limit."""
        query = (
            "SELECT * FROM lines WHERE id > ? AND stream = ifnull(?, stream) ORDER BY id LIMIT ?"
        )
        lines = []
        with closing(self._db.execute(query, (after, stream, max_lines))) as rows:
            for line in map(SpooledLine._make, rows):
                lines.append(line)
                if (max_bytes := max_bytes - line.size) <= 0:
                    break
        return lines

    def commit(
        self,
        added: Iterable[SpooledLine],
        delivered_id: int,
        losses: Mapping[str, tuple[int, str | None]],
        evicted: Iterable[SpooledLine] = (),
    ) -> None:
        """Atomically add lines, remove delivered and evicted ones, and update the loss counts."""
        with self._db as db:
            db.execute("DELETE FROM lines WHERE id <= ?", (delivered_id,))
            db.executemany("DELETE FROM lines WHERE id = ?", (line[:1] for line in evicted))
            db.executemany("INSERT INTO lines VALUES (?, ?, ?, ?)", added)
            for stream, loss in losses.items():
                db.execute("REPLACE INTO losses VALUES (?, ?, ?)", (stream, *loss))
                db.execute(
                    "DELETE FROM losses WHERE rowid NOT IN "
                    "(SELECT rowid FROM losses ORDER BY rowid DESC LIMIT ?)",
                    (_MAX_LOSS_RECORDS,),
                )

    def sync(self) -> None:
        """Release unused disk space, and make all commits survive a power loss."""
        self._db.executescript("PRAGMA incremental_vacuum; PRAGMA wal_checkpoint(PASSIVE);")


def read_losses(folder: Path) -> list[tuple[str, int, str]]:
    """Return `SpoolFile.losses` for every readable spool in a directory, without changing it."""
    losses = []
    for path in sorted(folder.glob("*.db")):
        with suppress(sqlite3.Error), open_readonly(path) as db:
            losses += db.execute("SELECT * FROM losses ORDER BY rowid").fetchall()
    return losses
