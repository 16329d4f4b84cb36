"""The runner step by step: what a simulation sees of it, and its order after a restart."""

import queue
import sqlite3
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.core import NOTHING, Decision, Started, StateView, TimerFired
from roost.chassis.effects import ClearTimer, Publish, SetTimer
from roost.chassis.errors import MissingEffectHandlerError
from roost.chassis.metrics import Metrics
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.runner import Runner
from roost.chassis.storage.store import Store

from tests.support.memory_broker import MemoryBroker


@dataclass(frozen=True)
class Ring:
    """Effect: ring a bell."""

    name: str

    @property
    def lane(self) -> str:
        """One bell."""
        return "bell"


@dataclass(frozen=True)
class Rung:
    """The bell rang."""

    at: float
    name: str


class BellCore:
    """Says on one topic what it did last, at the start too."""

    kinds = {}  # noqa: RUF012 - constant of a test
    volatile = frozenset[str]()
    effects = (Ring,)

    def handle(self, event: Any, _view: StateView) -> Decision:
        """Decide."""
        match event:
            case Started():
                return Decision(effects=(Publish("bell", b"started"),))
            case Rung(at=at, name=name):
                wait = SetTimer("bell", at + 5)
                return Decision(effects=(Publish("bell", name.encode()), wait))
            case TimerFired():
                return Decision(effects=(Ring("timer"),))
        return NOTHING


class Jobs:
    """Carries nothing out until it is told to."""

    def __init__(self) -> None:
        self.waiting: list[Callable[[], None]] = []
        self.closed = False

    def submit(self, lane: str, job: Callable[[], None]) -> None:
        """Take a job."""
        assert lane == "bell"
        self.waiting.append(job)

    def close(self) -> None:
        """Take no more."""
        self.closed = True


class Shell:
    """A runner on this very thread, over a broker in memory."""

    def __init__(self, path: Path, performers: Any = None) -> None:
        self.now = 100.0
        self.said: list[bytes] = []
        self.jobs = Jobs()
        self.inbox: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.store = Store(path, BellCore.kinds, BellCore.effects)
        self.broker = MemoryBroker()
        self.session = self.broker.session()
        self.runner = Runner(
            BellCore(),
            self.store,
            self.session,
            lambda received, at: Rung(at, received.payload.decode()),
            performers or {Ring: lambda ring: [Rung(self.now, ring.name)]},
            lambda: self.now,
            Metrics(),
            pause=lambda _seconds: None,
            inbox=self.inbox,
            executor=self.jobs,
        )
        self.runner.subscribe(["rope"])
        hearer = self.broker.session()
        hearer.subscribe("bell", self._hear)
        hearer.start()

    def _hear(self, received: ReceivedMessage, _token: Any) -> None:
        self.said.append(received.payload)


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """Return a connected shell that has not begun."""
    shell = Shell(tmp_path / "s")
    shell.session.start()
    yield shell
    shell.store.close()


def test_missing_effect_handler_raises_on_construction(shell: Shell) -> None:
    """An error on a worker thread would go unnoticed (WIRE-047)."""
    with pytest.raises(MissingEffectHandlerError, match="no performer is registered for Ring"):
        Runner(
            BellCore(),
            shell.store,
            shell.session,
            lambda _received, _at: None,
            {},
            lambda: shell.now,
            Metrics(),
            pause=lambda _seconds: None,
        )


def test_pending_outbox_messages_are_published_before_startup_messages(shell: Shell) -> None:
    with shell.store as store:
        store.add_to_outbox(Publish("bell", b"left"))
        store.add_to_outbox(Ring("left"))
    shell.runner.begin()
    assert shell.said == [b"left", b"started"]
    assert len(shell.jobs.waiting) == 1


