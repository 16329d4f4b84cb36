"""A service's persistent session on the local broker (STREAM-024 to STREAM-027)."""

import os
import shutil
import sqlite3
import time
from contextlib import contextmanager
from functools import partial

import pytest
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters.streams import local_session, pending_messages
from roost.proplet.adapters.streams.handling_tracker import HandlingTracker
from roost.proplet.adapters.streams.local_session import LocalSession
from roost.proplet.adapters.streams.session_file import SessionFile
from roost.proplet.adapters.streams.stdio_lines import StreamStats
from roost.protocol.task.request import TaskStream

from tests.support.waiting import wait_until


class _Device:
    """A session, and a broker that redelivers unacknowledged messages to each new connection."""

    connected = True

    def __init__(self, folder):
        self.path, self.now, self.stats = folder / "sessions/meter.db", 1000.0, StreamStats()
        self.filters, self.unacknowledged, self.connects, self.sent = set(), {}, [], 0
        self.handler = None
        self.session = LocalSession(self.path, object(), lambda: self.now)

    def connect(self, _settings, client_id, *, clean=False, expiry_s=0, **_):
        self.connects.append((client_id, expiry_s))
        if clean:
            self.filters, self.unacknowledged = set(), {}
        self.is_resumed, self.on_connected = bool(self.filters), lambda _: None
        return self

    def start(self):
        self.on_connected(1)
        for mid, message in [*self.unacknowledged.items()]:
            self.handler(message, AckToken(1, mid, 1, is_resent=True))

    def stop(self):
        self.handler = None

    def subscribe(self, filters, handler, **_):
        self.filters, self.handler = self.filters | {*filters}, handler

    def unsubscribe(self, filters):
        self.filters -= {*filters}

    def wait_connected(self, _timeout_s):
        return True

    wait_subscribed = wait_connected

    def ack(self, token):
        self.unacknowledged.pop(token.mid, None)

    def send(self, *payloads, topic="in"):
        for payload in payloads:
            self.sent += 1
            message = self.unacknowledged[self.sent] = ReceivedMessage(topic, payload)
            self.handler(message, AckToken(1, self.sent, 1))

    @contextmanager
    def run(self, *topics, **options):
        names = tuple(f"$local/{topic}" for topic in topics or ["in"])
        stream = TaskStream(topics=names, to="out", **options)
        with self.session.attach(stream, self.stats) as writer:
            yield writer

    def read_next_run(self, *topics, **options):
        """Return what the next run receives, and answer it."""
        with self.run(*topics, **options) as writer:
            self.send(b"end", topic=topics[0] if topics else "in")
            lines = [*iter(partial(read_line, writer), b"end")]
            writer.record_output(len(lines) + 1)
            writer.end_input()
        return lines


def read_line(writer):
    return b"".join(iter(partial(os.read, writer.read_end, 1), b"\n"))


@pytest.fixture
def device(tmp_path, monkeypatch):
    device = _Device(tmp_path)
    monkeypatch.setattr(local_session, "Session", device.connect)
    device.read_next_run()
    yield device
    device.session.close()


def test_update_continues_after_the_last_answered_message(device):
    """STREAM-024."""
    with device.run() as writer:
        device.send(b"answered", b"unread")
        read_line(writer)
        writer.record_output(1)
        writer.end_input()
        device.send(b"stopping")
    device.send(b"stopped")
    assert device.read_next_run() == [b"unread", b"stopping", b"stopped"]
    assert (device.stats.dropped, device.unacknowledged, len(device.connects)) == (0, {}, 1)


@pytest.mark.parametrize("count", [3, 40])
def test_messages_survive_a_kill_of_the_proplet(device, tmp_path, count):
    """STREAM-024: the broker has the newest messages, and the file has the others."""
    payloads = [b"%d" % number for number in range(count)]
    with device.run():
        device.send(*payloads)
        at_broker = dict(device.unacknowledged)
        shutil.copytree(device.path.parent, tmp_path / "killed")
    device.session.close()
    device.unacknowledged = at_broker
    device.session = LocalSession(tmp_path / "killed/meter.db", object(), lambda: device.now)
    assert device.read_next_run() == payloads
    assert len(at_broker) < pending_messages.MAX_UNACKNOWLEDGED
    assert (len({*device.connects}), device.session.gaps) == (1, 0)


