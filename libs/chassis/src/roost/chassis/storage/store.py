"""A service's durable store: states, outbox, timers and retained messages in one SQLite file.

All changes of one batch of events are committed in one transaction. The file uses WAL mode with
``synchronous=FULL``, so commits survive a power loss.
"""

import contextlib
import sqlite3
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self

from roost.chassis.core import Key, Migration
from roost.chassis.errors import CorruptStateError
from roost.chassis.storage.audit_trail import AuditTrail
from roost.chassis.storage.port import (
    MAX_CRASH_RECORDS,
    MAX_DEAD_LETTERS,
    PROCESS,
    Lease,
    RetainedRow,
    StateReader,
    StateStore,
)
from roost.chassis.storage.private_state import restrict_database
from roost.chassis.storage.schema import check_integrity, check_schema_not_newer, migrate
from roost.chassis.storage.serialization import OutboxRow

STORE_NAME: Final = "state.sqlite"


class Store(StateStore):
    """One service's durable state in a SQLite file."""

    def __init__(
        self,
        path: Path,
        kinds: Mapping[str, type[Any]],
        effects: Iterable[type[Any]],
        migrations: Sequence[Migration] = (),
    ) -> None:
        """Open or create the database, and migrate it if it is from an older release.

        Args:
            path: The database file.
            kinds: The state type of each kind.
            effects: The service's own effect types.
            migrations: The migrations for older states.

        Raises:
            StateTooNewError: If a newer release wrote the file. It is left unchanged.
            CorruptStateError: If the file cannot be read.
        """
        self._path = path
        super().__init__(path.parent, kinds, effects)
        with self._reading():
            check_schema_not_newer(path, migrations)
            self._db = self._connect(path)
            restrict_database(path)
            self._db.execute("PRAGMA fullfsync=ON")  # macOS: also flush the drive's cache
            self._db.execute("PRAGMA journal_mode=WAL")
            self._db.execute("PRAGMA synchronous=FULL")
            check_integrity(self._db)
            migrate(self._db, migrations, self._check)
            (last,) = self._db.execute("SELECT coalesce(max(id), 0) FROM outbox").fetchone()
        self._last_outbox_id = int(last)
        self.deaths = SqliteCrashCounts(self._db)

    def open_audit_trail(
        self,
        retention_days: float,
        clock: Callable[[], float],
        wall: Callable[[], float] = time.time,
    ) -> None:
        """Start writing an audit trail to this file. See `AuditWriter` for the arguments."""
        with self:
            self.audit = AuditTrail(self._db, retention_days, clock, wall)

    @staticmethod
    def _connect(path: Path) -> sqlite3.Connection:
        return sqlite3.connect(path, isolation_level=None, check_same_thread=False)

    def _corrupt(self, reason: str) -> CorruptStateError:
        return CorruptStateError(
            f"{self._path} cannot be read ({reason}): restore the state folder from a backup, "
            f"or move {self._path.name}* away to start over and lose this service's state"
        )

    def close(self) -> None:
        """Close the file."""
        self._db.close()

    def __enter__(self) -> Self:
        """Begin a transaction."""
        self._db.execute("BEGIN IMMEDIATE")
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Commit, or roll back if the block or the commit raises."""
        try:
            if kind is None:
                self._db.execute("COMMIT")
        finally:
            if self._db.in_transaction:  # SQLite rolls back some failed transactions itself.
                self._db.execute("ROLLBACK")

    def _read_entity(self, key: Key) -> bytes | None:
        row = self._db.execute("SELECT body FROM entities WHERE kind=? AND id=?", key).fetchone()
        return None if row is None else row[0]

    def _read_entities(self, kinds: Sequence[str]) -> Iterable[tuple[str, str, bytes]]:
        placeholders = ",".join("?" * len(kinds))
        query = f"SELECT kind, id, body FROM entities WHERE kind IN ({placeholders}) ORDER BY rowid"  # noqa: S608 - question marks
        return self._db.execute(query, kinds).fetchall()

    def _write_entity(self, key: Key, body: bytes | None) -> None:
        if body is None:
            self._db.execute("DELETE FROM entities WHERE kind=? AND id=?", key)
            return
        self._db.execute(
            "INSERT INTO entities VALUES (?,?,?) "
            "ON CONFLICT (kind, id) DO UPDATE SET body=excluded.body",
            (*key, body),
        )

    def _write_outbox(self, id_: int, row: OutboxRow) -> None:
        self._db.execute(
            "INSERT INTO outbox (id, kind, body, payload) VALUES (?,?,?,?)",
            (id_, row.kind, row.body, row.payload),
        )

    def _read_outbox(self) -> Iterable[tuple[int, OutboxRow]]:
        rows = self._db.execute("SELECT id, kind, body, payload FROM outbox ORDER BY id")
        return ((id_, OutboxRow(*row)) for id_, *row in rows)

    def mark_done(self, ids: Iterable[int]) -> None:
        """Remove completed effects from the outbox."""
        self._db.executemany("DELETE FROM outbox WHERE id=?", ((id_,) for id_ in ids))

    def set_timer(self, key: str, at: float | None) -> None:
        """Write or, with None, delete a timer."""
        if at is None:
            self._db.execute("DELETE FROM timers WHERE key=?", (key,))
        else:
            self._db.execute("INSERT OR REPLACE INTO timers VALUES (?,?)", (key, at))

    def timers(self) -> dict[str, float]:
        """Return the due time of every stored timer, in Unix seconds, by timer key."""
        return dict(self._db.execute("SELECT key, at FROM timers").fetchall())

    def _write_retained(self, topic: str, row: RetainedRow | None) -> None:
        # Delete first: row order is publishing order, and an index must stay last.
        self._db.execute("DELETE FROM retained WHERE topic=?", (topic,))
        if row is not None:
            self._db.execute("INSERT INTO retained VALUES (?,?,?,?)", (topic, *row))

    def _read_retained(self, at: float) -> Iterable[RetainedRow]:
        with contextlib.suppress(sqlite3.OperationalError):  # On a full disk, delete them later.
            self._db.execute("DELETE FROM retained WHERE expires_at <= ?", (at,))
        return self._db.execute(
            "SELECT body, payload, expires_at FROM retained "
            "WHERE expires_at IS NULL OR expires_at > ? ORDER BY rowid",
            (at,),
        )

    def add_dead_letter(self, at: float, event: str, error: str) -> None:
        """Store a dead-lettered event for inspection, keeping only the most recent ones."""
        self._db.execute(
            "INSERT INTO set_aside (at, event, error) VALUES (?,?,?)", (at, event, error)
        )
        self._db.execute(
            "DELETE FROM set_aside WHERE id <= (SELECT max(id) FROM set_aside) - ?",
            (MAX_DEAD_LETTERS,),
        )

    def dead_letters(self) -> list[tuple[float, str, str]]:
        """Return the time, event and error of each dead-lettered event, oldest first."""
        return self._db.execute("SELECT at, event, error FROM set_aside ORDER BY id").fetchall()


class SqliteCrashCounts:
    """The `CrashCounts` of a state file."""

    def __init__(self, database: sqlite3.Connection) -> None:
        """Use the store's database."""
        self._db = database

    def mark_started(self, names: Iterable[str]) -> None:
        """Record that named jobs have started, so that a crash before they finish is counted."""
        self._db.executemany(
            "INSERT INTO deaths (name, times) VALUES (?,1) "
            "ON CONFLICT (name) DO UPDATE SET times=times+1",
            ((name,) for name in names),
        )
        self._db.execute(
            "DELETE FROM deaths WHERE name != ? AND id <= (SELECT max(id) FROM deaths) - ?",
            (PROCESS, MAX_CRASH_RECORDS),
        )

    def mark_finished(self, names: Iterable[str]) -> None:
        """Delete the crash counts of the named jobs, which have finished."""
        self._db.executemany("DELETE FROM deaths WHERE name=?", ((name,) for name in names))

    def all(self) -> dict[str, int]:
        """Return how many times each named job was started without finishing."""
        return dict(self._db.execute("SELECT name, times FROM deaths").fetchall())


