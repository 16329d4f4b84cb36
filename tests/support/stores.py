"""Opens a service's store in SQLite or PostgreSQL, so that one test can run on both."""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from roost.chassis.audit import REJECTED, AuditEntry, AuditOutcome, AuditTask
from roost.chassis.core import Migration
from roost.chassis.effects import Publish
from roost.chassis.storage.port import StateBackend, StateStore
from roost.chassis.storage.postgres import Database, parse_store_url
from roost.chassis.storage.postgres.backend import PostgresBackend
from roost.chassis.storage.postgres.lease import PostgresLease, Standby
from roost.chassis.storage.postgres.transfer import export_state
from roost.chassis.storage.store import STORE_NAME, SqliteBackend, open_readonly

from tests.support.waiting import wait_until

LONG_LEASE_S = 600.0
"""A lease that no overloaded machine loses."""
ODD_TEXT = ("", "a\0b", "\0", "a,b", "\\x00", "'\"{}", "NULL", "%_", "é🐔\uffff", " ", "A", "a")
TABLES = ("entities", "outbox", "timers", "retained", "set_aside", "deaths", "audit", "audit_tasks")


@dataclass(frozen=True)
class Note:
    """A state, and an effect."""

    text: str


KINDS = {"note": Note, "other": Note}


def acquire(url: str, service: str = "notes", lease_s: float = LONG_LEASE_S) -> PostgresLease:
    """Wait for a service's lease."""
    return wait_until(Standby(parse_store_url(url), service, lease_s).poll)


@dataclass
class Location:
    """A service's state: in `folder`, or in PostgreSQL if there is a URL."""

    folder: Path
    url: str | None = None
    service: str = "notes"

    @contextmanager
    def backend(self) -> Iterator[StateBackend]:
        """Take over the state, as a starting service does."""
        self.folder.mkdir(parents=True, exist_ok=True)
        if self.url is None:
            yield SqliteBackend(self.folder)
            return
        lease = acquire(self.url, self.service)
        try:
            yield PostgresBackend(lease, self.folder)
        finally:
            lease.release()

    @contextmanager
    def open(self, migrations: Sequence[Migration] = (), now: float = 0.0) -> Iterator[StateStore]:
        """Open the store for `KINDS`, with a clock that stands at `now`."""
        with self.backend() as backend:
            store = backend.open_store(KINDS, (Note,), migrations, lambda: now)
            with closing(store):
                yield store

    def execute(self, sql: str) -> list[list[object]]:
        """Run SQL in the service's schema, on another connection."""
        assert self.url is not None
        url = parse_store_url(self.url)
        with closing(Database(url)) as database:
            database.script(f"SET search_path = {url.schema(self.service)}")
            return database.script(sql)

    def as_file(self) -> Path:
        """Return the state as a SQLite file."""
        if self.url is None:
            return self.folder / STORE_NAME
        url, path = parse_store_url(self.url), self.folder.with_suffix(".exported")
        path.unlink(missing_ok=True)
        with closing(Database(url)) as database, database.transaction():
            export_state(database, url.schema(self.service), path)
        return path

    def rows(self) -> dict[str, list[tuple[object, ...]]]:
        """Return the rows of every table that has any, in their stored order."""
        with open_readonly(self.as_file()) as file:
            existing = {name for (name,) in file.execute("SELECT name FROM sqlite_master")}
            rows = {
                table: file.execute(f"SELECT * FROM {table}").fetchall()
                for table in (*TABLES, "versions")
                if table in existing
            }
        return {table: content for table, content in rows.items() if content}


def fill(store: StateStore, label: str = "") -> None:
    """Write rows with odd text to every table."""
    store.open_audit_trail(10, lambda: 5.0, lambda: 5.0)
    assert store.audit is not None
    with store:
        for index, text in enumerate(ODD_TEXT):
            store.put(("note", text), Note(label + text))
            store.set_timer(text, 0.1 * index)
            store.add_to_outbox(Note(text))
            store.add_dead_letter(1 / 3, text, text)
            store.deaths.mark_started([text])
            message = Publish(
                f"t/{9 - index}", bytes(range(256)), retain=True, expiry_s=index or None
            )
            store.save_retained(message, 7.0)
            store.audit.write(
                [
                    AuditEntry("run", text, user=text, key=text),
                    AuditTask(text, text, text, "failed", text),
                    AuditOutcome(text, "failed", text),
                    AuditEntry("run", outcome=REJECTED),
                ]
            )