def test_only_the_message_that_crashes_three_runs_is_dropped(device):
    """STREAM-025."""
    device.send(b"before", b"poison", b"after")
    for _ in range(5):
        with device.run():  # A run that reads nothing blames no message.
            pass
    reads = []
    for _ in range(3):
        with device.run() as writer:
            while b"poison" not in (chunk := os.read(writer.read_end, 8192)):
                reads.append(chunk)
            reads.append(chunk)
    assert reads == [b"before\npoison\nafter\n", b"before\n", b"poison\n", b"poison\n"]
    assert device.read_next_run() == [b"after"]
    assert (device.stats.dropped, "3 times" in device.stats.trouble) == (1, True)


def test_old_messages_expire_unless_the_service_declares_more(device):
    """STREAM-026."""
    device.send(b"old")
    device.now += 601
    assert (device.read_next_run(), device.stats.dropped) == ([], 1)
    device.read_next_run(session_expiry_s=3600)
    device.send(b"kept")
    device.now += 3000
    device.session.poll()
    assert device.read_next_run(session_expiry_s=3600) == [b"kept"]
    assert [expiry_s for _, expiry_s in device.connects] == [600, 3600]


def test_session_without_runs_ends_and_its_losses_are_reported_later(device):
    """STREAM-026, STREAM-027."""
    device.send(b"old")
    device.now += 601
    device.session.poll()
    assert not device.filters
    assert (device.read_next_run(), device.stats.dropped, device.session.gaps) == ([], 1, 1)


def test_full_queue_drops_the_oldest_messages(device, monkeypatch):
    """STREAM-024."""
    monkeypatch.setattr(pending_messages, "MAX_WAITING_BYTES", 3000)
    device.send(*(b"%d" % number * 900 for number in range(5)))
    assert [line[:1] for line in device.read_next_run()] == [b"2", b"3", b"4"]
    assert device.stats.dropped == 2


def test_changed_topics_and_removal_leave_nothing(device):
    """STREAM-027."""
    device.send(b"stale")
    assert device.read_next_run("other") == []
    assert (device.filters, device.stats.dropped) == ({"other"}, 1)
    device.session.end()
    wait_until(lambda: not device.filters)
    assert not any(device.path.parent.iterdir())


def test_failing_disk_leaves_messages_at_the_broker(device, monkeypatch):
    def fail(*_):
        raise sqlite3.OperationalError("database or disk is full")

    monkeypatch.setattr(SessionFile, "commit", fail)
    device.send(*[b"reading"] * 20)
    assert len(device.unacknowledged) == 20
    assert (len(device.read_next_run()), device.unacknowledged) == (20, {})


def test_corrupt_file_counts_as_a_gap(device):
    """STREAM-026."""
    device.session.close()
    device.path.write_bytes(b"garbage" * 1000)
    device.session = LocalSession(device.path, object())
    assert (device.read_next_run(), device.session.gaps) == ([], 1)


@pytest.mark.parametrize(
    ("printed", "after_s", "handled"),
    [(2, 0.05, 0), (2, 0.2, 10), (1, 29, 0), (3, 29, 0), (0, 31, 10)],
)
def test_read_lines_are_handled_once_answered_or_outlived(printed, after_s, handled):
    """STREAM-025."""
    tracker = HandlingTracker()
    tracker.record_output(1, 0)  # a banner
    tracker.record_input(4)
    tracker.record_input(6)
    tracker.record_read(10, 0)
    tracker.record_output(printed, 0)
    assert tracker.handled(after_s) == handled