@contextlib.contextmanager
def open_readonly(path: Path) -> Iterator[sqlite3.Connection]:
    """Open a state file read-only. This is safe from any thread, even while the file is in use.

    Raises:
        sqlite3.Error: If the file is missing or unreadable.
    """
    uri = f"{path.absolute().as_uri()}?mode=ro"
    with contextlib.closing(sqlite3.connect(uri, uri=True)) as database:
        yield database


class SqliteBackend:
    """The `StateBackend` of a locked state folder."""

    def __init__(self, folder: Path) -> None:
        """Use the state file in `folder`."""
        self._path = folder / STORE_NAME
        self.lease = Lease()
        self.reader: StateReader = SqliteReader(self._path)
        self.is_first_start = not self._path.exists()
        self.clock_floor = 0.0

    def open_store(
        self,
        kinds: Mapping[str, type[Any]],
        effects: Iterable[type[Any]],
        migrations: Sequence[Migration],
        _clock: Callable[[], float],
        /,
    ) -> StateStore:
        """Open the store, and migrate it if it is from an older release."""
        return Store(self._path, kinds, effects, migrations)


class SqliteReader:
    """The `StateReader` of a state file, which it opens for each query."""

    def __init__(self, path: Path = Path(STORE_NAME)) -> None:
        """Use a file that need not exist yet."""
        self._path = path

    def entities(self, kind: str) -> list[tuple[str, bytes]]:
        """Return the id and JSON of each entity of a kind."""
        return list(self._rows("SELECT id, body FROM entities WHERE kind=?", kind))

    def retained_payloads(self, topic_filter: str) -> Iterator[bytes]:
        """Yield the payloads of the retained messages that match a filter, newest first."""
        query = "SELECT payload FROM retained WHERE topic LIKE ? ORDER BY rowid DESC"
        rows = self._rows(query, topic_filter.replace("+", "%"))
        return (payload for (payload,) in rows if payload)

    def outbox_size(self) -> float:
        """Return the number of unfinished effects, or NaN if it cannot be read."""
        rows = list(self._rows("SELECT count(*) FROM outbox"))
        return float(rows[0][0] if rows else "nan")

    def _rows(self, query: str, *values: str) -> Iterator[Any]:
        # The file is still being created, or has a disk fault that is reported elsewhere.
        with contextlib.suppress(sqlite3.Error), open_readonly(self._path) as database:
            yield from database.execute(query, values)
