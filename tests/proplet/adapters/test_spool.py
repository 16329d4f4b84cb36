"""Stream output waits on disk, and arrives at least once and in order (STREAM-005)."""

import queue
import shutil
import sqlite3
import threading
from contextlib import ExitStack, closing

import pytest
from roost.proplet.adapters.streams import spool as spool_module
from roost.proplet.adapters.streams.spool import Spool
from roost.proplet.adapters.streams.spool_file import SpoolFile

from tests.support.memory_broker import MemoryBroker
from tests.support.waiting import DEADLINE_S

LINES = [b"%d" % number for number in range(3000)]


class Link:
    """A session that starts offline, and whose messages the test acknowledges."""

    def __init__(self):
        self.session, self.sent = MemoryBroker().session(), queue.Queue()
        self.session.publish = lambda message, done: self.sent.put((message.payload, done))

    def receive(self, count, problem=None):
        """Connect, respond to the next messages, and return their payloads."""
        self.session.start()
        payloads = []
        for _ in range(count):
            payload, done = self.sent.get(timeout=DEADLINE_S)
            payloads.append(payload)
            done(problem)
        return payloads


@pytest.fixture
def start(tmp_path):
    def start_spool(folder="a", **limits):
        link = Link()
        spool = Spool(tmp_path / folder / "site.db", link.session, **limits)
        stack.enter_context(closing(spool)).resume()
        return spool, link

    with ExitStack() as stack:
        yield start_spool


def test_unacknowledged_lines_survive_a_crash_and_precede_those_of_an_update(start, tmp_path):
    spool, link = start()
    with spool.attach("t"):
        spool.append("t", "old", LINES)
        link.session.start()
        link.sent.get(timeout=DEADLINE_S)
        with spool._changed:
            shutil.copytree(tmp_path / "a", tmp_path / "crashed")
    spool, link = start("crashed")
    with spool.attach("t") as stats:
        spool.append("t", "new", [b"updated"])
        assert link.receive(3001) == [*LINES, b"updated"]
        spool.close()
    assert (stats.printed, stats.dropped) == (1, 0)
    assert not start("crashed")[0].has_backlog


def test_full_spool_drops_the_oldest_lines_of_the_largest_stream_and_stores_the_count(start):
    spool, _ = start(max_bytes=10_000)
    with spool.attach("quiet"), spool.attach("noisy"):
        spool.append("quiet", "q", [b"alarm"])
        spool.append("noisy", "n", LINES)
    spool.close()
    spool, link = start()
    with spool.attach("noisy") as stats:
        assert 2700 < stats.dropped < 2800
        assert "ROOST_SPOOL_MB" in stats.trouble
        assert link.receive(3001 - stats.dropped) == [b"alarm", *LINES[stats.dropped :]]


def test_connected_broker_slows_a_program_down_instead_of_losing_lines(start, monkeypatch):
    """STREAM-004."""
    monkeypatch.setattr(spool_module, "MAX_HOLD_S", DEADLINE_S)
    spool, link = start(max_bytes=10_000)
    link.session.start()
    with spool.attach("t") as stats:
        program = threading.Thread(target=spool.append, args=("t", "out", LINES))
        program.start()
        assert link.receive(1000) == LINES[:1000]
        assert program.is_alive()
        assert link.receive(1999) == LINES[1000:-1]
        link.receive(1, "not authorized")
        program.join()
        spool.close()
    assert (stats.printed, stats.dropped, stats.trouble) == (2999, 1, "not authorized")


def test_lines_wait_in_memory_while_the_disk_is_full(start, monkeypatch):
    def fail(*_):
        raise sqlite3.OperationalError("database or disk is full")

    spool, link = start()
    with spool.attach("t") as stats:
        spool.append("t", "out", [b"stored"])
        monkeypatch.setattr(SpoolFile, "commit", fail)
        spool.append("t", "out", LINES)
        assert link.receive(1001) == [b"stored", *LINES[:1000]]
        monkeypatch.undo()
        spool.append("t", "out", [b"later"])
        assert link.receive(1) == [b"later"]
    assert stats.dropped == 2000
    assert "disk is full" in stats.trouble


def test_corrupt_file_is_replaced(start, tmp_path):
    (tmp_path / "a").mkdir()
    (tmp_path / "a/site.db").write_bytes(b"garbage" * 1000)
    spool, _ = start()
    with spool.attach("t"):
        spool.append("t", "out", [b"1"])
    spool.close()
    assert start()[1].receive(1) == [b"1"]
