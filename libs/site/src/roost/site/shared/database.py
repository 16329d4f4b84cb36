"""The PostgreSQL tables of a shared site: its files, their version, and its machines."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from typing import Any, BinaryIO, Final

from roost.chassis.errors import ChassisError, StoreUnavailableError
from roost.chassis.storage.postgres import Database, parse_store_url
from roost.chassis.storage.postgres.lease import has_leader
from roost.chassis.storage.postgres.schema import allow_replication, create_tables, read_schema_info
from roost.client.errors import RoostError, UsageError
from roost.site.service_registry import service_names, singleton_services
from roost.site.shared.membership import BROKER, WORKLOADS, DatabaseUnavailableError, Membership

SETTINGS: Final = "settings"
"""The area of the broker directory's files, which change together."""
ASSETS: Final = "assets"
"""The area of the files that are independent of each other: images, releases and tokens."""
LEASED_SERVICES: Final = tuple(n for n in service_names(singleton_services()) if n != "dashboard")
"""The services of which one server at a time is active."""
ONLINE_WITHIN_S: Final = 10.0
_TIMEOUT_S: Final = 30.0
_PART_BYTES: Final = 1 << 20
_TABLES: Final = f"""
CREATE TABLE site (format integer NOT NULL, id text NOT NULL, version bigint NOT NULL);
CREATE TABLE files (
    area text, path text, part integer, stamp text NOT NULL, content bytea NOT NULL,
    PRIMARY KEY (area, path, part)
);
CREATE TABLE machines (
    id text PRIMARY KEY, role text NOT NULL, place text NOT NULL, version bigint NOT NULL,
    seen timestamptz NOT NULL
);
CREATE VIEW broker_files WITH (security_barrier) AS SELECT * FROM files
    WHERE area = '{SETTINGS}' AND (path LIKE '%.passwd' OR path LIKE '{WORKLOADS}/%' OR path IN
        ('site.json', 'users.json', 'acl', 'ca.pem', 'server.pem', 'server-key.pem'))
"""  # noqa: S608 - only constants are inserted
_FORMAT: Final = 1
_ENCRYPTED_FORMAT: Final = 2


@dataclass(frozen=True)
class Head:
    """A site's random id, and the number of changes to its settings so far."""

    site_id: str
    version: int


@dataclass(frozen=True)
class Machine:
    """A server or broker that has reported to the site within the last day.

    Attributes:
        machine_id: Its random id.
        role: `server` or `broker`.
        place: Its host name and state folder.
        is_current: Whether it has applied every change to the site's settings.
        silent_s: The seconds since its last heartbeat, by the database's clock.
        is_writable: Whether it can write to its state folder.
    """

    machine_id: str
    role: str
    place: str
    is_current: bool
    silent_s: float
    is_writable: bool = True

    @property
    def is_online(self) -> bool:
        """Whether its heartbeats are arriving."""
        return self.silent_s < ONLINE_WITHIN_S


