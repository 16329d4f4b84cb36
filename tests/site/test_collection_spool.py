"""Acknowledged messages wait in a spool until the next append (TABLE-043)."""

import errno
import json
import os
import random
import sqlite3
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.storage.store import open_readonly
from roost.client.mqtt.connection import BrokerConnection
from roost.proplet.adapters.sidecars import sidecar_command
from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.collection.intake import Intake
from roost.site.collection.sample_status import SampleStatus
from roost.site.collection.sidecar import CollectionSidecar
from roost.site.collection.sync import merge_log
from roost.tables import AppendSettings, import_table
from roost.tables.appending.appender import inspect_table
from roost.tables.collecting import inbox as inbox_module
from roost.tables.collecting import sample_feed
from roost.tables.collecting.declaration_file import save_declaration
from roost.tables.collecting.inbox import Delivery, Inbox
from roost.tables.collecting.message_values import Message
from roost.tables.collecting.sample_declaration import SampleDeclaration
from roost.tables.collecting.sample_feed import SampleFeed
from roost.tables.collecting.spool import Spool

from tests.support.waiting import DEADLINE_S, wait_until

ROWS = 100
DECLARED = CollectionDeclaration(topic="room/#", label="busy")
SAMPLES = {
    "inputs": {"heat": {"topic": "room/heat", "path": "heat", "type": "number"}},
    "trigger": "room/heat",
    "label": {"name": "busy", "topic": "room/busy", "path": "busy", "predict": "classes"},
}


class Crash(BaseException):
    """The simulated end of the process."""


@pytest.fixture
def files(tmp_path):
    """A collection with the default interval, whose first hour is over."""
    files = CollectionFiles(tmp_path / "room")
    files.inbox.parent.mkdir()
    rows = "".join(f"{n}.5,{('no', 'half')[n % 2]}\n" for n in range(ROWS))
    (tmp_path / "first.csv").write_text("heat,busy\n" + rows)
    import_table(tmp_path / "first.csv", files.folder, "busy")
    files.declaration.write_bytes(DECLARED.to_file())
    os.utime(files.declaration, (time.time() - 3600,) * 2)
    return files


def declare_samples(files):
    save_declaration(files.folder, SampleDeclaration.from_json(SAMPLES))


def messages(first, count):
    for n in range(first, first + count):
        yield Message("room/heat", b'{"heat": %d.5}' % n, 60.0 * n)
        yield Message("room/busy", b'{"busy": "no"}', 60.0 * n + 1)


def new_heats(files, column="heat"):
    merge_log(files.folder)
    return [*map(int, inspect_table(files.folder, AppendSettings()).column(column))][ROWS:]


def read_counts(files):
    with open_readonly(files.inbox) as database:
        return Inbox(database).counts()


@contextmanager
def crashing(rng):
    """Crash at a random write or SQL statement, and tear the record that was being written."""
    steps, append, clear = iter(range(rng.randrange(150))), Spool.append, Spool.clear

    def step():
        if next(steps, None) is None:
            raise Crash

    def append_or_tear(spool, record):
        start = spool.path.stat().st_size if spool.path.exists() else 0
        end = append(spool, record)
        try:
            step()
        except Crash:
            os.truncate(spool.path, rng.choice([end, end - 1, rng.randrange(start, end)]))
            os.truncate(spool.path, rng.choice([spool.path.stat().st_size, end]))  # Adds zeros.
            raise
        return end

    def clear_or_revert(spool):
        step()  # A power cut that reverts the truncation leaves the same state.
        clear(spool)
        step()

    class Connection(sqlite3.Connection):
        def execute(self, sql, *parameters):
            if sql.startswith(("INSERT", "REPLACE", "DELETE")):
                step()
            return super().execute(sql, *parameters)

    connect = sqlite3.connect
    with (
        patch.object(Spool, "append", append_or_tear),
        patch.object(Spool, "clear", clear_or_revert),
        patch("sqlite3.connect", lambda path, **_: connect(path, factory=Connection)),
        suppress(Crash),
    ):
        yield


