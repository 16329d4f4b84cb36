"""A real proplet process on a real broker."""

import contextlib
import json
import os
import queue
import random
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Protocol

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.blobs import (
    blob_messages,
    build_manifest,
    clear_blob_messages,
    manifest_message,
)
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.protocol.task import topics
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_requests import StartTask, StopReason, StopTask
from roost.protocol.task.report import Report
from roost.protocol.task.request import TaskSpec

from tests.support.child_processes import workers
from tests.support.malloc_arenas import count_thread_arenas
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

from . import guests

pytestmark = pytest.mark.system
WALL_LIMIT_S = 60.0
# The same imports take 8 MB more on Python 3.14 than on the Python 3.11 of Debian 12.
MAX_IDLE_KB = (60 if sys.version_info < (3, 14) else 72) * 1024


class Broker(Protocol):
    """A real broker that can be killed and brought back."""

    url: str

    def kill(self) -> None:
        """End it as ``kill -9`` does."""

    def start(self) -> None:
        """Start it and wait until it listens."""


class Operator:
    """A stand-in for the manager that sends requests and receives all messages."""

    def __init__(self, url: str, name: str = "operator") -> None:
        settings = BrokerSettings(broker=url)
        self.session = Session(settings, name, rng=random.Random(1), clean=True)
        self.fetcher = RetainedFetcher(self.session)
        self.heard: queue.SimpleQueue[ReceivedMessage] = queue.SimpleQueue()
        self.passed_over: list[ReceivedMessage] = []
        for topic_filter in ("proplets/#", "out/#"):
            self.session.subscribe(topic_filter, self._hear)
        self.session.start()
        assert self.session.wait_connected(DEADLINE_S)

    def _hear(self, received: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        self.heard.put(received)

    def until(self, wanted: Callable[[ReceivedMessage], Any]) -> Any:
        """Wait until the function finds a result in the received messages, and return it.

        Messages have an order within their topic only, so what came before on others is kept.
        """
        for received in self.passed_over:
            if (found := wanted(received)) is not None:
                self._pass(received)
                return found
        ends, last = time.monotonic() + DEADLINE_S, "nothing"
        while time.monotonic() < ends:  # telemetry alone would go on for ever
            with contextlib.suppress(queue.Empty):
                received = self.heard.get(timeout=max(0.01, ends - time.monotonic()))
                last = f"{received.topic} {received.payload[:200]!r}"
                if topics.TELEMETRY.match(received.topic) is None:  # a sample is of its moment
                    self.passed_over.append(received)
                if (found := wanted(received)) is not None:
                    self._pass(received)
                    return found
        raise AssertionError(f"not heard within {DEADLINE_S:g} s; last: {last}")

    def _pass(self, last: ReceivedMessage) -> None:
        """Forget a message, and all that came before it on its topic."""
        if last in self.passed_over:
            at = self.passed_over.index(last)
            self.passed_over = [
                received
                for place, received in enumerate(self.passed_over)
                if place > at or received.topic != last.topic
            ]

    def presence(self, wanted: Callable[[Presence], bool]) -> Presence:
        """Wait for a presence."""

        def look(received: ReceivedMessage) -> Presence | None:
            if topics.PRESENCE.match(received.topic) is None or not received.payload:
                return None
            card = Presence.decode(received.payload)
            return card if wanted(card) else None

        found: Presence = self.until(look)
        return found

    def report(self, task_id: str, *statuses: str) -> Report:
        """Wait for a report of a task."""

        def look(received: ReceivedMessage) -> Report | None:
            ids = topics.REPORT.match(received.topic)
            if ids is None or ids["task_id"] != task_id:
                return None
            report = Report.decode(received.payload)
            return report if report.status.value in statuses else None

        found: Report = self.until(look)
        return found

    def output(self, topic: str) -> ReceivedMessage:
        """Wait for a message on a topic."""
        found: ReceivedMessage = self.until(
            lambda received: received if received.topic == topic else None
        )
        return found

    def start(self, task_id: str, attempt: int = 1, left_s: float = 600.0, **spec: Any) -> None:
        """Request an attempt."""
        task = TaskSpec.model_validate(spec, strict=False)
        order = StartTask(attempt=attempt, remaining_s=left_s, task=task)
        topic = topics.START.format(proplet_id="p1", task_id=task_id)
        self.session.publish(Publish(topic, order.encode()))

    def stop(self, task_id: str, reason: StopReason, attempt: int = 1) -> None:
        """End an attempt."""
        topic = topics.STOP.format(proplet_id="p1", task_id=task_id)
        self.session.publish(Publish(topic, StopTask(attempt=attempt, reason=reason).encode()))


class PropletProcess:
    """One proplet process, and its restarts."""

    def __init__(self, folder: Path, url: str) -> None:
        self.folder = folder
        (folder / "images").mkdir()
        (folder / "data/attic").mkdir(parents=True)
        (folder / "data/attic/x").write_text("private")
        self._env = {
            **os.environ,
            "ROOST_BROKER": url,
            "ROOST_PROPLET_ID": "p1",
            "ROOST_STATE_DIR": str(folder / "state"),
            "ROOST_DATA_DIR": str(folder / "data"),
            "ROOST_FILE_IMAGES": str(folder / "images"),
            "ROOST_LABELS": "room=attic",
            "ROOST_TELEMETRY_S": "0.2",
        }
        self._env.pop("MALLOC_ARENA_MAX", None)
        self.log = (folder / "log").open("ab")
        self.process = self.start()

    def start(self) -> Process[bytes]:
        """Start it."""
        self.process = Process(
            [sys.executable, "-m", "roost.proplet"], env=self._env, stderr=self.log
        )
        return self.process

    def stop(self, how: signal.Signals) -> int:
        """Stop the process and return its exit code."""
        self.process.send_signal(how)
        return self.process.wait(DEADLINE_S)

    def image(self, name: str, wasm: bytes) -> str:
        """Put a file image there and return its reference."""
        path = self.folder / "images" / name
        path.write_bytes(wasm)
        return f"file:{path}"


@pytest.fixture
def operator(broker: Broker) -> Iterator[Operator]:
    """Return a connected operator."""
    made = Operator(broker.url)
    yield made
    made.session.stop()


@pytest.fixture
def running(broker: Broker, operator: Operator, tmp_path: Path) -> Iterator[PropletProcess]:
    """Return a proplet that is online."""
    made = PropletProcess(tmp_path, broker.url)
    try:
        operator.presence(lambda card: card.status is PresenceStatus.ONLINE)
        yield made
    finally:
        made.process.kill()
        made.process.wait(DEADLINE_S)
        made.log.close()


@pytest.mark.new_interpreters
def test_task_runs_from_start_request_to_output(
    running: PropletProcess, operator: Operator
) -> None:
    image = running.image("a.wasm", guests.prints('{"n": 1}\n'))
    operator.start("t:1", image=image, outputs=[{"file": "f", "topic": "out/1"}])
    operator.report("t:1", "accepted")
    operator.presence(lambda card: [task.task_id for task in card.running] == ["t:1"])
    operator.report("t:1", "running")
    assert operator.report("t:1", "progress").progress == {"n": 1}
    assert operator.output("out/1").payload == b'{"n": 1}\n'
    report = operator.report("t:1", "succeeded")
    assert report.exit_code == 0
    assert report.usage is not None
    operator.stop("t:1", StopReason.RECORDED)
    card = operator.presence(lambda card: card.running == ())
    assert card.labels == {"room": "attic"}
    assert card.mounts == ("attic",)
    assert card.protocols == {"task": 1, "transfer": 1}
    assert card.resources is not None
    operator.until(nobody_runs)  # one sample may have been taken before
    assert _resident_kb(running) < MAX_IDLE_KB


@pytest.mark.new_interpreters
def test_threads_share_one_malloc_arena(running: PropletProcess, operator: Operator) -> None:
    """Regression: free memory accumulated in up to 16 arenas, so a busy proplet kept growing."""
    operator.start("t:1", image=running.image("a.wasm", guests.prints("hello")))
    operator.report("t:1", "succeeded")
    assert count_thread_arenas(running.process.pid) == 0


def nobody_runs(received: ReceivedMessage) -> bool | None:
    """Tell whether a proplet's telemetry says that nothing runs there."""
    is_sample = received.topic == "proplets/p1/telemetry"
    return True if is_sample and Telemetry.decode(received.payload).running == 0 else None


def _resident_kb(running: PropletProcess) -> int:
    status = Path(f"/proc/{running.process.pid}/status").read_text()
    [line] = [line for line in status.splitlines() if line.startswith("VmRSS:")]
    return int(line.split()[1])


def test_each_failure_reports_its_reason_and_the_next_task_runs(
    running: PropletProcess, operator: Operator
) -> None:
    """TASK-040."""
    bad = {
        "trap": guests.TRAPS,
        "time_limit": guests.SLEEPS,
        "exit_code": guests.build(guests.exits(3)),
        "stdout_limit": guests.floods(1),
        "output_limit": guests.fills_out(),
        "memory_limit": guests.grows(1000, "unreachable"),
        "image_refused": b"garbage",
        "output_missing": guests.NOTHING,
    }
    for reason, wasm in bad.items():
        # Only the one that shall hit it has little time: a busy machine is slow to trap.
        wall_s = 1.0 if reason == "time_limit" else WALL_LIMIT_S
        limits = {"memory_mb": 4, "wall_s": wall_s, "out_mb": 1, "stdout_mb": 1}
        image = running.image(f"{reason}.wasm", wasm)
        operator.start(
            reason, image=image, limits=limits, outputs=[{"file": "f", "topic": "out/x"}]
        )
        report = operator.report(reason, "failed", "succeeded")
        assert report.reason is not None
        assert report.reason.value == reason
    operator.start("unknown", image="file:/etc/passwd", mounts=["cellar"])
    report = operator.report("unknown", "failed")
    assert report.reason is not None
    assert report.reason.value == "mount_unknown"
    operator.start("good", image=running.image("good.wasm", guests.prints("x")))
    operator.report("good", "succeeded")


def test_image_and_inputs_are_fetched_from_the_broker(
    running: PropletProcess, operator: Operator, tmp_path: Path
) -> None:
    body = random.Random(1).randbytes(3_000_000)
    files = {"image": guests.copies(4, "x"), "reader": guests.copies(4, "big"), "input": body}
    manifests = {}
    for name, content in files.items():
        path = tmp_path / name
        path.write_bytes(content)
        manifests[name] = build_manifest("operator", path)
        publish_all(operator.session, blob_messages(manifests[name], path), DEADLINE_S)
    retained = Publish("given/topic", b"from a topic", retain=True)
    publish_all(operator.session, [retained], DEADLINE_S)
    for name in ("image", "reader"):
        operator.start(
            name,
            image=f"blob:operator/{manifests[name].sha256}",
            inputs=[
                {"name": "x", "topic": "given/topic"},
                {"name": "big", "blob": f"operator/{manifests['input'].sha256}"},
            ],
            outputs=[{"file": "f", "topic": f"out/{name}"}],
        )
    assert operator.output("out/image").payload == b"from a topic"
    assert operator.output("out/reader").payload == body[:4096]


def test_a_large_input_is_fetched_once(
    running: PropletProcess, operator: Operator, tmp_path: Path
) -> None:
    """The second task succeeds even after the broker has lost the chunks (BLOB-017)."""
    path = tmp_path / "input"
    path.write_bytes(random.Random(2).randbytes(600_000))
    manifest = build_manifest("operator", path)
    publish_all(operator.session, blob_messages(manifest, path), DEADLINE_S)
    publish_all(
        operator.session, [manifest_message("given/large", manifest, retain=True)], DEADLINE_S
    )
    for name in ("first", "second"):
        operator.start(
            name,
            image=running.image("reader.wasm", guests.copies(4, "x")),
            inputs=[{"name": "x", "topic": "given/large"}],
            outputs=[{"file": "f", "topic": f"out/{name}"}],
        )
        assert operator.output(f"out/{name}").payload == path.read_bytes()[:4096]
        operator.report(name, "succeeded")
        publish_all(operator.session, clear_blob_messages(manifest), DEADLINE_S)


def test_large_output_is_sent_as_a_blob_and_cleared_after_stop(
    running: PropletProcess, operator: Operator, tmp_path: Path
) -> None:
    """TASK-037, BLOB-001."""
    writes = guests.build(
        f"""(local $fd i32) (local $n i32)
        (local.set $fd (call $open (i32.const 3) (i32.const 1024) (i32.const 3)
          {guests.CREATE} {guests.WRITE}))
        (loop
          (drop (call $write (local.get $fd) (i32.const 0) (i32.const 131072)))
          (local.set $n (i32.add (local.get $n) (i32.const 1)))
          (br_if 0 (i32.lt_s (local.get $n) (i32.const 20))))""",
        "big",
    )
    image = running.image("a.wasm", writes)
    operator.start("t:1", image=image, outputs=[{"file": "big", "topic": "out/1"}])
    first = operator.output("out/1")
    operator.report("t:1", "succeeded")
    kept = Publish("out/1", first.payload, retain=True, content_type=first.content_type)
    publish_all(operator.session, [kept], DEADLINE_S)
    operator.fetcher.fetch_payload("out/1", DEADLINE_S, tmp_path / "fetched")
    out = running.folder / "state/tasks/t:1/1/out/big"
    assert (tmp_path / "fetched").read_bytes() == out.read_bytes()
    operator.session.publish(Publish("proplets/p1/tasks/t:1/resend"))
    again = operator.output("out/1")
    while again.retain:
        again = operator.output("out/1")
    assert again.payload == first.payload
    sha256 = json.loads(first.payload)["sha256"]
    gone = threading.Event()

    def hear(received: ReceivedMessage, token: AckToken) -> None:
        operator.session.ack(token)
        if not received.payload:
            gone.set()

    operator.session.subscribe(f"blobs/p1/{sha256}/manifest", hear)
    operator.stop("t:1", StopReason.CANCELLED)
    assert gone.wait(DEADLINE_S)


def test_stop_kills_the_guest_and_frees_its_slot(
    running: PropletProcess, operator: Operator
) -> None:
    image = running.image("a.wasm", guests.prints('{"n": 1}\n', then=guests.SLEEP))
    operator.start("t:1", image=image)
    operator.report("t:1", "progress")
    assert len(workers(running.process.pid)) == 1
    operator.presence(lambda card: [task.task_id for task in card.running] == ["t:1"])
    operator.stop("t:1", StopReason.CANCELLED)
    operator.presence(lambda card: card.running == ())
    operator.start("t:2", image=running.image("b.wasm", guests.prints("x")))
    operator.report("t:2", "succeeded")
    # The stop of the first is told before its guest is gone, by another thread than the second's.
    operator.until(lambda _heard: True if not workers(running.process.pid) else None)


def test_killed_proplet_goes_offline_and_reruns_the_attempt_after_restart(
    running: PropletProcess, operator: Operator
) -> None:
    """TASK-023, TASK-027."""
    image = running.image("a.wasm", guests.prints('{"n": 1}\n', then=guests.SLEEP))
    operator.start("t:1", image=image)
    first = operator.report("t:1", "progress")
    running.stop(signal.SIGKILL)
    operator.presence(lambda card: card.status is PresenceStatus.OFFLINE)
    running.start()
    card = operator.presence(lambda card: card.status is PresenceStatus.ONLINE)
    assert card.boot_id != first.boot_id
    assert [(task.task_id, task.attempt) for task in card.running] == [("t:1", 1)]
    # Not by its progress: what it says before the broker answers is not said again.
    operator.until(lambda _heard: True if workers(running.process.pid) else None)


def test_proplet_republishes_online_presence_after_a_late_last_will(
    running: PropletProcess, broker: Broker
) -> None:
    """TASK-028."""
    later = Operator(broker.url, "later")
    card = later.presence(lambda card: card.status is PresenceStatus.ONLINE)
    will = card.model_copy(update={"status": PresenceStatus.OFFLINE})
    topic = topics.PRESENCE.format(proplet_id="p1")
    later.session.publish(Publish(topic, will.encode(), retain=True))
    later.presence(lambda card: card.status is PresenceStatus.OFFLINE)
    assert later.presence(lambda card: card.status is PresenceStatus.ONLINE) == card
    assert running.process.poll() is None
    later.session.stop()


def test_sigterm_exits_zero_and_reports_offline_without_waiting_for_guests(
    running: PropletProcess, operator: Operator
) -> None:
    """TASK-023."""
    image = running.image("a.wasm", guests.prints('{"n": 1}\n', then=guests.SLEEP))
    operator.start("t:1", image=image)
    operator.report("t:1", "progress")
    assert running.stop(signal.SIGTERM) == 0
    operator.presence(lambda card: card.status is PresenceStatus.OFFLINE)


def test_unrecorded_report_is_resent_after_a_broker_restart(
    running: PropletProcess, operator: Operator, broker: Broker
) -> None:
    """TASK-036."""
    operator.start("t:1", image=running.image("a.wasm", guests.prints("x")))
    operator.report("t:1", "succeeded")
    broker.kill()
    broker.start()
    later = Operator(broker.url, "later")
    later.presence(lambda card: [task.task_id for task in card.running] == ["t:1"])
    assert later.report("t:1", "succeeded").exit_code == 0
    later.session.stop()
