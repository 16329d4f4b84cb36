"""Idempotent writing of rows to SQLite or PostgreSQL."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from itertools import groupby
from pathlib import Path
from typing import Any, Final

from roost.chassis.errors import InvalidSettingError
from roost.chassis.storage.postgres.drivers import INSTALL_PSYCOPG, connect, load_driver
from roost.chassis.storage.postgres.libpq import describe_error, describe_server
from roost.chassis.storage.postgres.url import EXAMPLE, parse_url
from roost.client.errors import RoostError, UsageError
from roost.site.history.schema import TABLES, Row, TableSchema

_RECEIVED_AT_COLUMN: Final = "heard_at"
_KEYWORD_STRING: Final = re.compile(r"(^|\s)(host|dbname|user|password|service)\s*=")
_NO_DRIVER: Final = f"PostgreSQL needs a driver: {INSTALL_PSYCOPG}"
_PRIVILEGES: Final = ("SELECT", "INSERT", "UPDATE")


class Database:
    """An open database with the tables in `rows.TABLES`.

    Attributes:
        name: Identifies the database in messages; contains no credentials.
    """

    def __init__(self, connection: Any, placeholder: str, name: str) -> None:
        """Wrap a DB-API connection whose parameter placeholder is `placeholder`."""
        self._connection, self._placeholder = connection, placeholder
        self.name = name

    def write(self, rows: Iterable[Row]) -> None:
        """Write rows in one transaction, updating those that already exist."""
        cursor = self._connection.cursor()
        for name, group in groupby(sorted(rows, key=lambda r: r.table), lambda r: r.table):
            statement = _upsert_statement(name, TABLES[name], self._placeholder)
            for row in group:
                cursor.execute(statement, tuple(map(_strip_nul, row.values)))
        self._connection.commit()


def _strip_nul(value: Any) -> Any:
    """Strip NUL characters from a string value, because PostgreSQL rejects them."""
    return value.replace("\0", "") if isinstance(value, str) else value


def _create_statement(name: str, table: TableSchema) -> str:
    names = list(table.columns)
    columns = ", ".join(f'"{column}" {kind}' for column, kind in table.columns.items())
    key = ", ".join(f'"{column}"' for column in names[: table.key])
    return f'CREATE TABLE IF NOT EXISTS "{name}" ({columns}, PRIMARY KEY ({key}))'


def _upsert_statement(name: str, table: TableSchema, placeholder: str) -> str:
    """Return the SQL upsert for a table, which keeps the first `heard_at` on redelivery."""
    names = list(table.columns)
    quoted = ", ".join(f'"{column}"' for column in names)
    key = ", ".join(f'"{column}"' for column in names[: table.key])
    new = [column for column in names[table.key :] if column != _RECEIVED_AT_COLUMN]
    changes = ", ".join(f'"{column}"=excluded."{column}"' for column in new)
    marks = ", ".join([placeholder] * len(names))
    return (
        f'INSERT INTO "{name}" ({quoted}) VALUES ({marks}) '  # noqa: S608 - names of this module
        f"ON CONFLICT ({key}) DO UPDATE SET {changes}"
    )


@contextmanager
def open_database(
    location: str, warn: Callable[[str], None] = lambda _: None
) -> Iterator[Database]:
    """Open a database and create the missing tables. Errors never contain the password.

    Args:
        location: A file for SQLite, or a PostgreSQL URL.
        warn: Receives warnings about the connection settings.

    Raises:
        UsageError: If `location` is neither, or no PostgreSQL driver is installed.
        RoostError: If the database cannot be opened or written.
    """
    if location.startswith(("postgresql:", "postgres:")):
        opening = _postgresql(location, warn)
    elif "://" in location or _KEYWORD_STRING.search(location):
        scheme = re.match(r"[\w+.:-]+://", location)
        kind = f"{scheme[0]} URLs" if scheme else "connection strings"
        raise UsageError(f"{kind} are not supported: specify a file for SQLite, or {EXAMPLE}")
    else:
        opening = _sqlite(location)
    with opening as database:
        yield database


@contextmanager
def _sqlite(file: str) -> Iterator[Database]:
    try:
        with closing(sqlite3.connect(Path(file).expanduser())) as connection:
            connection.execute("PRAGMA fullfsync=ON")
            try:
                connection.execute("PRAGMA journal_mode=WAL")  # Readers no longer block writes.
                connection.execute("BEGIN IMMEDIATE")  # Fails now if the file is read-only.
                connection.rollback()
            except sqlite3.OperationalError as error:
                if error.sqlite_errorcode != sqlite3.SQLITE_BUSY:
                    raise  # A lock is temporary; the next connection switches to WAL.
            for name, table in TABLES.items():
                connection.execute(_create_statement(name, table))
            yield Database(connection, "?", file)
    except sqlite3.Error as error:
        raise RoostError(f"{file}: {error}") from error


@contextmanager
def _postgresql(url: str, warn: Callable[[str], None]) -> Iterator[Database]:
    try:
        parameters = parse_url(url)
        driver = load_driver("psycopg", "pg8000.dbapi", otherwise=_NO_DRIVER)
    except InvalidSettingError as error:
        raise UsageError(str(error)) from None
    name = f"PostgreSQL at {describe_server(parameters)}"
    try:
        connection = connect(driver, parameters, warn)
        try:
            _prepare_postgresql(connection.cursor(), name)
            connection.commit()
            yield Database(connection, "%s", name)
        finally:
            with suppress(driver.Error, OSError):  # Do not hide the error that broke it.
                connection.close()
    except (driver.Error, OSError, UnicodeError) as error:
        raise RoostError(f"{name}: {describe_error(error)}") from error


def _prepare_postgresql(cursor: Any, database_name: str) -> None:
    """Create the missing tables, and check that the user may write to the existing ones.

    `CREATE TABLE IF NOT EXISTS` needs the CREATE privilege even if the table exists.

    Raises:
        RoostError: If a privilege is missing; the message names the GRANT statement.
    """

    def select(expression: str, *values: str) -> Any:
        cursor.execute(f"SELECT {expression}", values)
        return cursor.fetchone()[0]

    def denied(action: str, privileges: str) -> RoostError:
        user = select("quote_ident(current_user)")
        return RoostError(
            f"{database_name}: {user} has no permission to {action}. "
            f"As an administrator, run `GRANT {privileges} TO {user}` in that database"
        )

    missing = [name for name in TABLES if select("to_regclass(%s::text) IS NULL", name)]
    if missing and not select("has_schema_privilege(current_schema(), 'CREATE')"):
        schema = select("quote_ident(coalesce(current_schema(), 'public'))")
        raise denied(f"create {', '.join(missing)}", f"USAGE, CREATE ON SCHEMA {schema}")
    for name in missing:
        cursor.execute(_create_statement(name, TABLES[name]))
    check = "has_any_column_privilege(%s::text, %s::text)"
    unwritable = ", ".join(
        name for name in TABLES if not all(select(check, name, kind) for kind in _PRIVILEGES)
    )
    if unwritable:
        raise denied(f"write to {unwritable}", f"{', '.join(_PRIVILEGES)} ON {unwritable}")
