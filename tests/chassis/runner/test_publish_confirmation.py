"""Publishes that tell when the broker has answered, and timers that cost no commit."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from roost.chassis.core import NOTHING, Decision, Published, StateView, TimerFired
from roost.chassis.effects import ClearTimer, Publish, SetTimer
from roost.chassis.metrics import Metrics
from roost.chassis.ports import PublishCallback
from roost.chassis.runner import Runner
from roost.chassis.runner.effect_execution import Publisher
from roost.chassis.storage.store import Store

from tests.support.memory_broker import MemoryBroker, MemorySession


@dataclass(frozen=True)
class Said:
    """What was told, oldest first."""

    words: tuple[str, ...]


@dataclass(frozen=True)
class Do:
    """Carry these out."""

    at: float
    effects: tuple[Any, ...]


class TellingCore:
    """Keeps what it is told of."""

    kinds = {"said": Said}  # noqa: RUF012 - constant of a test
    volatile = frozenset[str]()
    effects = ()

    def handle(self, event: Any, view: StateView) -> Decision:
        """Decide."""
        match event:
            case Do(effects=effects):
                return Decision(effects=effects)
            case Published(key=key, problem=problem):
                return self._keep(view, f"{key}: {problem}")
            case TimerFired(key=key):
                return Decision(effects=(Publish("fired", key.encode(), durable=False),))
        return NOTHING

    def _keep(self, view: StateView, word: str) -> Decision:
        before: Said | None = view.get("said", "")
        words = (*(before.words if before else ()), word)
        return Decision({("said", ""): Said(words)})


class Slow(MemorySession):
    """A session whose broker answers when a test wants it to."""

    def __init__(self, broker: MemoryBroker) -> None:
        super().__init__(broker)
        self.unanswered: list[PublishCallback] = []

    def publish(self, message: Publish, done: PublishCallback | None = None) -> None:
        """Publish, and keep what waits for the answer."""
        super().publish(message)
        if done is not None:
            self.unanswered.append(done)

    def answer(self, problem: str | None = None) -> None:
        """Let the broker answer all."""
        waiting, self.unanswered = self.unanswered, []
        for done in waiting:
            done(problem)


class Shell:
    """A runner on this thread over a store that outlives it."""

    def __init__(self, path: Path) -> None:
        self.now = 100.0
        self._path = path
        self.broker = MemoryBroker()
        self.start()

    def start(self) -> None:
        """Begin, with what the store has."""
        self.store = Store(self._path, TellingCore.kinds, TellingCore.effects)
        self.session = Slow(self.broker)
        self.runner = Runner(
            TellingCore(),
            self.store,
            self.session,
            lambda _received, _at: None,
            {},
            lambda: self.now,
            Metrics(),
            pause=lambda _seconds: None,
        )
        self.session.start()
        self.runner.begin()
        self.settle()

    def kill(self) -> None:
        """End without a word."""
        self.store.close()

    def settle(self) -> None:
        """Take all turns there are."""
        while self.runner.step():
            pass

    def do(self, *effects: Any) -> None:
        """Have effects carried out."""
        self.runner.post(Do(self.now, effects))
        self.settle()

    @property
    def said(self) -> tuple[str, ...]:
        """What was told and is committed."""
        found: Said | None = self.store.get(("said", ""))
        return found.words if found else ()

    def commits(self, during: Callable[[], None]) -> int:
        """Count the transactions."""
        count = 0

        def trace(statement: str) -> None:
            nonlocal count
            count += statement == "COMMIT"

        self.store._db.set_trace_callback(trace)
        during()
        self.store._db.set_trace_callback(None)
        return count


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """Return a connected shell that has begun."""
    shell = Shell(tmp_path / "s")
    yield shell
    shell.kill()


@pytest.mark.parametrize("durable", [True, False])
@pytest.mark.parametrize("problem", [None, "the broker refused it"])
def test_requested_confirmation_arrives_only_after_the_broker_responds(
    shell: Shell, *, durable: bool, problem: str | None
) -> None:
    """WIRE-046."""
    shell.do(Publish("a", tell="one", durable=durable), Publish("b", durable=durable))
    assert shell.said == ()
    shell.session.answer(problem)
    shell.settle()
    assert shell.said == (f"one: {problem}",)
    assert shell.store.outbox() == []
    assert len(shell.store.dead_letters()) == (2 if durable and problem else 0)


def test_confirmation_is_committed_atomically_with_outbox_removal(shell: Shell) -> None:
    """After a crash, the message is published and confirmed again (WIRE-046)."""
    shell.do(Publish("a", tell="one"))
    (entry,) = shell.store.outbox()
    assert entry.effect.tell == "one"
    shell.session.answer()
    shell.kill()  # the answer waits for its turn
    shell.start()
    assert shell.said == ()
    assert [message.topic for message in shell.broker.published] == ["a", "a"]
    shell.session.answer()
    assert shell.commits(shell.settle) == 1
    assert (shell.said, shell.store.outbox()) == (("one: None",), [])


def test_non_durable_publish_is_neither_resent_nor_confirmed_after_a_crash(shell: Shell) -> None:
    """WIRE-046."""
    shell.do(Publish("a", tell="one", durable=False))
    shell.kill()
    shell.start()
    shell.session.answer()
    shell.settle()
    assert (shell.said, len(shell.broker.published)) == ((), 1)


def test_republished_retained_message_is_not_confirmed_again(shell: Shell) -> None:
    """WIRE-008, WIRE-046."""
    shell.do(Publish("a", b"1", retain=True, tell="one"))
    shell.session.answer()
    shell.settle()
    shell.session.drop()
    shell.session.start()
    shell.settle()
    shell.session.answer()
    shell.settle()
    assert shell.said == ("one: None",)
    assert [message.topic for message in shell.broker.published] == ["a", "a"]


def test_non_durable_timer_needs_no_commit_and_is_lost_on_restart(shell: Shell) -> None:
    def live() -> None:
        shell.do(*(SetTimer(key, 105.0, durable=False) for key in ("fires", "cleared", "late")))
        shell.do(SetTimer("late", 107.0, durable=False), ClearTimer("cleared"))
        assert shell.runner.due_at == 105.0
        shell.now = 105.0
        shell.settle()

    assert shell.commits(live) == 0
    assert [message.payload for message in shell.broker.published] == [b"fires"]
    shell.do(SetTimer("stays", 110.0))
    shell.kill()
    shell.start()
    assert shell.runner.due_at == 110.0
    shell.do(ClearTimer("stays"))
    assert shell.store.timers() == {}


def test_in_flight_retained_copy_is_not_queued_again() -> None:
    """Otherwise each brief reconnect would queue thousands of duplicates (WIRE-008)."""
    answers: list[Callable[[str | None], None]] = []
    session: Any = SimpleNamespace(publish=lambda _message, done: answers.append(done))
    nobody: Any = None
    publisher = Publisher(session, nobody, nobody)
    copy = Publish("state", b"1", retain=True, expiry_s=9.0)
    publisher.republish(copy)
    publisher.republish(replace(copy, expiry_s=8.0))
    assert len(answers) == 1
    publisher.republish(replace(copy, payload=b"2"))
    assert len(answers) == 2
    for done in answers[:]:
        done(None)
    publisher.republish(replace(copy, payload=b"2"))
    assert len(answers) == 3