@pytest.mark.parametrize("seed", range(12))
def test_crashes_at_any_point_lose_and_repeat_no_reading(tmp_path, monkeypatch, seed):
    """TABLE-043. As a broker does, the test resends the message that was not acknowledged."""
    rng, path, has_samples = random.Random(seed), tmp_path / "inbox.db", seed % 3 > 0
    monkeypatch.setattr(inbox_module, "_MAX_SPOOL_BYTES", 1000)
    monkeypatch.setattr(sample_feed, "_MIN_JOURNAL_BYTES", 1500)
    queue, acknowledged, sent = [*messages(0, 40)], 0, 0
    with closing(Inbox.open(path)) as inbox:
        SampleFeed(inbox).follow(SampleDeclaration.from_json(SAMPLES))
    while acknowledged < len(queue):
        with crashing(rng), closing(Inbox.open(path)) as inbox, closing(Inbox.open(path)) as other:
            feed = SampleFeed(inbox)
            for message in queue[acknowledged:]:
                is_resent, sent, receipt = sent > acknowledged, acknowledged + 1, str(acknowledged)
                if has_samples:
                    feed.receive(message, receipt, is_resent=is_resent)
                    feed.spool()
                else:
                    inbox.add_to_spool([Delivery(message.payload, receipt.encode(), is_resent)])
                acknowledged += 1
                assert other.counts()["pending"] == acknowledged // (1 + has_samples)
                if rng.random() < 0.3:
                    other.commit_spool()
    with closing(Inbox.open(path)) as inbox:
        stored = [*inbox.read(999).values()]
        if has_samples:
            assert [json.loads(row)["heat"] for row in stored] == [n + 0.5 for n in range(40)]
            assert SampleFeed(inbox).assembler.counts["samples"] == 40
        else:
            assert stored == [message.payload for message in queue]


def test_a_last_record_with_a_hole_is_dropped(files):
    """TABLE-043. A power cut can leave the end of an unsynced record without its middle."""
    with closing(Inbox.open(files.inbox)) as inbox:
        for payload in (b"first", b"second"):
            inbox.add_to_spool([Delivery(payload)])
    path = Spool(files.inbox).path
    path.write_bytes(path.read_bytes().replace(b"second", bytes(6)))
    with closing(Inbox.open(files.inbox)) as inbox:
        assert [*inbox.read(9).values()] == [b"first"]


def test_readers_see_the_spool_before_and_after_its_commit(files):
    """TABLE-043."""
    declare_samples(files)
    with closing(Inbox.open(files.inbox)) as inbox, open_readonly(files.inbox) as database:
        feed, reader = Intake(files.folder, DECLARED, inbox, 0).feed, Inbox(database)
        for message in (*messages(ROWS, 2), Message("room/heat", b"\xff\n", 9000)):
            feed.receive(message)
            feed.spool()
        assert inbox.last_id() == 0
        for step in (inbox.commit_spool, inbox.trim_spool, inbox.commit_spool):
            assert reader.counts() == {"stored": 0, "pending": 2, "rejected": 1}
            assert [payload for payload, _ in reader.rejections()] == [b"\xff\n"]
            assert SampleStatus.read(files).counts["samples"] == 2
            step()
    assert Spool(files.inbox).path.read_bytes() == b""


def test_a_renamed_column_also_applies_to_spooled_rows(files):
    """TABLE-043, TABLE-061."""
    declare_samples(files)
    with closing(Inbox.open(files.inbox)) as inbox:
        feed = Intake(files.folder, DECLARED, inbox, 0).feed
        for message in messages(ROWS, 2):
            feed.receive(message)
            feed.spool()
    renamed = SAMPLES | {"inputs": {"warmth": SAMPLES["inputs"]["heat"]}}
    save_declaration(files.folder, SampleDeclaration.from_json(renamed))
    with closing(Inbox.open(files.inbox)) as inbox:
        assert Intake(files.folder, DECLARED, inbox, 0).problem == ""
    assert new_heats(files, "warmth") == [100, 101]


def test_the_spool_is_bounded_and_as_private_as_its_database(files):
    """TABLE-043."""
    with closing(Inbox.open(files.inbox)) as inbox:
        files.inbox.chmod(0o600)
        for _ in range(5):
            inbox.add_to_spool([Delivery(b"x" * 60_000)])
        assert inbox.last_id() == 5
    status = Spool(files.inbox).path.stat()
    assert (status.st_size, status.st_mode) == (0, files.inbox.stat().st_mode)


