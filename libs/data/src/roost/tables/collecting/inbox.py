"""The durable queue between a broker and a table, which is also the table's log (TABLE-042)."""

import os
import sqlite3
from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from roost.tables.collecting.spool import Spool, SpoolRecord

MAX_READING_BYTES: Final = 65_536
MAX_PENDING: Final = 500_000
_MAX_REJECTED: Final = 1000
_MAX_RECEIPTS: Final = 10_000
_MAX_BATCH_BYTES: Final = 4 << 20
_MAX_SPOOL_BYTES: Final = 256 << 10
_PAGE_BYTES: Final = 512
"""The smallest that SQLite allows. A commit writes whole pages, however small its reading is."""
_SCHEMA: Final = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = FULL;
CREATE TABLE IF NOT EXISTS pending (id INTEGER PRIMARY KEY AUTOINCREMENT, payload BLOB);
CREATE TABLE IF NOT EXISTS rejected (id INTEGER PRIMARY KEY, payload BLOB, reason TEXT, class TEXT);
CREATE TABLE IF NOT EXISTS receipts (id INTEGER PRIMARY KEY, receipt BLOB UNIQUE);
CREATE TABLE IF NOT EXISTS accepted (last_id INTEGER PRIMARY KEY, at REAL);
CREATE TABLE IF NOT EXISTS spool (id INTEGER PRIMARY KEY, committed);
CREATE TABLE IF NOT EXISTS state (uid, batch_end, is_first, stored, rejected);
INSERT INTO state SELECT hex(randomblob(8)), 0, 0, 0, 0 WHERE NOT EXISTS (SELECT * FROM state);
"""


class Delivery(NamedTuple):
    """A message, a receipt that its redelivery repeats, and whether it may be a redelivery."""

    payload: bytes
    receipt: bytes = b""
    is_resent: bool = False


class Rejection(NamedTuple):
    """The reason for leaving a reading out, and its class if that is merely too rare so far."""

    reason: str
    rare_class: str | None = None


class Batch(NamedTuple):
    """The readings up to `end`, which a crash may have left both pending and stored."""

    id: str
    end: int
    is_first: bool


class LogExtent(NamedTuple):
    """The log's last id, an upper bound on its readings, and the Unix time of its oldest one."""

    last_id: int
    size: int
    since: float | None