def test_the_core_receives_the_unfinished_effects(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    events: list[Any] = []
    monkeypatch.setattr(BellCore, "handle", lambda _c, event, _v: events.append(event) or NOTHING)
    with shell.store as store:
        store.add_to_outbox(Ring("left"))
    shell.runner.begin()
    assert events == [Started(shell.now, (Ring("left"),))]


def test_pending_effects_wait_for_the_startup_commit(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Startup may make the pending effects obsolete."""
    with shell.store as store:
        store.add_to_outbox(Publish("bell", b"left"))

    def full(*_: object) -> int:
        raise sqlite3.OperationalError("database or disk is full")

    with monkeypatch.context() as patched:
        patched.setattr(shell.store, "add_to_outbox", full)
        shell.runner.begin()
        assert not shell.runner.step()
        assert shell.said == []
    assert shell.runner.step()
    assert shell.said == [b"left", b"started"]


def test_each_step_processes_events_timers_or_completed_effects(shell: Shell) -> None:
    shell.runner.begin()
    assert shell.runner.waiting == 1, "connected; the broker's acknowledgement needs no step"
    assert shell.runner.step()
    assert len(shell.store.outbox()) == 1, "done, but not written down"
    assert shell.runner.next_step_in_s == 0.2, "soon"
    assert shell.runner.step()
    assert shell.store.outbox() == []
    assert not shell.runner.step()
    assert shell.runner.next_step_in_s == 1.0
    shell.broker.route(Publish("rope", b"pulled"))
    assert shell.runner.step()
    assert shell.said == [b"started", b"pulled"]
    while shell.runner.step():
        pass
    shell.now += 5
    assert shell.runner.next_step_in_s == 0.0, "the timer is due"
    assert shell.runner.step()
    (job,) = shell.jobs.waiting
    assert [entry.effect for entry in shell.store.outbox()] == [Ring("timer")]
    job()
    assert shell.runner.step()
    assert shell.said[-1] == b"timer"
    shell.runner.end()
    assert shell.jobs.closed


@dataclass(frozen=True)
class Look:
    """Effect: see whether the bell hangs; that may be ahead of the commit."""

    name: str

    lane = "bell"
    ahead = True


class LookingCore(BellCore):
    """Has the bell rung and looked at, in the order of a message's letters."""

    effects = (Ring, Look)

    def handle(self, event: Any, _view: StateView) -> Decision:
        """Decide."""
        letters = event.name if isinstance(event, Rung) else ""
        return Decision(effects=tuple({"r": Ring, "l": Look}[each](each) for each in letters))


@pytest.mark.parametrize(
    ("letters", "ahead"), [("l", 1), ("ll", 2), ("lr", 1), ("r", 0), ("rl", 0), ("lrl", 1)]
)
def test_pre_commit_effects_run_once_and_in_lane_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, letters: str, ahead: int
) -> None:
    """A full disk delays the commit in this test."""
    monkeypatch.setattr(f"{__name__}.BellCore", LookingCore)
    done: list[str] = []
    look = {Ring: lambda ring: done.append(ring.name), Look: lambda look: done.append(look.name)}
    shell = Shell(tmp_path / "s", look)
    shell.session.start()
    shell.runner.begin()
    shell.runner.step()
    shell.broker.route(Publish("rope", letters.encode()))

    def full(*_: object) -> int:
        raise sqlite3.OperationalError("database or disk is full")

    with monkeypatch.context() as patched:
        patched.setattr(shell.store, "add_to_outbox", full)
        for _ in range(2):
            assert not shell.runner.step()
            assert len(shell.jobs.waiting) == ahead
    assert shell.runner.step()
    for job in shell.jobs.waiting:
        job()
    assert done == list(letters)
    assert len(shell.store.outbox()) == len(letters)
    while shell.runner.step():
        pass
    assert shell.store.outbox() == []
    shell.store.close()


def test_messages_are_sent_ahead_of_the_commit_in_order_per_topic(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A message waits only for earlier messages on its own topic."""
    shell.runner.begin()
    shell.runner.step()
    first, last = (Publish("bell", text, durable=False, ahead=True) for text in (b"1", b"3"))
    decision = Decision(
        effects=(Ring("a"), Publish("other", b"0"), first, Publish("bell", b"2"), last)
    )
    monkeypatch.setattr(BellCore, "handle", lambda *_: decision)
    at_commit: list[bytes] = []
    monkeypatch.setattr(shell.runner, "commit", lambda _batch: at_commit.extend(shell.said))
    shell.runner.post(Rung(shell.now, "a"))
    shell.runner.step()
    assert at_commit == [b"started", b"1"]
    assert shell.said == [b"started", b"1", b"2", b"3"]


@pytest.mark.parametrize("is_set_again", [False, True])
def test_deleting_a_timer_waits_for_the_next_write(
    shell: Shell, monkeypatch: pytest.MonkeyPatch, is_set_again: bool
) -> None:
    """The deletion alone is not worth a sync, and must not remove a newer timer."""
    shell.runner.begin()
    shell.runner.step()
    monkeypatch.setattr(BellCore, "handle", lambda _core, effect, _view: Decision({}, (effect,)))
    for effect in [SetTimer("a", 200), ClearTimer("a")]:
        shell.runner.post(effect)
        shell.runner.step()
    assert shell.store.timers() == {"a": 200}
    if is_set_again:
        shell.runner.post(SetTimer("a", 300))
        shell.runner.step()
    shell.runner.step()
    assert shell.store.timers() == ({"a": 300} if is_set_again else {})
