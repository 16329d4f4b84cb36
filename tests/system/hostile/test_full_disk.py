"""A full disk: what cannot be written is not acknowledged, and is done once there is room."""

import errno
import queue
import socket
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.core import Decision, StateView
from roost.chassis.effects import Publish
from roost.chassis.files import write_atomic
from roost.chassis.logs import _StandardError
from roost.chassis.metrics import Metrics
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.runner import Runner
from roost.chassis.runner import queue as waiting
from roost.chassis.runner.effect_execution import Job
from roost.chassis.storage.disk_faults import (
    REPORT_INTERVAL_S,
    RETRY_S,
    DiskFaultReporter,
    is_storage_error,
)
from roost.chassis.storage.store import Store
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.model_server.adapters.model_files import ModelFiles
from roost.wire.service_messages import TROUBLE, ServiceTrouble

from tests.support.memory_broker import MemoryBroker

from .shapes import BASE

FULL = OSError(errno.ENOSPC, "No space left on device")


@dataclass(frozen=True)
class Seen:
    """What came so far."""

    words: tuple[str, ...] = ()


@dataclass(frozen=True)
class Word:
    """A word came."""

    at: float
    word: str


@dataclass(frozen=True)
class Keep:
    """Effect: keep a word."""

    word: str

    @property
    def lane(self) -> str:
        """One after the other."""
        return "keep"


class Core:
    """Remembers and repeats words."""

    kinds = {"seen": Seen}  # noqa: RUF012
    volatile = frozenset[str]()
    effects = (Keep,)

    def handle(self, event: Any, view: StateView) -> Decision:
        """Remember a word, repeat it, have it kept."""
        if not isinstance(event, Word):
            return Decision()
        seen: Seen = view.get("seen", "") or Seen()
        effects = (Publish("said", event.word.encode()), Keep(event.word))
        return Decision({("seen", ""): Seen((*seen.words, event.word))}, effects)


class Now:
    """Lanes that carry a job out at once, on this thread."""

    def submit(self, _lane: str, job: Job) -> None:
        """Carry it out."""
        job()

    def close(self) -> None:
        """Nothing is open."""


@dataclass
class Bench:
    """A runner that is stepped by hand, on a disk that can be full."""

    folder: Path
    errors: list[OSError] = field(default_factory=list)
    pauses: list[float] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    fails_keeping: int = 0
    on_pause: Callable[[], None] = list
    now: float = 0.0

    def __post_init__(self) -> None:
        self.broker = MemoryBroker()
        self.session = self.broker.session()
        self.session.start()
        self.store = Store(self.folder / "state.sqlite", Core.kinds, Core.effects)
        self.metrics = Metrics()
        self.runner = Runner(
            Core(),
            self.store,
            self.session,
            self._decode,
            {Keep: self._keep},
            lambda: 1.0,
            self.metrics,
            pause=self._pause,
            executor=Now(),
            tell_trouble=DiskFaultReporter("words", self.session, lambda: self.now),
        )
        self.runner.subscribe(["words"])
        self.runner.begin()

    def _decode(self, received: ReceivedMessage, at: float) -> Word:
        if self.errors:
            raise self.errors.pop(0)
        return Word(at, received.payload.decode())

    def _keep(self, effect: Keep) -> None:
        if self.fails_keeping:
            self.fails_keeping -= 1
            raise FULL
        self.kept.append(effect.word)

    def _pause(self, seconds: float) -> None:
        self.pauses.append(seconds)
        self.on_pause()

    def say(self, *words: str) -> None:
        """Let words come."""
        for word in words:
            self.broker.route(Publish("words", word.encode()))

    @property
    def unacknowledged(self) -> list[str]:
        """Words that the broker would deliver again."""
        waiting = self.session._unacknowledged.values()
        return [entry.received.payload.decode() for entry in waiting]

    @property
    def said(self) -> list[str]:
        """What was repeated."""
        return [m.payload.decode() for m in self.broker.published if m.topic == "said"]

    def stored(self) -> tuple[str, ...]:
        """What the file holds."""
        other = Store(self.folder / "state.sqlite", Core.kinds, Core.effects)
        found = dict(other.load_states()).get(("seen", ""), Seen())
        other.close()
        return found.words

    @contextmanager
    def full(self) -> Iterator[None]:
        """Let the database be unable to grow."""
        pages = self.store._db.execute("PRAGMA page_count").fetchone()[0]
        self.store._db.execute(f"PRAGMA max_page_count={pages}")
        yield
        self.store._db.execute("PRAGMA max_page_count=100000")


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Bench]:
    """Return a stepped runner."""
    bench = Bench(tmp_path)
    yield bench
    bench.store.close()


