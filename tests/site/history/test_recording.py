"""`roost record`: rows in SQLite and PostgreSQL, each once, however often a message comes."""

from __future__ import annotations

import os
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import RoostError, UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.messages import ModelIndex, ModelLine, RoundComplete, RoundStatus
from roost.protocol.task.presence import Telemetry
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import STATE
from roost.site.broker import BrokerLaunchPlan
from roost.site.history.database import open_database
from roost.site.history.schema import TABLES, message_to_rows
from roost.wire.message import Message

from tests.support.cli import Roost
from tests.support.model_versions import version
from tests.support.ports import free_port
from tests.support.postgresql import PASSWORD, Server, running_postgresql

NOW = datetime(2026, 12, 24, 3, tzinfo=UTC)
LATER = datetime(2026, 12, 25, 3, tzinfo=UTC)


def received(topic: str, message: Message) -> ReceivedMessage:
    """A message as it comes."""
    return ReceivedMessage(topic, message.encode())


ROUND = received(
    "fl/rounds/r/complete",
    RoundComplete(
        round_id="r", outcome=RoundStatus.COMPLETED, model_topic="fl/models/m_v2", model_version=2,
        traffic=99, duration_s=1.5, base_evaluation={"accuracy": 0.5, "num_samples": 3},
    ),
)  # fmt: skip
TASK = received(
    "tasks/t/state", TaskState(task_id="t", state=TaskStatus.FAILED, message="nul\0'; DROP TABLE")
)
INDEX = received(
    "fl/models/index",
    ModelIndex(models={"m": ModelLine(latest=2, versions=(version(1), version(2)))}),
)
FELT = received("proplets/p/telemetry", Telemetry(load=0.5))


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with running_postgresql() as server:
        yield server


@pytest.fixture(params=["psycopg", "pg8000"])
def driver(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    """Select a driver, and hide the developer's own PostgreSQL configuration."""
    pytest.importorskip(request.param)
    if request.param == "pg8000":
        monkeypatch.setitem(sys.modules, "psycopg", None)
    for name in [name for name in os.environ if name.startswith("PG")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    return request.param


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.system)])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """A database of each kind."""
    if request.param == "sqlite":
        return str(tmp_path / "site.db")
    return request.getfixturevalue("server").new_database()


def test_duplicate_messages_keep_one_row_with_the_first_timestamp(place: str) -> None:
    with open_database(place) as database:
        for at in (NOW, LATER):
            database.write(
                row for each in (ROUND, TASK, INDEX) for row in message_to_rows(each, at)
            )
        database.write(message_to_rows(FELT, NOW))
    with open_database(place) as database, closing(database._connection.cursor()) as cursor:
        counts = {}
        for table in TABLES:
            cursor.execute(f"SELECT count(*), min(heard_at), max(heard_at) FROM {table}")
            counts[table] = tuple(cursor.fetchone())
        night = "2026-12-24T03:00:00Z"
        assert counts == {
            name: (number, night, night)
            for name, number in {"rounds": 1, "versions": 2, "tasks": 1, "telemetry": 1}.items()
        }
        cursor.execute("SELECT model, version, bytes, seconds, base_accuracy FROM rounds")
        assert tuple(cursor.fetchone()) == ("m", 2, 99, 1.5, 0.5)
        cursor.execute("SELECT message FROM tasks")
        assert tuple(cursor.fetchone()) == ("nul'; DROP TABLE",), "a text stays one"


def test_unsupported_url_or_non_database_file_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="specify a file for SQLite"), open_database("mysql://x/y"):
        pass
    (tmp_path / "text").write_text("no database" * 100)
    with pytest.raises(RoostError, match="not a database"), open_database(str(tmp_path / "text")):
        pass


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("postgresql://me:hunter@{place}/x", "{place}/x: .*refused"),
        ("postgresql://me:hunter@hunter@{place}/x", "{place}/x: .*refused"),
        ("postgresql://me@{place}/x?password=hunter", "{place}/x: .*refused"),
        ("postgresql://me:hunter/hunter#hunter@{place}/x", "%2F"),
        ("postgresql://me:hunter/a?hunter=b@{place}/x", "%2F"),
        ("postgresql://me:hunter@{place}/x?sslmode=required", "sslmode.*required"),
        ("postgresql://me:hunter@{place}/x?sslmode=verify-ca&sslrootcert=gone", "{place}/x"),
        ("postgresql://me:hunter@127.0.0.1:port/x", "invalid PostgreSQL URL"),
        ("postgresql:/me:hunter@{place}/x", "invalid PostgreSQL URL"),
        ("postgresql+psycopg2://me:hunter@{place}/x", "psycopg2.*postgresql://"),
        ("mysql://{place}/x?password=hunter", "mysql"),
        ("host=127.0.0.1 password=hunter", "postgresql://"),
    ],
)
def test_errors_never_contain_the_password(url, expected, driver, roost):
    place = f"127.0.0.1:{free_port()}"
    with pytest.raises(RoostError, match=expected.format(place=place)) as caught:  # noqa: SIM117
        with open_database(url.format(place=place)):
            pass
    assert "hunter" not in str(caught.value)


def uses_tls(url: str) -> bool:
    with open_database(url) as database, closing(database._connection.cursor()) as cursor:
        cursor.execute("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()")
        return cursor.fetchone()[0]