def test_reading_on_confirms_earlier_lines_once_their_answers_are_safe():
    """STREAM-025."""
    tracker = HandlingTracker()
    for _ in range(3):
        tracker.record_input(10)
    tracker.record_read(10, 0)
    tracker.record_read(20, 5)
    assert (tracker.handled(5.5), tracker.handled(6)) == (0, 10)


def test_answered_lines_are_handled_although_the_feed_is_never_quiet():
    """STREAM-025: 50 messages a second never reach the number at which they are stored."""
    tracker = HandlingTracker()
    for number in range(1, 100):
        tracker.record_input(1)
        tracker.record_read(number, number / 50)
        tracker.record_output(1, number / 50)
        assert min(number, 5) <= number - tracker.handled(number / 50) <= 6


def test_further_output_shows_that_a_line_was_no_answer():
    """STREAM-025."""
    tracker = HandlingTracker()
    tracker.record_input(4)
    tracker.record_read(4, 0)
    tracker.record_output(1, 0)
    tracker.record_output(1, 0.05)
    assert tracker.handled(1) == 0


@pytest.mark.parametrize(
    ("printed", "is_asked", "repeated"),
    [
        (3, True, []),
        *((printed, False, [b"b", b"c"]) for printed in (0, 1, 3)),
        *((printed, True, [b"b", b"c"]) for printed in (0, 1)),
    ],
)
def test_exit_code_zero_confirms_the_read_lines_that_cannot_be_in_a_buffer(
    device, printed, is_asked, repeated
):
    """STREAM-025."""
    device.send(b"a", b"b", b"c")
    with device.run() as writer:
        assert os.read(writer.read_end, 8192) == b"a\nb\nc\n"
        writer.record_output(printed)
        if is_asked:
            writer.end_input()
        writer.record_exit(is_clean=True)
    assert device.read_next_run() == repeated


def test_clean_exits_for_updates_do_not_count_as_crashes(device):
    """STREAM-025."""
    device.send(b"a", b"b", b"c", b"d", b"e")
    for _ in range(pending_messages.MAX_CRASHES):
        with device.run() as writer:
            assert os.read(writer.read_end, 8192).endswith(b"e\n")
            writer.end_input()
            writer.record_exit(is_clean=True)
    assert (device.read_next_run(), device.stats.dropped) == ([b"d", b"e"], 0)


def test_messages_do_not_expire_while_a_slow_service_runs(device):
    """STREAM-026."""
    with device.run() as writer:
        device.send(*[b"x" * 50_000] * 6, b"last")
        device.now += 601
        device.send(b"fresh")
        received = b""
        while not received.endswith(b"fresh\n"):
            received += os.read(writer.read_end, 65_536)
    assert (received.count(b"\n"), device.stats.dropped) == (8, 0)


@pytest.mark.parametrize(
    ("boot", "is_reliable", "wall_step_s", "kept"),
    [
        ("same", False, 1e6, True),
        ("next", True, 60, True),
        ("next", True, 700, False),
        ("next", True, -700, False),
        ("next", False, 60, False),
    ],
)
def test_stored_messages_need_a_known_age(
    tmp_path, monkeypatch, boot, is_reliable, wall_step_s, kept
):
    """STREAM-026."""
    monkeypatch.setattr(pending_messages, "boot_id", lambda: "same")
    queue = pending_messages.PendingMessages(tmp_path / "a.db", lambda: 5000)
    with queue.changed:
        queue.add(ReceivedMessage("in", b"open"), lambda: None)
    queue.save(store_all=True)
    queue.close()
    wall = time.time() + wall_step_s
    monkeypatch.setattr(time, "time", lambda: wall)
    monkeypatch.setattr(pending_messages, "boot_id", lambda: boot)
    monkeypatch.setattr(pending_messages, "is_wall_clock_reliable", lambda: is_reliable)
    uptime_s = 5001 if boot == "same" else 20
    queue = pending_messages.PendingMessages(tmp_path / "a.db", lambda: uptime_s)
    queue.drop_expired()
    queue.close()
    assert (len(queue.waiting), queue.state.dropped) == (kept, not kept)
