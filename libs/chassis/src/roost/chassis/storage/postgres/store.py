"""A service's durable store in a PostgreSQL schema.

Every statement uses the connection that holds the lease. If that connection breaks, the outcome of
a commit is unknown, and the state in memory may differ from the stored state. The process therefore
gives up the lease and never reconnects; the next leader reads what was committed.
"""

import itertools
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self

from roost.chassis.audit import AuditEntry, AuditOutcome, AuditTask
from roost.chassis.core import Key, Migration
from roost.chassis.errors import (
    CorruptStateError,
    LeaseLostError,
    StoreError,
    StoreUnavailableError,
)
from roost.chassis.storage.audit_trail import ENTRY_FIELDS, AuditWriter
from roost.chassis.storage.port import RetainedRow, StateStore
from roost.chassis.storage.postgres import batch
from roost.chassis.storage.postgres.arrays import encode_array
from roost.chassis.storage.postgres.batch import Batch
from roost.chassis.storage.postgres.database import Database
from roost.chassis.storage.postgres.lease import PostgresLease
from roost.chassis.storage.postgres.schema import describe_schema, index_key
from roost.chassis.storage.schema import plan_rewrites, require_supported
from roost.chassis.storage.serialization import OutboxRow

_READ_ENTITY: Final = (
    "SELECT body FROM entities "  # noqa: S608 - constants
    f"WHERE kind = :kind AND {index_key('id')} = {index_key(':id::bytea')}"
)


