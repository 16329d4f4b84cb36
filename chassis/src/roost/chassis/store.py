"""The durable side of a service: states, outbox, timers and retained copies in one SQLite file.

Everything that one batch of events changes is committed in one transaction. Journal mode WAL
with ``synchronous=FULL``: what was committed survives the loss of power.
"""

import contextlib
import itertools
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self

from pydantic import ValidationError
from roost.chassis.bodies import PUBLISH, Bodies, Body, Row, of_publish, publish
from roost.chassis.core import Key, Migration
from roost.chassis.effects import Publish
from roost.chassis.errors import StateDamaged
from roost.chassis.schema import bring_up_to_date, check_whole, refuse_newer

PROCESS: Final = "process"
"""Among the deaths, the process as a whole; it is over at a clean end."""
_SET_ASIDE_KEPT: Final = 1000
_DEATHS_KEPT: Final = 1000


@dataclass(frozen=True, slots=True)
class OutboxEntry:
    """One committed effect that is not done yet."""

    id: int
    effect: Any


class Store:
    """One service's durable state. Used by one thread at a time.

    Attributes:
        folder: Where its file lies.
        bodies: What it stores, as bytes.
        deaths: What was begun and is not over.
    """

    def __init__(
        self,
        path: Path,
        kinds: Mapping[str, type[Any]],
        effects: Iterable[type[Any]],
        migrations: Sequence[Migration] = (),
    ) -> None:
        """Open or create the file, and bring an older one up to date.

        Args:
            path: The file.
            kinds: What is stored, by kind.
            effects: The service's own effects.
            migrations: What makes older states present ones.

        Raises:
            StateNewer: a newer Roost wrote it; nothing has changed.
            StateDamaged: it cannot be read.
        """
        self._path = path
        self.folder = path.parent
        self.bodies = Bodies(kinds, effects)
        with self._reading():
            refuse_newer(path, migrations)
            self._db = self._connect(path)
            self._db.execute("PRAGMA fullfsync=ON")  # macOS: also flush the drive's cache
            self._db.execute("PRAGMA journal_mode=WAL")
            self._db.execute("PRAGMA synchronous=FULL")
            check_whole(self._db)
            bring_up_to_date(self._db, migrations, self._check)
            (last,) = self._db.execute("SELECT coalesce(max(id), 0) FROM outbox").fetchone()
        self._entries = itertools.count(int(last) + 1)
        self.deaths = Deaths(self._db)

    @staticmethod
    def _connect(path: Path) -> sqlite3.Connection:
        return sqlite3.connect(path, isolation_level=None, check_same_thread=False)

    @contextmanager
    def _reading(self) -> Iterator[None]:
        """Say in words what is wrong with the file."""
        try:
            yield
        except sqlite3.OperationalError:
            raise  # the disk is full, or not there: that is not the file's fault
        except (sqlite3.DatabaseError, ValidationError, KeyError, ValueError) as error:
            why = str(error).splitlines()[0][:200]
            raise StateDamaged(
                f"{self._path} cannot be read ({why}): put a copy of the state folder in its "
                "place; or, to begin anew without all that this service remembers, move "
                f"{self._path.name}* away"
            ) from error

    def _check(self, table: str, kind: str, body: bytes) -> None:
        """Read what was rewritten."""
        if table == "outbox":
            self.bodies.effect(Row(kind, body))
        else:
            self.bodies.state(kind, body)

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
        """Commit, or roll back when something was raised, the commit itself included."""
        try:
            if kind is None:
                self._db.execute("COMMIT")
        finally:
            if self._db.in_transaction:  # SQLite itself ends some of those that fail
                self._db.execute("ROLLBACK")

    def get(self, key: Key) -> Any:
        """Return one entity as it was committed, or None.

        Raises:
            StateDamaged: it cannot be read.
        """
        with self._reading():
            found = self._db.execute("SELECT body FROM entities WHERE kind=? AND id=?", key)
            row = found.fetchone()
            return None if row is None else self.bodies.state(key[0], row[0])

    def load_states(self, but: Collection[str] = ()) -> Iterator[tuple[Key, Any]]:
        """Yield every entity but those of some kinds, oldest first.

        Raises:
            StateDamaged: one cannot be read.
        """
        kinds = [kind for kind in self.bodies.kinds if kind not in but]
        wanted = ",".join("?" * len(kinds))
        query = f"SELECT kind, id, body FROM entities WHERE kind IN ({wanted}) ORDER BY rowid"  # noqa: S608 - question marks
        with self._reading():
            rows = self._db.execute(query, kinds).fetchall()
            for kind, id_, body in rows:
                yield (kind, id_), self.bodies.state(kind, body)

    def put(self, key: Key, state: Any | None) -> None:
        """Write or, with None, delete one entity.

        Raises:
            Unwritable: it is no ``Body`` yet, and cannot be made one.
        """
        kind, id_ = key
        if state is None:
            self._db.execute("DELETE FROM entities WHERE kind=? AND id=?", key)
            return
        body = state if isinstance(state, Body) else self.bodies.of_state(key, state)
        self._db.execute(
            "INSERT INTO entities VALUES (?,?,?) "
            "ON CONFLICT (kind, id) DO UPDATE SET body=excluded.body",
            (kind, id_, body),
        )

    def new_entry(self) -> int:
        """Return the id of an entry in the outbox that is not written yet."""
        return next(self._entries)

    def add_to_outbox(self, effect: Any, entry: int | None = None) -> int:
        """Journal an effect, or its row, and return the id of its entry.

        Raises:
            Unwritable: it is no row yet, and cannot be made one.
        """
        row = effect if isinstance(effect, Row) else self.bodies.of_effect(effect)
        assert row is not None, f"{type(effect).__name__} is not journalled"
        id_ = self.new_entry() if entry is None else entry
        self._db.execute(
            "INSERT INTO outbox (id, kind, body, payload) VALUES (?,?,?,?)",
            (id_, row.kind, row.body, row.payload),
        )
        return id_

    def outbox(self) -> list[OutboxEntry]:
        """Return what was committed and is not done, oldest first.

        Raises:
            StateDamaged: an entry cannot be read, or is of a kind that this service does not know.
        """
        with self._reading():
            rows = self._db.execute("SELECT id, kind, body, payload FROM outbox ORDER BY id")
            return [OutboxEntry(id_, self.bodies.effect(Row(*row))) for id_, *row in rows]

    def mark_done(self, ids: Iterable[int]) -> None:
        """Forget effects that were carried out."""
        self._db.executemany("DELETE FROM outbox WHERE id=?", ((id_,) for id_ in ids))

    def set_timer(self, key: str, at: float | None) -> None:
        """Write or, with None, delete a timer."""
        if at is None:
            self._db.execute("DELETE FROM timers WHERE key=?", (key,))
        else:
            self._db.execute("INSERT OR REPLACE INTO timers VALUES (?,?)", (key, at))

    def timers(self) -> dict[str, float]:
        """Return all timers: Unix seconds by key."""
        return dict(self._db.execute("SELECT key, at FROM timers").fetchall())

    def keep_retained(self, message: Publish, at: float) -> None:
        """Keep the copy of a retained topic; an empty payload deletes it."""
        if not message.payload:
            self._db.execute("DELETE FROM retained WHERE topic=?", (message.topic,))
            return
        expires_at = None if message.expiry_s is None else at + message.expiry_s
        # Delete first: row order is publishing order, and an index must stay last.
        self._db.execute("DELETE FROM retained WHERE topic=?", (message.topic,))
        self._db.execute(
            "INSERT INTO retained VALUES (?,?,?,?)",
            (message.topic, of_publish(message).body, message.payload, expires_at),
        )

    def retained(self, at: float) -> list[Publish]:
        """Return the retained topics that have not expired, in the order of their publishing."""
        with contextlib.suppress(sqlite3.OperationalError):  # a full disk keeps them for a while
            self._db.execute("DELETE FROM retained WHERE expires_at <= ?", (at,))
        rows = self._db.execute(
            "SELECT body, payload, expires_at FROM retained "
            "WHERE expires_at IS NULL OR expires_at > ? ORDER BY rowid",
            (at,),
        )
        return [
            publish(Row(PUBLISH, body, payload), None if expires_at is None else expires_at - at)
            for body, payload, expires_at in rows
        ]

    def set_aside(self, at: float, event: str, error: str) -> None:
        """Keep an event that the core could not digest, for a person to look at."""
        self._db.execute(
            "INSERT INTO set_aside (at, event, error) VALUES (?,?,?)", (at, event, error)
        )
        self._db.execute(
            "DELETE FROM set_aside WHERE id <= (SELECT max(id) FROM set_aside) - ?",
            (_SET_ASIDE_KEPT,),
        )

    def set_aside_events(self) -> list[tuple[float, str, str]]:
        """Return time, event and error of what was set aside, oldest first."""
        return self._db.execute("SELECT at, event, error FROM set_aside ORDER BY id").fetchall()


