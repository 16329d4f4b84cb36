"""Copying a service's state between its PostgreSQL schema and a SQLite file.

Rows are copied as they are, whatever their kind or version, and in bounded chunks. A SQLite file is
thereby the common format of backups, of moves between stores, and of commands that read the state.
"""

import hashlib
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from roost.chassis.errors import CorruptStateError
from roost.chassis.storage.audit_trail import ENTRY_FIELDS, create_audit_tables
from roost.chassis.storage.postgres.arrays import array_type, encode_array
from roost.chassis.storage.postgres.database import Database
from roost.chassis.storage.postgres.schema import describe_schema, read_schema_info
from roost.chassis.storage.schema import migrate, read_versions

_CHUNK_ROWS: Final = 1000
_CHUNK_BYTES: Final = 8_000_000

Row = Sequence[Any]


@dataclass(frozen=True)
class _Table:
    """A table's columns with their types, and the columns that determine the order of its rows."""

    name: str
    columns: dict[str, str]
    order: str

    @property
    def names(self) -> str:
        return ", ".join(f'"{column}"' for column in self.columns)


_TABLES: Final = (
    _Table("entities", {"kind": "text", "id": "text", "body": "bytea"}, "position"),
    _Table("outbox", {"id": "bigint", "kind": "text", "body": "bytea", "payload": "bytea"}, "id"),
    _Table("timers", {"key": "text", "at": "float8"}, "key"),
    _Table(
        "retained",
        {"topic": "text", "body": "bytea", "payload": "bytea", "expires_at": "float8"},
        "position",
    ),
    _Table("set_aside", {"id": "bigint", "at": "float8", "event": "text", "error": "text"}, "id"),
    _Table("deaths", {"id": "bigint", "name": "text", "times": "bigint"}, "id"),
    _Table(
        "audit",
        {"id": "bigint", "at": "float8", **dict.fromkeys(ENTRY_FIELDS, "text"), "times": "bigint"},
        "id",
    ),
    _Table(
        "audit_tasks",
        {"entry": "bigint", **dict.fromkeys(("task", "devices", "outcome", "reason"), "text")},
        "entry, task",
    ),
)


def _sqlite_rows(file: sqlite3.Connection, table: _Table) -> Iterator[Row]:
    if not file.execute("SELECT 1 FROM sqlite_master WHERE name=?", (table.name,)).fetchone():
        return  # The audit tables are optional.
    # A body that was edited by hand may be stored as text.
    names = ", ".join(
        f'CAST("{name}" AS BLOB)' if type_ == "bytea" else f'"{name}"'
        for name, type_ in table.columns.items()
    )
    order = table.order.replace("position", "rowid")
    yield from file.execute(f"SELECT {names} FROM {table.name} ORDER BY {order}")  # noqa: S608 - constants


def _postgres_rows(database: Database, schema: str, table: _Table) -> Iterator[Row]:
    """Yield a table's rows with the types that SQLite returns. This needs a transaction."""
    is_text = [type_ == "text" for type_ in table.columns.values()]
    query = f"SELECT {table.names} FROM {schema}.{table.name} ORDER BY {table.order}"  # noqa: S608 - validated names
    database.script(f"DECLARE export NO SCROLL CURSOR FOR {query}")
    count = 16 if "payload" in table.columns else _CHUNK_ROWS  # Payloads can be large.
    while rows := database.script(f"FETCH {count} FROM export"):
        for row in rows:
            yield tuple(
                value.decode() if text and value is not None else value
                for value, text in zip(row, is_text, strict=True)
            )
    database.script("CLOSE export")


def _chunks(rows: Iterator[Row]) -> Iterator[list[Row]]:
    chunk: list[Row] = []
    size = 0
    for row in rows:
        chunk.append(row)
        size += sum(len(value) for value in row if isinstance(value, str | bytes))
        if len(chunk) == _CHUNK_ROWS or size >= _CHUNK_BYTES:
            yield chunk
            chunk, size = [], 0
    if chunk:
        yield chunk


def _summarize(rows: Iterator[Row]) -> tuple[int, bytes]:
    digest, count = hashlib.sha256(), 0
    for row in rows:
        digest.update(repr(row).encode())
        count += 1
    return count, digest.digest()


def is_same_state(database: Database, schema: str, file: sqlite3.Connection) -> bool:
    """Return whether a schema and a file have the same rows in the same order.

    Call this inside a transaction.
    """
    return read_schema_info(database, schema).states_version == read_versions(file)[1] and all(
        _summarize(_sqlite_rows(file, table)) == _summarize(_postgres_rows(database, schema, table))
        for table in _TABLES
    )


def verify_copy(database: Database, schema: str, file: sqlite3.Connection) -> None:
    """Read a schema and a file back and compare them. Call this inside a transaction.

    Raises:
        CorruptStateError: If they differ.
    """
    if not is_same_state(database, schema, file):
        raise CorruptStateError(
            f"{describe_schema(database, schema)} differs from the SQLite file after copying; the "
            "original is unchanged. Report this as a bug"
        )


def clear_schema(database: Database, schema: str) -> None:
    """Delete all state from a schema. Call this inside a transaction."""
    for table in _TABLES:
        database.script(f"DELETE FROM {schema}.{table.name}")  # noqa: S608 - validated names
    database.script(f"UPDATE {schema}.meta SET states_version = 0")  # noqa: S608


def import_state(file: sqlite3.Connection, database: Database, schema: str) -> None:
    """Copy a file's state into the tables of an empty schema. Call this inside a transaction."""
    for table in _TABLES:
        columns, position = table.columns, 0
        arrays = ", ".join(f":c{i}::{array_type(t)}" for i, t in enumerate(columns.values()))
        first = ":start::bigint + n, " if table.order == "position" else ""
        insert = (
            f"INSERT INTO {schema}.{table.name} SELECT {first}{table.names} "  # noqa: S608 - validated names
            f"FROM unnest({arrays}) WITH ORDINALITY AS c ({table.names}, n)"
        )
        for chunk in _chunks(_sqlite_rows(file, table)):
            encoded = map(encode_array, zip(*chunk, strict=True), columns.values())
            database.run(insert, start=position, **{f"c{i}": c for i, c in enumerate(encoded)})
            position += len(chunk)
    update = f"UPDATE {schema}.meta SET states_version = :version, moved_to = NULL"  # noqa: S608
    database.run(update, version=read_versions(file)[1])


def export_state(database: Database, schema: str, path: Path) -> None:
    """Write a schema's state to a new SQLite file. Call this inside a transaction.

    The transaction must be REPEATABLE READ unless the caller holds the service's lock.
    """
    version = read_schema_info(database, schema).states_version
    with closing(sqlite3.connect(path, isolation_level=None)) as file:
        migrate(file, (), lambda _table, _kind, _body: None)
        file.execute("BEGIN")
        create_audit_tables(file)
        for table in _TABLES:
            marks = ",".join("?" * len(table.columns))
            insert = f"INSERT INTO {table.name} ({table.names}) VALUES ({marks})"  # noqa: S608 - constants
            file.executemany(insert, _postgres_rows(database, schema, table))
        file.execute("UPDATE versions SET version=? WHERE name='states'", (version,))
        file.execute("COMMIT")