LONG = "w" * 50_000


def test_full_database_defers_acknowledgement_until_the_write_succeeds(bench: Bench) -> None:
    """WIRE-067."""
    with bench.full():
        bench.say(LONG, "second")
        assert not bench.runner.step()
        assert not bench.runner.step()
        assert bench.unacknowledged == [LONG, "second"]
        assert (bench.said, bench.stored(), bench.kept) == ([], (), [])
        assert bench.runner.next_step_in_s == RETRY_S
        assert bench.runner.storage_error is not None
        assert str(bench.folder) in bench.runner.storage_error
        bench.say("third")
        assert not bench.runner.step()
    assert bench.runner.step()
    assert bench.stored() == (LONG, "second")
    assert bench.runner.storage_error is None
    while bench.runner.step():
        pass
    assert bench.unacknowledged == []
    assert bench.stored() == (LONG, "second", "third") == tuple(bench.said) == tuple(bench.kept)


def test_disk_fault_is_reported_periodically_until_resolved(bench: Bench) -> None:
    """WIRE-074."""

    def told() -> list[ServiceTrouble]:
        topic = TROUBLE.format(service="words")
        found = [each for each in bench.broker.published if each.topic == topic]
        assert not any(each.retain for each in found)
        return [ServiceTrouble.decode(each.payload) for each in found]

    with bench.full():
        bench.say(LONG)
        for _ in range(3):
            bench.runner.step()
        (first,) = told()
        assert first.trouble == bench.runner.storage_error
        assert first.machine == socket.gethostname()
        bench.now += REPORT_INTERVAL_S
        bench.runner.step()
        assert told() == [first, first]
    bench.now += REPORT_INTERVAL_S
    while bench.runner.step():
        pass
    assert len(told()) == 2


def test_disk_fault_with_a_non_utf8_path_is_still_reported() -> None:
    """WIRE-074."""
    broker = MemoryBroker()
    session = broker.session()
    session.start()
    DiskFaultReporter("words", session)("cannot write to /srv/\udcff: " + 9000 * "x")
    (told,) = broker.published
    assert ServiceTrouble.decode(told.payload).trouble.startswith("cannot write to /srv/?: x")


def test_disk_error_while_decoding_also_delays_later_messages(bench: Bench) -> None:
    """WIRE-067."""
    bench.errors = [FULL, FULL]
    bench.say("first", "second")
    assert bench.runner.step()
    assert bench.unacknowledged == ["first", "second"]
    assert bench.runner.storage_error is not None
    bench.runner.step()
    assert bench.unacknowledged == ["first", "second"]
    bench.runner.step()
    assert bench.unacknowledged == []
    assert bench.stored() == ("first", "second")


def test_messages_before_a_disk_error_are_still_processed(bench: Bench) -> None:
    """WIRE-067."""
    taken: list[str] = []

    def decode(received: ReceivedMessage, at: float) -> Word:
        taken.append(received.payload.decode())
        if taken == ["first", "second"]:
            raise FULL
        return Word(at, taken[-1])

    bench.runner.intake.decode = decode
    bench.say("first", "second", "third")
    bench.runner.step()
    assert bench.stored() == ("first",)
    assert bench.unacknowledged == ["second", "third"]
    bench.runner.step()
    assert taken == ["first", "second", "second", "third"]
    assert bench.stored() == ("first", "second", "third")


def test_message_with_a_non_storage_os_error_is_dead_lettered(bench: Bench) -> None:
    """The error would recur on every retry and block later messages (WIRE-067)."""
    bench.errors = [OSError(errno.ENAMETOOLONG, "File name too long")]
    bench.say("first", "second")
    bench.runner.step()
    assert bench.unacknowledged == []
    assert bench.stored() == ("second",)


def test_effect_on_a_full_disk_is_retried_until_success(bench: Bench) -> None:
    """Other errors are abandoned after five attempts (WIRE-067)."""
    bench.fails_keeping = 9
    bench.say("first")
    bench.runner.step()
    assert bench.kept == ["first"]
    assert len(bench.pauses) == 9
    assert max(bench.pauses) <= 8
    assert bench.runner.storage_error is None


def test_stop_on_a_full_disk_leaves_messages_unacknowledged(bench: Bench) -> None:
    """WIRE-067."""
    with bench.full():
        bench.say(LONG)
        bench.on_pause = bench.runner.stop
        bench.runner.run()
    assert bench.unacknowledged == [LONG]
    assert bench.pauses == [RETRY_S]