def test_a_copy_ignores_a_spool_that_is_newer_than_its_database(files, tmp_path):
    """TABLE-043. A backup reads the files one after the other."""
    copy = tmp_path / "copy.db"
    with closing(Inbox.open(files.inbox)) as inbox:
        with closing(sqlite3.connect(copy)) as database:
            inbox.database.backup(database)
        for payload in (b"1", b"2"):
            inbox.empty_spool()
            inbox.add_to_spool([Delivery(payload)])
    Spool(copy).path.write_bytes(Spool(files.inbox).path.read_bytes())
    with closing(Inbox.open(copy)) as inbox:
        inbox.add_to_spool([Delivery(b"3")])
        inbox.commit_spool()
        assert [*inbox.read(9).values()] == [b"3"]


@pytest.mark.parametrize("has_samples", [True, False])
def test_a_full_disk_acknowledges_nothing(files, has_samples):
    """TABLE-043. The write that fails leaves a part of its record."""
    if has_samples:
        declare_samples(files)
    sidecar, acknowledged, spool = CollectionSidecar(files, DECLARED), [], Spool(files.inbox)
    session = SimpleNamespace(connected=False, generation=1, ack=acknowledged.append)

    def fill_disk(descriptor):
        os.ftruncate(descriptor, os.fstat(descriptor).st_size - 9)
        raise OSError(errno.ENOSPC, "No space left on device")

    with closing(Inbox.open(files.inbox)) as inbox:
        intake = Intake(files.folder, DECLARED, inbox, 0)

        def receive(mid):
            message = ReceivedMessage("room/heat", b'{"heat": 1}')
            sidecar._received.put((message, AckToken(1, mid, 1), time.time(), False))
            sidecar._store_received(inbox, intake, session, 0)

        receive(1)
        with patch("os.fsync", fill_disk), pytest.raises(OSError, match="No space"):
            receive(2)
        assert (len(acknowledged), len(spool.read())) == (1, 1)
        receive(3)
        assert spool.read()[-1].number == 2


@pytest.mark.parametrize(
    ("declared_s", "age_s", "expected_s"),
    [(None, 3500, 60), (None, 3600, 300), (None, -9000, 300), (60, 9000, 60), (900, 0, 900)],
)
def test_the_default_interval_grows_after_the_first_hour(files, declared_s, age_s, expected_s):
    """TABLE-043. Only an interval above a minute uses the spool."""
    os.utime(files.declaration, (time.time() - age_s,) * 2)
    declared = DECLARED.model_copy(update={"interval_s": declared_s})
    sidecar = CollectionSidecar(files, declared)
    assert sidecar._interval_s() == expected_s
    with closing(Inbox.open(files.inbox)) as inbox:
        sidecar._write_batch(inbox, Intake(files.folder, declared, inbox, 0), [Delivery(b"{}")])
    assert len(Spool(files.inbox).read()) == (expected_s > 60)


def test_a_killed_sidecar_loses_nothing_and_a_stopped_one_leaves_no_records(
    files, make_broker, tmp_path
):
    """TABLE-043. The kill separates a sample from its label."""
    declare_samples(files)
    url, broker_file, spool = make_broker().url, tmp_path / "broker.toml", Spool(files.inbox)
    broker_file.write_text(f'url = "{url}"\n')
    command = [*sidecar_command(files.declaration, "sidecar"), str(broker_file)]
    queue = [*messages(ROWS, 6)]
    with BrokerConnection.connect(url) as sensor, ExitStack() as stack:

        def start_and_send(batch, samples):
            files.status.unlink(missing_ok=True)
            process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE))
            stack.callback(process.kill)
            wait_until(lambda: files.status.exists() and "true" in files.status.read_text())
            for message in batch:
                sensor.publish(message.topic, message.payload)
            wait_until(lambda: SampleStatus.read(files).counts.get("samples") == samples)
            return process

        killed = start_and_send(queue[:5], 3)
        killed.kill()
        killed.wait()
        assert spool.read()
        stopped = start_and_send(queue[5:], 6)
        wait_until(lambda: sum(read_counts(files).values()) == 6)
        stopped.communicate(timeout=DEADLINE_S)
    assert (stopped.returncode, spool.path.read_bytes()) == (0, b"")
    assert new_heats(files) == [*range(100, 106)]
