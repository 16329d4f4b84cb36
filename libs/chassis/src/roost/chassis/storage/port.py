"""The interface of a service's durable store, which SQLite and PostgreSQL implement.

The unit is a transaction: ``with store:`` collects the changes of one batch of events and commits
them together. Write only inside a transaction, and do not read what it has written until it ends.
"""

import sqlite3
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Protocol, Self, TypeAlias

from roost.chassis.core import Key, Migration
from roost.chassis.effects import Publish
from roost.chassis.errors import CorruptStateError
from roost.chassis.storage.audit_trail import AuditWriter
from roost.chassis.storage.serialization import (
    PUBLISH,
    OutboxRow,
    SerializedState,
    Serializer,
    dump_publish,
    load_publish,
)

PROCESS: Final = "process"
"""The name in the ``deaths`` table for the process itself, removed on a clean shutdown."""
MAX_DEAD_LETTERS: Final = 1000
MAX_CRASH_RECORDS: Final = 1000
MAX_CLEARED_TOPICS: Final = 2000
CLEARED_RETENTION_S: Final = 7 * 86_400.0
"""How long a cleared topic is cleared again after each connect, in case the broker restored it."""

RetainedRow: TypeAlias = tuple[bytes, bytes, float | None]
"""A retained message's JSON, its payload, and its expiry in Unix seconds if it has one."""


@dataclass(frozen=True, slots=True)
class OutboxEntry:
    """A committed effect that has not completed yet."""

    id: int
    effect: Any


class Lease:
    """The right to act as a service. With SQLite, the folder's lock grants it permanently.

    Attributes:
        term: A number that grows each time a process takes over the service; 0 with SQLite.
    """

    term: int = 0

    def is_held(self) -> bool:
        """Return whether this process is still the leader. Cheap and thread-safe."""
        return True

    def yield_to_standby(self, folder: Path, problem: str) -> None:
        """Give up the lease after a failed write to `folder`, if a standby has a better disk."""


class CrashCounts(Protocol):
    """Counts of how often a process died during a piece of work. Use inside store transactions.

    A name is recorded before its work starts and removed when it finishes, so any name present at
    startup was interrupted.
    """

    def mark_started(self, names: Iterable[str]) -> None:
        """Record that named jobs have started, so that a crash before they finish is counted."""

    def mark_finished(self, names: Iterable[str]) -> None:
        """Delete the crash counts of the named jobs, which have finished."""

    def all(self) -> dict[str, int]:
        """Return how many times each named job was started without finishing."""


class StateReader(Protocol):
    """Thread-safe access to committed state, for metrics. An unreadable store appears empty."""

    def entities(self, kind: str) -> list[tuple[str, bytes]]:
        """Return the id and JSON of each entity of a kind."""

    def retained_payloads(self, topic_filter: str) -> Iterator[bytes]:
        """Yield the payloads of the retained messages that match a filter, newest first."""

    def outbox_size(self) -> float:
        """Return the number of unfinished effects, or NaN if it cannot be read."""


