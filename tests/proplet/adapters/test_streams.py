"""Programs that read topics line by line, and publish what they print (STREAM rules)."""

import contextlib
import json
import os
import queue
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import combinations
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters.streams import stdio_lines, subscriptions
from roost.proplet.adapters.streams.broker_link import merge_filters
from roost.proplet.adapters.streams.first_message import FirstMessageWatch
from roost.proplet.adapters.streams.load_balancing import StreamLoadBalancer, assign_device
from roost.proplet.adapters.streams.stdio_lines import StreamStats, format_line
from roost.proplet.adapters.streams.subscriptions import TaskStreamManager
from roost.proplet.guest import GuestOutcome, GuestRun, ModuleCache, Stopper, run_guest
from roost.proplet.guest.output_capture import StdioPipes
from roost.protocol.task.request import LineFormat, Readers, TaskStream
from roost.wire.topic import covers, overlaps

from tests.proplet import guests, programs
from tests.support.memory_broker import MemoryBroker
from tests.support.waiting import DEADLINE_S


class StreamHarness:
    """A broker, a proplet's streams, and a subscriber to their output."""

    def __init__(self, folder: Path) -> None:
        self.broker = MemoryBroker()
        self.session = self.broker.session()
        self.session.start()
        self.streams = TaskStreamManager(
            self.session, folder / "streams", StreamLoadBalancer("a", lambda _tasks: None)
        )
        self.heard: queue.Queue[bytes] = queue.Queue()
        listener = self.broker.session()
        listener.start()
        listener.subscribe("hot", lambda found, _token: self.heard.put(found.payload))

    def send(self, topic: str, payload: bytes) -> None:
        """Publish as a sensor does."""
        self.broker.route(Publish(topic, payload))


@pytest.fixture
def site(tmp_path: Path) -> StreamHarness:
    """Return a broker and a proplet's streams."""
    return StreamHarness(tmp_path)


def stream(*topics: str, form: LineFormat = LineFormat.TEXT) -> TaskStream:
    """Return a stream to ``hot``."""
    return TaskStream(topics=topics, to="hot", lines=form)


def test_guest_reads_messages_from_stdin_and_stdout_is_published_live(
    site: StreamHarness, modules: ModuleCache, tmp_path: Path
) -> None:
    """STREAM-001, STREAM-002, STREAM-008."""
    image = tmp_path / "echo.wasm"
    image.write_bytes(guests.ECHOES)

    def run(piped: StdioPipes, stopper: Stopper) -> GuestOutcome:
        job = GuestRun(image, tmp_path / "out", tmp_path / "stdout", piped=piped)
        return run_guest(job, modules, stopper=stopper)

    _check(site, run, b"21.5\n", b"21.5")


def test_program_reads_messages_from_stdin_and_stdout_is_published_live(
    site: StreamHarness, tmp_path: Path
) -> None:
    """STREAM-001."""
    script = 'while read -r t; do [ "$t" -gt 30 ] && echo "hot: $t"; done'
    program = programs.allowed_program(tmp_path, ["/bin/sh", "-c", script], stay=True)

    def run(piped: StdioPipes, stopper: Stopper) -> GuestOutcome:
        return program.run(programs.run_request(tmp_path, piped=piped), stopper, None)

    _check(site, run, b"12", b"hot: 31", more=b"31")


def _check(site: StreamHarness, run: Any, payload: bytes, heard: bytes, more: bytes = b"") -> None:
    told: list[dict[str, Any]] = []
    stopper, ended = Stopper(), queue.Queue[GuestOutcome]()
    handled = threading.Event()
    watch = FirstMessageWatch(handled.set)
    with site.streams.open("t", stream("sensors/+/t"), told.append, first_message=watch) as piped:
        running = threading.Thread(target=lambda: ended.put(run(piped, stopper)))
        running.start()
        site.send("sensors/other", b"99")
        site.send("sensors/attic/t", payload)
        if more:
            site.send("sensors/cellar/t", more)
        assert site.heard.get(timeout=DEADLINE_S) == heard
        stopper.stop()
        assert ended.get(timeout=DEADLINE_S).stopped
        running.join()
    assert (told[-1]["read"], told[-1]["printed"]) == (2 if more else 1, 1)
    assert handled.is_set()
    site.send("sensors/attic/t", b"after its end")
    assert site.heard.empty()


def test_progress_reports_throughput_and_response_latency() -> None:
    """STREAM-008."""
    now = iter([0.0, 1.0, 1.5, 2.0, 2.1, 10.0, 20.0, 20.0, 30.0, 40.0])
    counts = StreamStats(clock=lambda: next(now))
    for count in (counts.count_stdin_line, counts.count_stdout_line) * 2:
        count()
    assert counts.to_progress() == {"read": 2, "printed": 2, "per_s": 0.2, "answer_ms": 300.0}
    assert counts.to_progress() == {"read": 2, "printed": 2, "answer_ms": 300.0}
    counts.count_stdin_line()
    assert counts.to_progress() == {"read": 3, "printed": 2, "per_s": 0.1}