class SiteDatabase:
    """One machine's connection to the tables of its site. Use it from one thread."""

    def __init__(self, member: Membership) -> None:
        """Connect to the database.

        Raises:
            DatabaseUnavailableError: If it is unreachable.
            UsageError: If the URL or its credentials are wrong.
        """
        self.member = member
        self._files = "broker_files" if member.role == BROKER else "files"
        with _translated_errors():
            self._database = Database(parse_store_url(member.store_url), _TIMEOUT_S)
            self._schema = self._database.url.schema("site")
            # The timeout keeps a frozen machine from blocking the others' changes for long.
            self._database.script(
                f"SET search_path = {self._schema}; SET idle_in_transaction_session_timeout = 15000"
            )

    def close(self) -> None:
        """Disconnect, which rolls back any open transaction."""
        self._database.close()

    def create(self) -> None:
        """Create the tables unless they exist."""
        with self.locked(SETTINGS):
            if self._exists():
                allow_replication(self._database, self._schema)
            else:
                create_tables(self._database, self._schema, _TABLES)
                insert = "INSERT INTO site VALUES (:format, :id, 0)"
                self._run(insert, format=_FORMAT, id=secrets.token_hex(8))

    @contextmanager
    def locked(self, area: str) -> Iterator[None]:
        """Run a transaction that excludes other machines' changes to an area."""
        with _translated_errors(), self._database.transaction():
            name = f"{self._schema} {area}"
            self._run("SELECT pg_advisory_xact_lock(hashtextextended(:name, 0))", name=name)
            yield

    @contextmanager
    def snapshot(self) -> Iterator[None]:
        """Run a transaction that sees no concurrent changes."""
        with _translated_errors(), self._database.transaction("ISOLATION LEVEL REPEATABLE READ"):
            yield

    def head(self) -> Head | None:
        """Return the site's id and version, or None if no server has created the site.

        Raises:
            UsageError: If a later release of Roost has changed the tables.
        """
        if not self._exists():
            return None
        [(stored_format, site_id, version)] = self._run("SELECT format, id, version FROM site")
        if stored_format not in (_FORMAT, _ENCRYPTED_FORMAT):
            raise UsageError(
                f"the site's tables have format {stored_format}, but this Roost reads format "
                f"{_ENCRYPTED_FORMAT}: upgrade Roost on this machine"
            )
        return Head(site_id, version)

    def mark_encrypted(self) -> None:
        """Lock out earlier releases, which would mistake an encrypted key for the key itself."""
        self._run("UPDATE site SET format = :format", format=_ENCRYPTED_FORMAT)

    def advance(self) -> None:
        """Increment the version, so that the other machines copy the settings again."""
        self._run("UPDATE site SET version = version + 1")

    def stamps(self, area: str) -> dict[str, str]:
        """Return the stamp of each file in an area by path. A stamp changes with its file."""
        query = f"SELECT path, stamp FROM {self._files} WHERE area = :area AND part = 0"  # noqa: S608
        return dict(self._run(query, area=area))

    def read(self, area: str, path: str) -> Iterator[bytes]:
        """Yield a file's content in parts."""
        query = f"SELECT content FROM {self._files} WHERE (area, path, part) = (:area, :path, :n)"  # noqa: S608
        for part in count():
            [(content,)] = self._run(query, area=area, path=path, n=part)
            yield content
            if len(content) < _PART_BYTES:
                return

    def write(self, area: str, path: str, stamp: str, source: BinaryIO) -> None:
        """Add or replace a file. Its last part is never full."""
        self.delete(area, path)
        insert = "INSERT INTO files VALUES (:area, :path, :part, :stamp, :content)"
        for part in count():
            content = source.read(_PART_BYTES)
            self._run(insert, area=area, path=path, part=part, stamp=stamp, content=content)
            if len(content) < _PART_BYTES:
                return

    def delete(self, area: str, path: str) -> None:
        """Delete a file if it exists."""
        self._run("DELETE FROM files WHERE area = :area AND path = :path", area=area, path=path)

    def heartbeat(self, version: int) -> None:
        """Report that this machine runs with a version of the settings, and drop old reports."""
        self._run(
            "WITH old AS (DELETE FROM machines WHERE id <> :id AND seen < now() - interval '1 day')"
            " INSERT INTO machines VALUES (:id, :role, :place, :version, now()) ON CONFLICT (id) "
            "DO UPDATE SET (role, place, version, seen) = (:role, :place, :version, now())",
            id=self.member.machine_id,
            role=self.member.role,
            place=self.member.place,
            version=version,
        )

    def report_disk(self, *, is_writable: bool) -> None:
        """Report whether this machine can write to its disk, while this connection stays open."""
        name = "roost" if is_writable else f"roost unwritable {self.member.machine_id}"
        self._run("SELECT set_config('application_name', :name, false)", name=name)

    def machines(self) -> list[Machine]:
        """Return the site's machines, servers first, except servers that were replaced.

        A silent broker stays listed, because it may still admit users who were revoked.
        """
        rows = self._run(
            "SELECT m.id, role, place, m.version = site.version, "
            "extract(epoch FROM now() - seen)::float8, NOT EXISTS (SELECT FROM pg_stat_activity "
            "WHERE application_name = 'roost unwritable ' || m.id) "
            "FROM machines m, site ORDER BY 2 DESC, 3"
        )
        machines = [Machine(*row) for row in rows]
        running = {(m.role, m.place) for m in machines if m.is_online and m.role != BROKER}
        return [m for m in machines if m.is_online or (m.role, m.place) not in running]

    def leaders(self) -> dict[str, str]:
        """Return the place of the server that is active for each service that has a leader."""
        schemas = {name: self._database.url.schema(name) for name in LEASED_SERVICES}
        with _translated_errors():
            folders = {
                name: read_schema_info(self._database, schema).holder
                for name, schema in schemas.items()
                if has_leader(self._database, schema)
            }
        return {name: folder.rpartition("/")[0] for name, folder in folders.items() if folder}

    def _exists(self) -> bool:
        query = "SELECT 1 FROM pg_tables WHERE schemaname = :schema AND tablename = 'site'"
        return bool(self._run(query, schema=self._schema))

    def _run(self, statement: str, **parameters: object) -> list[Any]:
        with _translated_errors():
            return self._database.run(statement, **parameters)


def require_head(member: Membership, database: SiteDatabase) -> Head:
    """Return the site's head.

    Raises:
        RoostError: If the database was emptied or replaced, so that copying it would lose the site.
    """
    head = database.head()
    if head is None or head.site_id != member.site_id:
        raise RoostError(
            "the database no longer holds this machine's site: restart `roost up` on a server to "
            "publish its copy again, and then `roost broker serve` on the brokers"
        )
    return head


@contextmanager
def _translated_errors() -> Iterator[None]:
    try:
        yield
    except StoreUnavailableError as error:
        raise DatabaseUnavailableError(str(error)) from None
    except ChassisError as error:
        raise UsageError(f"ROOST_STORE_URL: {error}") from None