class StateStore(ABC):
    """One service's states, outbox, timers and retained messages. Use it from one thread at a time.

    Attributes:
        folder: The service's state folder.
        bodies: The serializer for states and effects.
        deaths: The counts of work that was started and never finished.
        audit: The audit trail, or None unless `open_audit_trail` was called.
    """

    deaths: CrashCounts

    def __init__(
        self, folder: Path, kinds: Mapping[str, type[Any]], effects: Iterable[type[Any]]
    ) -> None:
        """Register the state type of each kind, and the service's own effect types."""
        self.folder = folder
        self.bodies = Serializer(kinds, effects)
        self.audit: AuditWriter | None = None
        self._last_outbox_id = 0
        self._cleared: dict[str, None] = {}  # The cleared topics, oldest first.

    @abstractmethod
    def open_audit_trail(
        self,
        retention_days: float,
        clock: Callable[[], float],
        wall: Callable[[], float] = time.time,
    ) -> None:
        """Start writing an audit trail. See `AuditWriter` for the arguments."""

    @abstractmethod
    def close(self) -> None:
        """Release the store."""

    @abstractmethod
    def __enter__(self) -> Self:
        """Begin a transaction."""

    @abstractmethod
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Commit, or roll back if the block or the commit raises.

        Raises:
            LeaseLostError: If the outcome is unknown. The process must exit.
        """

    def require_lease(self) -> None:  # noqa: B027 - a folder's lock cannot be lost
        """Check that no other process may have taken over.

        Raises:
            LeaseLostError: If one may have.
        """

    def get(self, key: Key) -> Any:
        """Return an entity's committed state, or None.

        Raises:
            CorruptStateError: If the entity cannot be read.
        """
        with self._reading():
            body = self._read_entity(key)
            return None if body is None else self.bodies.load_state(key[0], body)

    def load_states(self, exclude: Collection[str] = ()) -> Iterator[tuple[Key, Any]]:
        """Yield all entities, except those of the kinds in ``exclude``, oldest first.

        Raises:
            CorruptStateError: If an entity cannot be read.
        """
        kinds = [kind for kind in self.bodies.kinds if kind not in exclude]
        with self._reading():
            for kind, id_, body in self._read_entities(kinds):
                yield (kind, id_), self.bodies.load_state(kind, body)

    def put(self, key: Key, state: Any | None) -> None:
        """Write or, with None, delete one entity.

        Raises:
            SerializationError: If the state cannot be serialized.
        """
        if state is not None and not isinstance(state, SerializedState):
            state = self.bodies.dump_state(key, state)
        self._write_entity(key, state)

    def allocate_outbox_id(self) -> int:
        """Allocate the ID for a new outbox entry."""
        self._last_outbox_id += 1
        return self._last_outbox_id

    def add_to_outbox(self, effect: Any, entry: int | None = None) -> int:
        """Store an effect, serialized or not, in the outbox and return the new entry's ID.

        Raises:
            SerializationError: If the effect is not already a row and cannot be serialized.
        """
        row = effect if isinstance(effect, OutboxRow) else self.bodies.dump_effect(effect)
        assert row is not None, f"{type(effect).__name__} is not journalled"
        id_ = self.allocate_outbox_id() if entry is None else entry
        self._write_outbox(id_, row)
        return id_

    def outbox(self) -> list[OutboxEntry]:
        """Return the committed effects that have not completed, oldest first.

        Raises:
            CorruptStateError: If an entry cannot be read or has an unknown kind.
        """
        with self._reading():
            rows = self._read_outbox()
            return [OutboxEntry(id_, self.bodies.load_effect(row)) for id_, row in rows]

    @abstractmethod
    def mark_done(self, ids: Iterable[int]) -> None:
        """Remove completed effects from the outbox."""

    @abstractmethod
    def set_timer(self, key: str, at: float | None) -> None:
        """Write or, with None, delete a timer."""

    @abstractmethod
    def timers(self) -> dict[str, float]:
        """Return the due time of every stored timer, in Unix seconds, by timer key."""

    def save_retained(self, message: Publish, at: float) -> None:
        """Store a copy of a retained message, or for a while that it clears a topic (WIRE-090)."""
        expiry_s = message.expiry_s if message.payload else CLEARED_RETENTION_S
        expires_at = None if expiry_s is None else at + expiry_s
        row = (dump_publish(message).body, message.payload, expires_at)
        self._write_retained(message.topic, row)
        self._cleared.pop(message.topic, None)
        if not message.payload:
            self._cleared[message.topic] = None
        while len(self._cleared) > MAX_CLEARED_TOPICS:
            self.forget_cleared(next(iter(self._cleared)))

    def is_cleared(self, topic: str) -> bool:
        """Return whether a topic is stored as cleared, as of `retained` and the later changes."""
        return topic in self._cleared

    def forget_cleared(self, topic: str) -> None:
        """Stop clearing a topic after each connect."""
        self._cleared.pop(topic, None)
        self._write_retained(topic, None)

    def retained(self, at: float) -> list[Publish]:
        """Return the unexpired retained messages, also the empty ones, in publishing order."""
        messages = [
            load_publish(
                OutboxRow(PUBLISH, body, payload), None if expires_at is None else expires_at - at
            )
            for body, payload, expires_at in self._read_retained(at)
        ]
        self._cleared = {message.topic: None for message in messages if not message.payload}
        return messages

    @abstractmethod
    def add_dead_letter(self, at: float, event: str, error: str) -> None:
        """Store a dead-lettered event for inspection, keeping only the most recent ones."""

    @abstractmethod
    def dead_letters(self) -> list[tuple[float, str, str]]:
        """Return the time, event and error of each dead-lettered event, oldest first."""

    @contextmanager
    def _reading(self) -> Iterator[None]:
        """Convert corruption and parsing errors to ``CorruptStateError``."""
        try:
            yield
        except sqlite3.OperationalError:
            raise  # A full or missing disk does not mean that the file is damaged.
        except (sqlite3.DatabaseError, KeyError, ValueError) as error:
            raise self._corrupt(str(error).splitlines()[0][:200]) from error

    def _check(self, table: str, kind: str, body: bytes) -> None:
        """Validate a migrated row by parsing it."""
        if table == "outbox":
            self.bodies.load_effect(OutboxRow(kind, body))
        else:
            self.bodies.load_state(kind, body)

    @abstractmethod
    def _corrupt(self, reason: str) -> CorruptStateError:
        """Return the error for unreadable state, which names the store and the fix."""

    @abstractmethod
    def _read_entity(self, key: Key) -> bytes | None:
        """Return an entity's JSON, or None if it does not exist."""

    @abstractmethod
    def _read_entities(self, kinds: Sequence[str]) -> Iterable[tuple[str, str, bytes]]:
        """Return the kind, id and JSON of the entities of some kinds, oldest first."""

    @abstractmethod
    def _write_entity(self, key: Key, body: bytes | None) -> None:
        """Write an entity without changing its age or, with None, delete it."""

    @abstractmethod
    def _read_outbox(self) -> Iterable[tuple[int, OutboxRow]]:
        """Return the outbox entries in the order of their IDs."""

    @abstractmethod
    def _write_outbox(self, id_: int, row: OutboxRow) -> None:
        """Add an outbox entry."""

    @abstractmethod
    def _read_retained(self, at: float) -> Iterable[RetainedRow]:
        """Delete the expired retained messages, and return the others in publishing order."""

    @abstractmethod
    def _write_retained(self, topic: str, row: RetainedRow | None) -> None:
        """Write a retained message as the newest one or, with None, delete it."""


class StateBackend(Protocol):
    """A service's stored state, to which this process has exclusive access.

    Attributes:
        lease: The right to act as the service.
        reader: Reads the committed state from any thread.
        is_first_start: Whether no process has opened the store before.
        clock_floor: The time that the service's clock has reached on any machine, or 0.
    """

    lease: Lease
    reader: StateReader
    is_first_start: bool
    clock_floor: float

    def open_store(
        self,
        kinds: Mapping[str, type[Any]],
        effects: Iterable[type[Any]],
        migrations: Sequence[Migration],
        clock: Callable[[], float],
        /,
    ) -> StateStore:
        """Open the store, and migrate it if it is from an older release.

        Raises:
            StateTooNewError: If a newer release wrote the state. It is left unchanged.
            CorruptStateError: If the state cannot be read.
        """