class Inbox:
    """One thread's connection to the queue. Each method is one transaction.

    Any connection may commit the spool. Only the connection that receives the messages may call
    `add_to_spool`, `trim_spool` and `empty_spool`.
    """

    def __init__(self, database: sqlite3.Connection) -> None:
        self._db = database
        files = database.execute("SELECT CAST(file AS BLOB) FROM pragma_database_list").fetchall()
        self._spool = Spool(Path(os.fsdecode(files[0][0])))
        self._last_spooled: int | None = None

    @property
    def database(self) -> sqlite3.Connection:
        """The connection. Statements that are not committed join the next `add`."""
        return self._db

    @classmethod
    def open(cls, path: Path) -> "Inbox":
        """Open or create a queue for writing, and commit its spool."""
        database = sqlite3.connect(path, timeout=60)
        if database.execute("PRAGMA page_size").fetchone()[0] != _PAGE_BYTES:
            with suppress(sqlite3.OperationalError):  # Another connection is open.
                database.execute("PRAGMA journal_mode = DELETE")
                database.executescript(f"PRAGMA page_size = {_PAGE_BYTES}; VACUUM;")
        database.executescript(_SCHEMA)
        inbox = cls(database)
        inbox.commit_spool()
        return inbox

    def close(self) -> None:
        """Close the connection."""
        self._db.close()

    def add(
        self, deliveries: Iterable[Delivery], refused: Iterable[tuple[bytes, str]] = ()
    ) -> None:
        """Store messages except for redeliveries, and record `refused` ones with their reasons."""
        with self._db as db:
            for payload, reason in refused:
                new = db.execute("INSERT INTO pending VALUES (NULL, ?)", [payload]).lastrowid or 0
                self._reject({new: Rejection(reason)})
            for payload, receipt, is_resent in deliveries:
                if receipt:
                    known = db.execute("DELETE FROM receipts WHERE receipt = ?", [receipt]).rowcount
                    db.execute("INSERT INTO receipts VALUES (NULL, ?)", [receipt])
                    if known and is_resent:
                        continue
                kept = payload[: MAX_READING_BYTES + 1]
                new = db.execute("INSERT INTO pending VALUES (NULL, ?)", [kept]).lastrowid or 0
                if new - db.execute("SELECT min(id) FROM pending").fetchone()[0] >= MAX_PENDING:
                    self._reject({new: Rejection(f"{MAX_PENDING} readings are already pending")})
            db.execute(
                "DELETE FROM receipts WHERE id <= (SELECT max(id) FROM receipts) - ?",
                [_MAX_RECEIPTS],
            )

    def add_to_spool(
        self,
        deliveries: Sequence[Delivery],
        refused: Sequence[tuple[bytes, str]] = (),
        events: Sequence[tuple[str, str, bytes, float, str]] = (),
    ) -> None:
        """Write the arguments of `add`, and a feed's journal entries, to disk without a commit."""
        self.trim_spool()
        number = (self._last_spooled or self._last_committed()) + 1
        self._last_spooled = None  # If the write fails, the next call removes the torn record.
        size = self._spool.append(SpoolRecord(number, events, deliveries, refused))
        self._last_spooled = number
        # Only a commit recognizes a redelivery, which `counts` would include until then.
        if size >= _MAX_SPOOL_BYTES or any(delivery.is_resent for delivery in deliveries):
            self.empty_spool()

    def commit_spool(self) -> None:
        """Commit the spool's new records together with the last one's number (TABLE-043)."""
        if not self._spool.read():
            return
        with self.transaction("IMMEDIATE") as records:
            if not records:
                return
            if events := [event for record in records for event in record.events]:
                self._db.executemany("INSERT INTO journal VALUES (NULL, ?, ?, ?, ?, ?)", events)
            self._db.execute("REPLACE INTO spool VALUES (1, ?)", [records[-1].number])
            self.add(
                (Delivery(*fields) for record in records for fields in record.deliveries),
                (refusal for record in records for refusal in record.refused),
            )

    def empty_spool(self) -> None:
        """Commit the spool, and then delete its records, including a torn one."""
        self.commit_spool()
        self._spool.clear()
        self._last_spooled = None

    def trim_spool(self) -> None:
        """Empty the spool, unless it has records of this connection that wait for their commit."""
        if self._last_spooled in (None, self._last_committed()):
            self.empty_spool()

    @contextmanager
    def transaction(self, mode: str = "DEFERRED") -> Iterator[list[SpoolRecord]]:
        """Begin an SQLite transaction, and yield the spool's records that the database lacks."""
        records = self._spool.read()  # It comes first, because a commit may empty the spool.
        with self._db as db:
            db.execute(f"BEGIN {mode}")
            committed = self._last_committed() if records else 0
            new = enumerate((r for r in records if r.number > committed), committed + 1)
            # A read during a reset, or a copied folder, can have a gap in the numbers.
            yield [record for number, record in new if record.number == number]

    def _last_committed(self) -> int:
        return self._db.execute("SELECT max(committed) FROM spool").fetchone()[0] or 0

    def read(self, limit: int, after: int = 0) -> dict[int, bytes]:
        """Return the oldest pending readings by id; if a batch is open, only its own."""
        readings, size = {}, 0
        rows = self._db.execute(
            "SELECT id, payload FROM pending WHERE id > ? AND id <= ? ORDER BY id LIMIT ?",
            [0, batch.end, -1] if (batch := self.open_batch()) else [after, 1 << 62, limit],
        )
        for id_, payload in rows:
            readings[id_] = payload
            if (size := size + len(payload)) > _MAX_BATCH_BYTES:
                break
        rows.close()
        return readings

    def last_id(self) -> int:
        """Return the id of the newest pending reading, or 0."""
        return self._db.execute("SELECT max(id) FROM pending").fetchone()[0] or 0

    def accept(self, last_id: int, at: float) -> None:
        """Record that the readings up to an id had passed the checks at a Unix time.

        The record reaches the disk with the next commit, which saves a write. If a power cut comes
        first, the readings are still pending, and are checked again.
        """
        self._db.execute("PRAGMA synchronous = NORMAL")
        try:
            with self._db as db:
                db.execute("REPLACE INTO accepted VALUES (?, ?)", [last_id, at])
        finally:
            self._db.execute("PRAGMA synchronous = FULL")

    def log_extent(self) -> LogExtent:
        """Return the extent of the accepted readings that the table does not have yet."""
        row = self._db.execute(
            "SELECT (SELECT min(id) FROM pending), (SELECT max(last_id) FROM accepted), "
            "(SELECT at FROM accepted ORDER BY last_id LIMIT 1)"
        ).fetchone()
        first_id, last_id, since = row
        size = 0 if first_id is None or last_id is None else max(0, last_id - first_id + 1)
        return LogExtent(last_id or 0, size, since if size else None)

    def arrivals(self, ids: Iterable[int], now: float) -> list[float]:
        """Return the Unix time at which each reading was accepted, or `now` if it was not."""
        marks = self._db.execute("SELECT * FROM accepted ORDER BY last_id").fetchall()
        last_ids, times = [id_ for id_, _ in marks], [*(at for _, at in marks), now]
        return [times[bisect_left(last_ids, id_)] for id_ in ids]

    def open_batch(self) -> Batch | None:
        """Return the batch that is being stored, if any."""
        uid, end, is_first = self._db.execute("SELECT * FROM state").fetchone()[:3]
        return Batch(f"{uid}-{end}", end, bool(is_first)) if end else None

    def begin_batch(self, end: int, *, is_first: bool) -> None:
        """Fix a batch's readings, so that a retry has the same ones."""
        with self._db as db:
            db.execute("UPDATE state SET batch_end = ?, is_first = ?", [end, is_first])

    def end_batch(self, stored_up_to: int = 0) -> None:
        """Close the batch, and delete the readings that the table now has."""
        with self._db as db:
            count = db.execute("DELETE FROM pending WHERE id <= ?", [stored_up_to]).rowcount
            db.execute("DELETE FROM accepted WHERE last_id <= ?", [stored_up_to])
            db.execute("UPDATE state SET batch_end = 0, stored = stored + ?", [count])

    def reset_stored(self) -> None:
        """Count no reading as stored, since there is no table. The log becomes pending again."""
        with self._db as db:
            db.execute("DELETE FROM accepted WHERE last_id")
            db.execute("UPDATE state SET stored = 0 WHERE stored")

    def reject(self, rejections: Mapping[int, Rejection]) -> None:
        """Move pending readings to the list of recent rejections."""
        with self._db:
            self._reject(rejections)

    def _reject(self, rejections: Mapping[int, Rejection]) -> None:
        for id_, rejection in rejections.items():
            self._db.execute(
                "INSERT INTO rejected SELECT NULL, payload, ?, ? FROM pending WHERE id = ?",
                [*rejection, id_],
            )
            self._db.execute("DELETE FROM pending WHERE id = ?", [id_])
            self._db.execute("UPDATE state SET rejected = rejected + 1")
        for is_invalid in (True, False):  # Invalid readings must not displace a rare class.
            self._db.execute(
                "DELETE FROM rejected WHERE id IN (SELECT id FROM rejected "
                "WHERE (class IS NULL) = ? ORDER BY id DESC LIMIT -1 OFFSET ?)",
                [is_invalid, _MAX_REJECTED],
            )

    def rare_classes(self) -> Counter[str]:
        """Return the number of readings that wait for each new class."""
        rows = self._db.execute("SELECT class FROM rejected WHERE class IS NOT NULL")
        return Counter(name for (name,) in rows)

    def restore(self, classes: Collection[str]) -> None:
        """Queue the readings that waited for these classes."""
        with self._db as db:
            for name in classes:
                db.execute(
                    "INSERT INTO pending SELECT NULL, payload FROM rejected WHERE class = ?", [name]
                )
                count = db.execute("DELETE FROM rejected WHERE class = ?", [name]).rowcount
                db.execute("UPDATE state SET rejected = rejected - ?", [count])

    def counts(self) -> dict[str, int]:
        """Return the numbers of stored, pending and rejected readings.

        The log counts as stored, and the spool's readings count as pending or rejected.
        """
        query = "SELECT stored, (SELECT count(*) FROM pending), rejected, {} FROM state"
        with self.transaction() as records:
            row = self._db.execute(query.format(self._logged_expression())).fetchone()
        stored, pending, rejected, logged = row
        pending += sum(len(record.deliveries) for record in records)
        rejected += sum(len(record.refused) for record in records)
        return {"stored": stored + logged, "pending": pending - logged, "rejected": rejected}

    def count_logged(self) -> int:
        """Return the number of accepted readings that the table does not have yet."""
        return int(self._db.execute(f"SELECT {self._logged_expression()}").fetchone()[0])

    def _logged_expression(self) -> str:
        """Return SQL for `count_logged`. A reader may find an earlier inbox, which has no log."""
        # Stored: 0.4.0
        if not self._db.execute("SELECT * FROM sqlite_master WHERE name = 'accepted'").fetchone():
            return "0"
        return "(SELECT count(*) FROM pending WHERE id <= (SELECT max(last_id) FROM accepted))"

    def rejections(self) -> list[tuple[bytes, str]]:
        """Return the recently rejected readings with their reasons, oldest first."""
        with self.transaction() as records:
            rows = self._db.execute("SELECT payload, reason FROM rejected ORDER BY id").fetchall()
        return rows + [refusal for record in records for refusal in record.refused]