@pytest.mark.system
def test_each_sslmode_has_its_libpq_meaning(server, driver, monkeypatch):
    """The server's certificate is self-signed and valid for `localhost` only."""
    by_address = server.new_database()
    by_name = by_address.replace("127.0.0.1", "localhost")
    trusted = f"sslrootcert={server.certificate}"
    assert uses_tls(f"{by_address}?sslmode=require")
    assert uses_tls(by_address)
    assert not uses_tls(f"{by_address}?sslmode=disable")
    assert not uses_tls(f"{by_address}?sslmode=allow")
    assert uses_tls(f"{by_address}?sslmode=verify-ca&{trusted}")
    assert uses_tls(f"{by_name}?sslmode=verify-full&{trusted}")
    for url in (
        f"{by_address}?sslmode=verify-full&{trusted}",
        f"{by_name}?sslmode=verify-full",
        f"{by_name}?sslmode=require&sslrootcert={server.other_certificate}",
    ):
        with pytest.raises(RoostError, match="certificate"):
            uses_tls(url)
    monkeypatch.setenv("SSL_CERT_FILE", str(server.certificate))
    assert uses_tls(f"{by_name}?sslmode=verify-full"), "the system's CAs are the default"
    monkeypatch.setenv("PGSSLMODE", "disable")
    assert not uses_tls(by_address)


@pytest.mark.system
def test_password_can_come_from_the_environment(server, driver, monkeypatch, tmp_path):
    url = server.new_database().replace(f":{PASSWORD}@", "@")
    with pytest.raises(RoostError, match="password"):
        uses_tls(url)
    if driver == "psycopg":
        (tmp_path / ".pgpass").touch(0o600)
        (tmp_path / ".pgpass").write_text(f"*:*:*:*:{PASSWORD}\n")
        assert uses_tls(url)
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    assert uses_tls(url)
    assert uses_tls(url.replace("postgres@", "")), "the user defaults to postgres"
    assert not uses_tls(f"postgresql:///postgres?host={server.folder}&port={server.port}")


@pytest.mark.system
def test_existing_tables_need_no_create_privilege(server, driver):
    """Each missing privilege is reported with a GRANT statement that resolves it."""
    admin, role = server.new_database(), f"Recorder-{driver}"
    server.execute(admin, f"CREATE ROLE \"{role}\" LOGIN PASSWORD '{PASSWORD}'")
    server.execute(admin, "REVOKE CREATE ON SCHEMA public FROM PUBLIC")
    url = admin.replace("//postgres:", f"//{role}:")

    def suggested_grant() -> str:
        with pytest.raises(RoostError) as caught, open_database(url):
            pass
        return str(caught.value).split("`")[1]

    create = suggested_grant()
    assert create == f'GRANT USAGE, CREATE ON SCHEMA public TO "{role}"'
    with open_database(admin):
        pass
    server.execute(admin, suggested_grant())
    with open_database(url) as database:
        database.write(message_to_rows(TASK, NOW))
    server.execute(admin, "DROP TABLE telemetry")
    server.execute(admin, create)
    with open_database(url) as database:
        database.write(message_to_rows(FELT, NOW))


def test_long_read_does_not_block_writes_to_sqlite(tmp_path):
    file = str(tmp_path / "site.db")
    with open_database(file) as database, closing(sqlite3.connect(file)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM tasks").fetchall()
        database._connection.execute("PRAGMA busy_timeout=0")
        database.write(message_to_rows(TASK, NOW))


@pytest.mark.parametrize("telemetry", [0, 300])
def test_recorder_reconnects_before_any_telemetry_arrived(place, telemetry, roost, monkeypatch):
    """The database connection breaks while the recorder waits for its first message."""
    connections = []

    @contextmanager
    def tracked(*args):
        with open_database(*args) as database:
            connections.append(database._connection)
            yield database

    def gather(_wire, *, once):
        if len(connections) == 1:
            cursor = connections[0].cursor()
            if place.startswith("postgresql"):
                with suppress(Exception):
                    cursor.execute("SELECT pg_terminate_backend(pg_backend_pid())")
            else:
                cursor.execute("PRAGMA query_only=ON")
        return batches.pop(0)

    batches = [[TASK], [TASK], []]
    wire = SimpleNamespace(subscribe=lambda *_: None, catch_up=lambda: None)
    monkeypatch.setattr("roost.cli.options.CommandContext.connect", lambda _call: nullcontext(wire))
    monkeypatch.setattr("roost.cli.commands.record.open_database", tracked)
    monkeypatch.setattr("roost.cli.commands.record._next_batch", gather)
    monkeypatch.setattr("roost.cli.commands.record._RETRY_S", 0)
    if place.startswith("postgresql"):
        place = place.replace(f":{PASSWORD}@", "@") + f"?password={PASSWORD}"
    answer = roost("record", place, "--telemetry", telemetry)
    assert answer.code == 0, answer.err
    assert PASSWORD not in answer.out + answer.err
    with open_database(place) as database, closing(database._connection.cursor()) as cursor:
        cursor.execute("SELECT task_id FROM tasks")
        assert [tuple(row) for row in cursor.fetchall()] == [("t",)]


@pytest.mark.system
@pytest.mark.parametrize("broker", ["embedded"], indirect=True)
def test_record_once_stores_retained_messages(broker: BrokerLaunchPlan, roost: Roost) -> None:
    ended = TaskState(task_id="t", state=TaskStatus.SUCCEEDED)
    with BrokerConnection.connect(broker.url) as wire:
        wire.publish(STATE.format(task_id="t"), ended, retain=True)
    answer = roost("record", "site.db", "--once", "--broker", broker.url)
    assert answer.code == 0, answer.err
    with open_database("site.db") as database:
        found = database._connection.execute("SELECT task_id, state FROM tasks").fetchall()
    assert found == [("t", "succeeded")]
