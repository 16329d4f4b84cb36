"""The tables of one service's schema.

They mirror those of a SQLite state file, with two differences. Strings are stored as UTF-8 in
``bytea``, because ``text`` cannot hold NUL. Long keys are indexed by their digest, because an index
entry is limited to 2,700 bytes. The single row of ``meta`` has no counterpart in SQLite.
"""

from dataclasses import dataclass
from typing import Final

from roost.chassis.storage.audit_trail import ENTRY_FIELDS
from roost.chassis.storage.postgres.database import Database
from roost.chassis.storage.schema import require_supported

SCHEMA_VERSION: Final = 2
_MAX_PLAIN_KEY_BYTES: Final = 256


def index_key(key: str) -> str:
    """Return the SQL for a key as the indexes of entities, timers and retained messages hold it.

    Hashing every key would cost a fifth of the server's time in a commit. The prefix makes a hashed
    key longer than any plain one, so the two cannot collide.
    """
    hashed = f"substr({key}, 1, {_MAX_PLAIN_KEY_BYTES}) || sha256({key})"
    return f"(CASE WHEN length({key}) <= {_MAX_PLAIN_KEY_BYTES} THEN {key} ELSE {hashed} END)"


_KEY_INDEXES: Final = f"""
CREATE UNIQUE INDEX entities_key ON entities (kind, {index_key("id")});
CREATE UNIQUE INDEX timers_key ON timers ({index_key("key")});
CREATE UNIQUE INDEX retained_key ON retained ({index_key("topic")});
"""
_UPGRADE_FROM_1: Final = f"""
UPDATE meta SET tables_version = 2;
DROP INDEX entities_key, timers_key, retained_key;
{_KEY_INDEXES}
"""  # noqa: S608 - constants
_WITHOUT_IDENTITY: Final = """
SELECT oid::regclass::text FROM pg_class
WHERE relnamespace = to_regnamespace(:name) AND relkind = 'r' AND relreplident = 'd'
    AND pg_has_role(relowner, 'USAGE')
    AND oid NOT IN (SELECT indrelid FROM pg_index WHERE indisprimary)
"""
_UNCOMPRESSED: Final = {
    "entities": ("body",),
    "outbox": ("body", "payload"),
    "retained": ("body", "payload"),
}
_TABLES: Final = f"""
CREATE TABLE meta (
    tables_version int NOT NULL, states_version int NOT NULL DEFAULT 0,
    term bigint NOT NULL DEFAULT 0, holder bytea NOT NULL DEFAULT '', moved_to bytea,
    clock float8 NOT NULL DEFAULT 0, clock_at timestamptz NOT NULL DEFAULT now()
);
INSERT INTO meta VALUES ({SCHEMA_VERSION});
CREATE TABLE entities (
    position bigint NOT NULL, kind bytea NOT NULL, id bytea NOT NULL, body bytea NOT NULL
) WITH (fillfactor = 70);
CREATE TABLE outbox (
    id bigint PRIMARY KEY, kind bytea NOT NULL, body bytea NOT NULL, payload bytea
);
CREATE TABLE timers (key bytea NOT NULL, at float8 NOT NULL) WITH (fillfactor = 70);
CREATE TABLE retained (
    position bigint NOT NULL, topic bytea NOT NULL, body bytea NOT NULL, payload bytea NOT NULL,
    expires_at float8
) WITH (fillfactor = 70);
{_KEY_INDEXES}
CREATE TABLE set_aside (
    id bigint PRIMARY KEY, at float8 NOT NULL, event bytea NOT NULL, error bytea NOT NULL
);
CREATE TABLE deaths (id bigint PRIMARY KEY, name bytea UNIQUE NOT NULL, times bigint NOT NULL);
CREATE TABLE audit (
    id bigint PRIMARY KEY, at float8 NOT NULL,
    {", ".join(f'"{name}" bytea' for name in ENTRY_FIELDS)}, times bigint NOT NULL DEFAULT 1
);
CREATE INDEX audit_key ON audit (sha256(key), id) WHERE key IS NOT NULL;
CREATE TABLE audit_tasks (
    entry bigint NOT NULL, task bytea NOT NULL, devices bytea, outcome bytea, reason bytea
);
CREATE UNIQUE INDEX audit_tasks_key ON audit_tasks (entry, sha256(task));
""" + "".join(  # noqa: S608 - constants
    f"ALTER TABLE {table} SET (toast_tuple_target = 8160), ALTER {column} SET STORAGE EXTERNAL;"
    for table, columns in _UNCOMPRESSED.items()
    for column in columns
)


@dataclass(frozen=True)
class SchemaInfo:
    """The metadata of a service's schema. The defaults describe one that does not exist.

    Attributes:
        states_version: The version of the service's states, or 0 if the schema holds no state.
        holder: The host and state folder of the last leader.
        moved_to: The host and folder to which the state was moved, or None if it was not.
        clock: The service's clock at the last commit, plus the time that has passed since.
    """

    states_version: int = 0
    holder: str = ""
    moved_to: str | None = None
    clock: float = 0.0


def describe_schema(database: Database, schema: str) -> str:
    """Return a schema's name and server, for messages."""
    return f"schema {schema} in PostgreSQL at {database.url.server}"


def _exists(database: Database, schema: str) -> bool:
    ((exists,),) = database.run("SELECT to_regclass(:table) IS NOT NULL", table=f"{schema}.meta")
    return bool(exists)


def read_schema_info(database: Database, schema: str) -> SchemaInfo:
    """Return a schema's metadata.

    Raises:
        StateTooNewError: If a newer release wrote the tables.
    """
    if not _exists(database, schema):
        return SchemaInfo()
    ((version,),) = database.script(f"SELECT tables_version FROM {schema}.meta")  # noqa: S608 - a validated name
    require_supported(describe_schema(database, schema), "tables", version, SCHEMA_VERSION)
    ((states, holder, moved_to, clock, elapsed),) = database.script(
        "SELECT states_version, holder, moved_to, clock, "  # noqa: S608
        f"clock_timestamp() - clock_at FROM {schema}.meta"
    )
    moved_to = None if moved_to is None else moved_to.decode()
    return SchemaInfo(
        states, holder.decode(), moved_to, clock and clock + max(0.0, elapsed.total_seconds())
    )


def use_schema(database: Database, schema: str) -> None:
    """Make a schema the connection's default, and create or upgrade it and its tables."""
    database.script(f"SET search_path = {schema}")
    if _exists(database, schema):
        allow_replication(database, schema)
        if database.script("SELECT 1 FROM meta WHERE tables_version = 1"):
            database.script(_UPGRADE_FROM_1)
        return
    create_tables(database, schema, _TABLES)


def create_tables(database: Database, schema: str, statements: str) -> None:
    """Create tables in the connection's default schema, and that schema if it is missing."""
    # `IF NOT EXISTS` needs the privilege to create a schema even if an administrator has made it.
    ((is_missing,),) = database.run("SELECT to_regnamespace(:name) IS NULL", name=schema)
    database.script(f"CREATE SCHEMA {schema}; {statements}" if is_missing else statements)
    allow_replication(database, schema)


def allow_replication(database: Database, schema: str) -> None:
    """Give a replica identity to each table that lacks one, as logical replication requires."""
    for (table,) in database.run(_WITHOUT_IDENTITY, name=schema):
        database.script(f"ALTER TABLE {table} REPLICA IDENTITY FULL")