def test_messages_for_a_slow_reader_are_dropped_and_reported(
    site: StreamHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """STREAM-004."""
    monkeypatch.setattr(stdio_lines, "MAX_WAITING_BYTES", 1000)
    told: list[dict[str, Any]] = []
    with site.streams.open("t", stream("s"), told.append):
        for _ in range(300):
            site.send("s", b"x" * 999)
    assert told[-1]["dropped"] == 300
    assert "slowly" in told[-1]["trouble"]


def test_output_is_split_into_lines_of_limited_length(site: StreamHarness) -> None:
    """STREAM-002, for a task that only publishes."""
    reports = []
    with site.streams.open("t", stream(), reports.append) as pipes:
        for chunk in (b"one\r\ntw", b"o\n", b"x" * (stdio_lines.MAX_LINE_BYTES + 5), b"\nlast"):
            pipes.on_stdout(chunk)
    assert [site.heard.get(timeout=DEADLINE_S) for _ in range(3)] == [b"one", b"two", b"last"]
    assert "longer than" in reports[-1]["trouble"]


def test_binary_payloads_pass_through_as_base64(site: StreamHarness) -> None:
    """STREAM-003."""
    payload, reports = bytes(range(256)), []
    with site.streams.open("t", stream("s", form=LineFormat.BASE64), reports.append) as pipes:
        site.send("s", payload)
        pipes.on_stdout(b"plain text\n" + os.read(pipes.stdin, 1000))
    assert site.heard.get(timeout=DEADLINE_S) == payload
    assert "invalid base64" in reports[-1]["trouble"]
    line = format_line(ReceivedMessage("s", b"\xff\n"), LineFormat.JSON_BASE64)
    assert json.loads(line) == {"topic": "s", "payload": "/wo="}


def test_input_ends_after_the_queued_lines_and_output_continues(site: StreamHarness) -> None:
    reports = []
    with site.streams.open("t", stream("s"), reports.append) as pipes:
        site.send("s", b"1")
        pipes.end_input()
        site.send("s", b"too late")
        assert [os.read(pipes.stdin, 100) for _ in range(2)] == [b"1\n", b""]
        pipes.on_stdout(b"total\n")
    assert site.heard.get(timeout=DEADLINE_S) == b"total"
    assert (reports[-1]["read"], reports[-1]["dropped"]) == (1, 1)


def test_messages_sent_while_disconnected_are_not_delivered(site: StreamHarness) -> None:
    """Regression: hours of stale readings arrived ahead of a stop request."""
    told: list[dict[str, Any]] = []
    with site.streams.open("t", stream("s"), told.append) as piped:
        site.session.drop()
        site.send("s", b"stale")
        site.session.start()
        site.send("s", b"fresh")
        assert os.read(piped.stdin, 100) == b"fresh\n"
    assert told[-1]["gaps"] == 1


def test_multiline_message_is_rejected_as_text_but_accepted_as_json(site: StreamHarness) -> None:
    """STREAM-003."""
    message = ReceivedMessage("a/b", b"one\ntwo\n")
    with pytest.raises(ValueError, match=r'several lines: .*"lines": "json"'):
        format_line(message, LineFormat.TEXT)
    found = json.loads(format_line(message, LineFormat.JSON))
    assert found == {"topic": "a/b", "payload": "one\ntwo\n"}
    with pytest.raises(ValueError, match="not UTF-8"):
        format_line(ReceivedMessage("a", b"\xff"), LineFormat.JSON)
    told: list[dict[str, Any]] = []
    with site.streams.open("t", stream("a/b"), told.append):
        site.send("a/b", message.payload)
    assert told == [{"read": 0, "printed": 0, "dropped": 1, "trouble": told[0]["trouble"]}]


def test_overlapping_filters_deliver_each_message_once(site: StreamHarness) -> None:
    """STREAM-006."""
    with (
        site.streams.open("a", stream("s/+/temp", "s/b1/#"), None) as first,
        site.streams.open("b", stream("s/b2/+"), None) as second,
    ):
        for topic in ("s/b1/temp", "s/b2/temp", "s/b2/rpm", "s/b3/rpm"):
            site.send(topic, topic[2:].encode())
        for pipes, expected in ((first, b"b1/temp\nb2/temp\n"), (second, b"b2/temp\nb2/rpm\n")):
            pipes.end_input()
            with open(pipes.stdin, "rb", closefd=False) as stdin:
                assert stdin.read() == expected


def test_merged_filters_are_disjoint_and_cover_the_originals() -> None:
    """A broker may send one copy of a message for each matching filter (STREAM-006)."""
    assert merge_filters(["a/+", "a/b", "a/#", "c"]) == {"a/#", "c"}
    assert merge_filters(["s/+/temp", "s/b2/+", "s/x"]) == {"s/+/+", "s/x"}
    for filters in combinations(["a", "a/#", "a/+", "+/b", "c/d", "a/+/c", "a/b/#", "a/d/e"], 3):
        merged = merge_filters(filters)
        assert not any(overlaps(*pair) for pair in combinations(merged, 2))
        assert all(any(covers(wide, narrow) for wide in merged) for narrow in filters)


class Fleet:
    """Devices that run a task together, and their presences."""

    def __init__(self, folder: Path, *names: str) -> None:
        self.broker = MemoryBroker()
        self.got: dict[str, list[str]] = {name: [] for name in names}
        self.streams: dict[str, TaskStreamManager] = {}
        for name in names:
            session = self.broker.session()
            session.start()
            sharing = StreamLoadBalancer(name, lambda tasks, name=name: self.say(name, *tasks))  # type: ignore[misc]
            self.streams[name] = TaskStreamManager(session, folder / name, sharing)

    def say(self, name: str, *tasks: str, status: str = "online") -> None:
        """Let a device say which tasks share messages there."""
        running = [{"task_id": each, "attempt": 1, "shares": True} for each in tasks]
        card = {"proplet_id": name, "status": status, "boot_id": "b", "running": running}
        payload = json.dumps(card).encode()
        self.broker.route(Publish(f"proplets/{name}/presence", payload, retain=True))

    def owners(self, payload: str) -> list[str]:
        """Publish a message; return the devices that take it."""
        found = ReceivedMessage("ask", payload.encode())
        return [
            name
            for name in self.got
            if self.streams[name].sharing.is_assigned_here(f"t:{name}", found)
        ]


def test_shared_stream_assigns_each_message_to_one_available_device(tmp_path: Path) -> None:
    """STREAM-010."""
    fleet = Fleet(tmp_path, "a", "b", "c")
    shared = stream("ask").model_copy(update={"readers": Readers.ONE})
    texts = [str(number) for number in range(300)]
    with contextlib.ExitStack() as stack:
        for name, streams in fleet.streams.items():
            stack.enter_context(streams.open(f"t:{name}", shared, None))
        before = {text: fleet.owners(text) for text in texts}
        assert all(len(owners) == 1 for owners in before.values())
        shares = Counter(owner for (owner,) in before.values())
        assert min(shares.values()) > 70
        fleet.say("c", status="offline")
        left = {text: [name for name in fleet.owners(text) if name != "c"] for text in texts}
        assert all(len(owners) == 1 for owners in left.values())
        assert all(left[text] == before[text] for text in texts if before[text] != ["c"])
        fleet.say("c", "t:c")
        assert {text: fleet.owners(text) for text in texts} == before
        fleet.say("c", "other:c")  # its part of this one was cancelled
        assert {text: fleet.owners(text)[:1] for text in texts} == left
    assert assign_device(ReceivedMessage("ask", b"x"), ["a"]) == "a"


def test_removed_device_is_not_assigned_messages(tmp_path: Path) -> None:
    """The presence is cleared while no shared stream is open on this device (STREAM-010)."""
    fleet = Fleet(tmp_path, "a", "b")
    shared = stream("ask").model_copy(update={"readers": Readers.ONE})
    fleet.say("b", "t:b")
    for alone in (False, True):
        with fleet.streams["a"].open("t:a", shared, None):
            assert all("a" in fleet.owners(str(number)) for number in range(20)) is alone
        fleet.broker.route(Publish("proplets/b/presence", b"", retain=True))


def test_sweep_removes_subscriptions_left_by_a_killed_proplet(
    site: StreamHarness, tmp_path: Path
) -> None:
    """The broker keeps the session's subscriptions across restarts (STREAM-007)."""
    left = site.streams.open("t", stream("a", "b/+"), None)
    left.__enter__()
    gone: list[str] = []
    after = site.broker.session()
    after.unsubscribe = gone.extend  # type: ignore[method-assign,assignment]
    TaskStreamManager(after, tmp_path / "streams", site.streams.sharing).sweep()
    assert gone == ["a", "b/+"]
    left.__exit__(None, None, None)
    assert subscriptions.STATS_INTERVAL_S > 1


def test_unacknowledged_subscription_delays_only_its_own_stream(site: StreamHarness) -> None:
    """The stream takes no share of the messages until the wait ends (WIRE-029)."""
    shares: list[tuple[str, ...]] = []
    site.streams.sharing = StreamLoadBalancer("a", shares.append)
    waiting, timed_out = threading.Event(), threading.Event()

    def never_acknowledged(_timeout_s: float) -> bool:
        site.session.wait_subscribed = lambda _timeout_s: True
        waiting.set()
        assert timed_out.wait(DEADLINE_S)
        return False

    def read_first_message() -> bytes:
        shared = TaskStream(topics=("slow",), to="hot", readers=Readers.ONE)
        with site.streams.open("late", shared, None) as pipes:
            site.send("slow", b"1")
            return os.read(pipes.stdin, 1)

    site.session.wait_subscribed = never_acknowledged
    with ThreadPoolExecutor(1) as pool:
        late = pool.submit(read_first_message)
        assert waiting.wait(DEADLINE_S)
        with site.streams.open("other", stream("fast"), None):
            assert shares == []
        timed_out.set()
        assert late.result(DEADLINE_S) == b"1"