class Deaths:
    """How often a process ended while it was at something; used within the store's transactions.

    A name is noted before it is begun, and forgotten when it is over. What is still there at the
    next start was begun and never finished.
    """

    def __init__(self, database: sqlite3.Connection) -> None:
        """Use the store's database."""
        self._db = database

    def begun(self, names: Iterable[str]) -> None:
        """Note what is begun, once more if it was begun before."""
        self._db.executemany(
            "INSERT INTO deaths (name, times) VALUES (?,1) "
            "ON CONFLICT (name) DO UPDATE SET times=times+1",
            ((name,) for name in names),
        )
        self._db.execute(
            "DELETE FROM deaths WHERE name != ? AND id <= (SELECT max(id) FROM deaths) - ?",
            (PROCESS, _DEATHS_KEPT),
        )

    def over(self, names: Iterable[str]) -> None:
        """Forget what is finished."""
        self._db.executemany("DELETE FROM deaths WHERE name=?", ((name,) for name in names))

    def all(self) -> dict[str, int]:
        """Return how often each was begun and not finished."""
        return dict(self._db.execute("SELECT name, times FROM deaths").fetchall())


@contextlib.contextmanager
def reading(path: Path) -> Iterator[sqlite3.Connection]:
    """Open a state file that a process may be using, from any thread; nothing in it changes.

    Raises:
        sqlite3.Error: it is not there, or cannot be read.
    """
    uri = f"{path.absolute().as_uri()}?mode=ro"
    with contextlib.closing(sqlite3.connect(uri, uri=True)) as database:
        yield database


def outbox_size(path: Path) -> float:
    """Count the effects that are committed and not done, from any thread; NaN: not to be had."""
    try:
        with reading(path) as database:
            (found,) = database.execute("SELECT count(*) FROM outbox").fetchone()
            return float(found)
    except sqlite3.Error:
        return float("nan")