def test_effect_blocked_by_a_full_disk_stays_in_the_outbox_on_stop(bench: Bench) -> None:
    """WIRE-067."""
    bench.on_pause = bench.runner.stop
    bench.fails_keeping = 9
    bench.say("first")
    bench.runner.step()
    assert bench.kept == []
    assert [entry.effect for entry in bench.store.outbox()][-1] == Keep("first")


def test_completed_effects_are_recorded_once_the_disk_recovers(bench: Bench) -> None:
    """At worst an effect repeats after a restart, so effects must be idempotent (WIRE-067)."""
    bench.say("first")
    assert bench.runner.step()
    assert bench.runner.step(), "hears that its effects were carried out"
    real, bench.store._db = bench.store._db, _Failing(bench.store._db)  # type: ignore[assignment]
    assert not bench.runner.step()
    assert bench.runner.storage_error is not None
    bench.store._db = real
    while bench.runner.step():
        pass
    assert bench.store.outbox() == []
    assert bench.runner.storage_error is None, "nothing else may come for hours"


class _Failing:
    """A database on a disk that is full."""

    def __init__(self, real: sqlite3.Connection) -> None:
        self._real = real

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)

    def executemany(self, *_: Any) -> None:
        """Refuse to write."""
        raise sqlite3.OperationalError("database or disk is full")


@pytest.mark.parametrize(
    ("error", "answer"),
    [
        (FULL, True),
        (OSError(errno.EDQUOT, "quota"), True),
        (OSError(errno.EFBIG, "limit"), True),
        (OSError(errno.ENAMETOOLONG, "long"), False),
        (FileNotFoundError(errno.ENOENT, "gone"), False),
        (sqlite3.OperationalError("database or disk is full"), True),
        (sqlite3.OperationalError("no such table: x"), False),
        (sqlite3.IntegrityError("constraint"), False),
        (ValueError("x"), False),
    ],
)
def test_storage_errors_are_distinguished_from_payload_errors(
    error: Exception, answer: bool
) -> None:
    """WIRE-067."""
    assert is_storage_error(error) == answer


def test_failed_writes_leave_no_partial_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A partial file from each retry would keep the disk full (WIRE-067)."""

    def fail(_handle: int) -> None:
        raise FULL

    monkeypatch.setattr("os.fsync", fail)
    with pytest.raises(OSError, match="No space"):
        write_atomic(tmp_path / "file", b"content")
    spool = UpdateSpool(tmp_path / "spool", lambda: "1")
    payload = b'{"round_id":"r","base_model_uri":"%s","num_samples":1,"update":{"w":[1]}}'
    monkeypatch.setattr("os.utime", lambda *_: fail(0))
    with pytest.raises(OSError, match="No space"):
        spool.store_update("r", "a", payload % BASE.encode())
    files = ModelFiles(tmp_path / "models", lambda: "1")
    with pytest.raises(OSError, match="No space"):
        files.store_submission(b'{"w":[1]}', 1.0)
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == []


def test_logging_to_a_full_disk_does_not_raise(monkeypatch: pytest.MonkeyPatch) -> None:
    """WIRE-067."""

    class Full:
        """Standard error redirected to a file on a full disk."""

        def write(self, _text: str) -> int:
            """Refuse to write."""
            raise FULL

        def flush(self) -> None:
            """Nothing was written."""

    monkeypatch.setattr("sys.stderr", Full())
    _StandardError().msg("something happened")


def test_qos_0_flood_is_dropped_at_the_queue_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The broker applies flow control to QoS 1, but not to QoS 0 (WIRE-066)."""
    monkeypatch.setattr(waiting, "MAX_WAITING", most := 2000)
    bench = Bench(tmp_path)
    flood = ReceivedMessage("words", b"flood")
    for _ in range(most + 500):
        bench.runner.receive(flood, AckToken(1, 0, 0))
    assert bench.runner.waiting == most
    bench.runner.receive(ReceivedMessage("words", b"honest"), AckToken(1, 5, 1))
    while bench.runner.step():
        pass
    assert bench.said[-1] == "honest"
    dropped = bench.metrics.messages.labels("dropped")._value.get()
    assert dropped == 500
    bench.store.close()


def test_intermittent_disk_errors_preserve_message_order(bench: Bench) -> None:
    """WIRE-067."""
    words = [str(n) for n in range(100)]
    asked = queue.SimpleQueue[bool]()
    for n in range(400):
        asked.put(n % 3 == 0)

    def decode(received: ReceivedMessage, at: float) -> Word:
        if asked.get():
            raise FULL
        return Word(at, received.payload.decode())

    bench.runner.intake.decode = decode
    bench.say(*words)
    while bench.unacknowledged or bench.runner.is_blocked_on_disk:
        bench.runner.step()
    assert bench.stored() == tuple(words) == tuple(bench.said)