class PostgresStore(StateStore):
    """One service's durable state in PostgreSQL."""

    def __init__(
        self,
        lease: PostgresLease,
        folder: Path,
        kinds: Mapping[str, type[Any]],
        effects: Iterable[type[Any]],
        migrations: Sequence[Migration],
        clock: Callable[[], float],
    ) -> None:
        """Open the store in the lease's schema, and migrate its states if they are older.

        Raises:
            StateTooNewError: If a newer release wrote the states. They are left unchanged.
            CorruptStateError: If a state cannot be migrated.
        """
        super().__init__(folder, kinds, effects)
        self._lease, self._db, self._clock = lease, lease.database, clock
        self._name = describe_schema(self._db, lease.schema)
        self._batch: Batch | None = None
        self.deaths = _CrashCounts(self._pending, self._read)
        with self._reading(), self._db.transaction():
            self._migrate(migrations)
            batch.define_commit_function(self._db)
        ((self._last_outbox_id, position),) = self._db.script(
            "SELECT (SELECT coalesce(max(id), 0) FROM outbox), greatest(0, "
            "(SELECT max(position) FROM entities), (SELECT max(position) FROM retained))"
        )
        self._positions = itertools.count(position + 1)

    def _migrate(self, migrations: Sequence[Migration]) -> None:
        ((version,),) = self._db.script("SELECT states_version FROM meta")
        target = 1 + len(migrations)
        require_supported(self._name, "states", version, target)
        pending = migrations[version - 1 :] if version else ()
        for table, kind, rewrite in plan_rewrites(pending, self._check):
            query = f"SELECT ctid::text, body FROM {table} WHERE kind = :kind"  # noqa: S608 - one of two names
            for row, body in self._db.run(query, kind=kind.encode()):
                if (migrated := rewrite(body)) is None:
                    self._db.run(f"DELETE FROM {table} WHERE ctid = :row", row=row)  # noqa: S608
                else:
                    update = f"UPDATE {table} SET body = :body WHERE ctid = :row"  # noqa: S608
                    self._db.run(update, body=migrated, row=row)
        self._db.run("UPDATE meta SET states_version = :target", target=target)

    def open_audit_trail(
        self,
        retention_days: float,
        clock: Callable[[], float],
        wall: Callable[[], float] = time.time,
    ) -> None:
        """Start writing an audit trail. See `AuditWriter` for the arguments."""
        self.audit = _AuditTrail(self._pending, retention_days, clock, wall)

    def close(self) -> None:
        """Release the lease."""
        self._lease.release()

    def require_lease(self) -> None:
        """Check that no other process may have taken over."""
        self._lease.require()

    def __enter__(self) -> Self:
        """Begin a transaction."""
        self._batch = Batch()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Commit, unless the block raised.

        Raises:
            StoreUnavailableError: If the server rolled back for a temporary reason.
            LeaseLostError: If the commit failed in any other way. Its outcome is then unknown.
        """
        changes, self._batch = self._pending(), None
        if kind is None:
            with self._fenced(is_retried=True):
                changes.commit(self._db, self._lease.term, self._clock(), self._positions.__next__)

    @contextmanager
    def _fenced(self, *, is_retried: bool) -> Iterator[None]:
        """Give up the lease if a statement fails, unless the caller can safely retry it."""
        self._lease.require()
        try:
            yield
        except StoreError as error:
            if is_retried and isinstance(error, StoreUnavailableError) and not self._db.is_broken:
                raise
            self._lease.lose(str(error))
            raise LeaseLostError(str(error)) from error

    def _read(self, query: str, **values: object) -> list[list[Any]]:
        # A failed read must end the process, or the event that needed it would be dead-lettered.
        with self._fenced(is_retried=False):
            return self._db.run(query, **values)

    def _pending(self) -> Batch:
        assert self._batch is not None, "a write needs a transaction"
        return self._batch

    def _corrupt(self, reason: str) -> CorruptStateError:
        return CorruptStateError(f"{self._name} cannot be read ({reason}): restore a backup")

    def _read_entity(self, key: Key) -> bytes | None:
        rows = self._read(_READ_ENTITY, kind=key[0].encode(), id=key[1].encode())
        return rows[0][0] if rows else None

    def _read_entities(self, kinds: Sequence[str]) -> Iterable[tuple[str, str, bytes]]:
        rows = self._read(
            "SELECT kind, id, body FROM entities WHERE kind = ANY (:kinds) ORDER BY position",
            kinds=encode_array(kinds, "text"),
        )
        return ((kind.decode(), id_.decode(), body) for kind, id_, body in rows)

    def _write_entity(self, key: Key, body: bytes | None) -> None:
        changes = self._pending()
        if body is None:
            changes.removed.add(key)
            changes.entities.pop(key, None)
        else:
            changes.entities[key] = body

    def _read_outbox(self) -> Iterable[tuple[int, OutboxRow]]:
        rows = self._read("SELECT id, kind, body, payload FROM outbox ORDER BY id")
        return ((id_, OutboxRow(kind.decode(), *content)) for id_, kind, *content in rows)

    def _write_outbox(self, id_: int, row: OutboxRow) -> None:
        self._pending().outbox.append((id_, row.kind, row.body, row.payload))

    def mark_done(self, ids: Iterable[int]) -> None:
        """Remove completed effects from the outbox."""
        self._pending().done.extend(ids)

    def set_timer(self, key: str, at: float | None) -> None:
        """Write or, with None, delete a timer."""
        self._pending().timers[key] = at

    def timers(self) -> dict[str, float]:
        """Return the due time of every stored timer, in Unix seconds, by timer key."""
        return {key.decode(): at for key, at in self._read("SELECT key, at FROM timers")}

    def _write_retained(self, topic: str, row: RetainedRow | None) -> None:
        retained = self._pending().retained
        retained.pop(topic, None)
        retained[topic] = row

    def _read_retained(self, at: float) -> Iterable[RetainedRow]:
        with suppress(StoreUnavailableError), self._fenced(is_retried=True):  # Delete them later.
            self._db.run("DELETE FROM retained WHERE expires_at <= :at", at=at)
        rows = self._read(
            "SELECT body, payload, expires_at FROM retained "
            "WHERE expires_at IS NULL OR expires_at > :at ORDER BY position",
            at=at,
        )
        return ((body, payload, expires_at) for body, payload, expires_at in rows)

    def add_dead_letter(self, at: float, event: str, error: str) -> None:
        """Store a dead-lettered event for inspection, keeping only the most recent ones."""
        self._pending().letters.append((at, event, error))

    def dead_letters(self) -> list[tuple[float, str, str]]:
        """Return the time, event and error of each dead-lettered event, oldest first."""
        rows = self._read("SELECT at, event, error FROM set_aside ORDER BY id")
        return [(at, event.decode(), error.decode()) for at, event, error in rows]


class _CrashCounts:
    def __init__(
        self, pending: Callable[[], Batch], read: Callable[[str], list[list[Any]]]
    ) -> None:
        self._pending, self._read = pending, read

    def mark_started(self, names: Iterable[str]) -> None:
        self._pending().deaths.extend((name, 1) for name in names)

    def mark_finished(self, names: Iterable[str]) -> None:
        self._pending().deaths.extend((name, 0) for name in names)

    def all(self) -> dict[str, int]:
        rows = self._read("SELECT name, times FROM deaths")
        return {name.decode(): times for name, times in rows}


class _AuditTrail(AuditWriter):
    def __init__(
        self,
        pending: Callable[[], Batch],
        retention_days: float,
        clock: Callable[[], float],
        wall: Callable[[], float],
    ) -> None:
        super().__init__(retention_days, clock, wall)
        self._pending = pending

    def _append(self, operation: int, at: float | None, **fields: str | None) -> None:
        self._pending().audit.append((operation, at, *map(fields.get, ENTRY_FIELDS)))

    def _insert(self, entry: AuditEntry, now: float, operation: int = batch.INSERT_ENTRY) -> None:
        self._append(operation, now, **{name: getattr(entry, name) for name in ENTRY_FIELDS})

    def _count_or_insert(self, entry: AuditEntry, now: float) -> None:
        self._insert(entry, now, batch.COUNT_ENTRY)

    def _set_outcome(self, record: AuditOutcome) -> None:
        self._append(
            batch.SET_OUTCOME,
            None,
            key=record.key,
            outcome=record.outcome,
            detail=record.detail,
            subject=record.subject,
            batch=record.batch,
        )

    def _set_task(self, record: AuditTask) -> None:
        self._append(
            batch.SET_TASK,
            None,
            key=record.key,
            subject=record.task_id,
            user=record.device,
            outcome=record.outcome,
            detail=record.reason,
        )

    def _delete_before(self, cutoff: float) -> None:
        self._append(batch.EXPIRE_ENTRIES, cutoff)


class PostgresReader:
    """The `StateReader` of a leader. It shares the leader's connection."""

    def __init__(self, database: Database) -> None:
        """Use a connection whose default schema is the service's."""
        self._db = database

    def entities(self, kind: str) -> list[tuple[str, bytes]]:
        """Return the id and JSON of each entity of a kind."""
        rows = self._rows("SELECT id, body FROM entities WHERE kind = :kind", kind=kind.encode())
        return [(id_.decode(), body) for id_, body in rows]

    def retained_payloads(self, topic_filter: str) -> Iterator[bytes]:
        """Yield the payloads of the retained messages that match a filter, newest first."""
        query = "SELECT payload FROM retained WHERE topic LIKE :pattern ORDER BY position DESC"
        rows = self._rows(query, pattern=topic_filter.replace("+", "%").encode())
        return (payload for (payload,) in rows if payload)

    def outbox_size(self) -> float:
        """Return the number of unfinished effects, or NaN if it cannot be read."""
        rows = self._rows("SELECT count(*) FROM outbox")
        return float(rows[0][0] if rows else "nan")

    def _rows(self, query: str, **values: object) -> list[list[Any]]:
        try:
            return self._db.run(query, **values)
        except StoreError:
            return []
