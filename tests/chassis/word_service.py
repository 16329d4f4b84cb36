"""An example service that counts words and converts them to upper case, and its harness."""

import queue
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from roost.chassis.core import NOTHING, Connected, Decision, Started, StateView, TimerFired
from roost.chassis.effects import ClearTimer, Publish, SetTimer, note
from roost.chassis.metrics import Metrics
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.runner import Performer, Runner
from roost.chassis.runner.queue import EffectResult
from roost.chassis.storage.store import Store
from roost.wire.refusal import MALFORMED, RejectedError

from tests.support.memory_broker import MemoryBroker, MemorySession
from tests.support.waiting import DEADLINE_S


@dataclass(frozen=True)
class Count:
    """The number of times that a word was received."""

    times: int


@dataclass(frozen=True)
class Word:
    """Event: a word was received."""

    at: float
    word: str


@dataclass(frozen=True)
class Shout:
    """Effect: convert the word to upper case."""

    word: str

    @property
    def lane(self) -> str:
        """One lane a word."""
        return self.word


@dataclass(frozen=True)
class Shouted:
    """Event: the word was converted."""

    at: float
    word: str


class WordCore:
    """Counts words, shouts them, and answers timers."""

    kinds = {"count": Count, "once": Count}  # noqa: RUF012 - constant of a test
    cold = frozenset({"once"})
    volatile = frozenset({"seen"})
    effects = (Shout,)

    def handle(self, event: Any, view: StateView) -> Decision:  # noqa: C901, PLR0911
        """Decide."""
        match event:
            case Word(word="raise"):
                raise RuntimeError("planted")
            case Word(at=at, word="timer"):
                return Decision(effects=(SetTimer("t", at + 5), SetTimer("gone", at + 5)))
            case Word(at=at, word="alarms"):
                return Decision(effects=tuple(SetTimer(key, at + 5) for key in ("a", "b", "c")))
            case Word(word="untimer"):
                return Decision(effects=(ClearTimer("gone"), ClearTimer("never")))
            case Word(word="volatile"):
                return Decision({("seen", "x"): Count(1)}, (note("word.seen"),))
            case Word(word=word) if word.startswith("once "):
                found = view.get("once", word)
                times = 1 + (found.times if found else 0)
                return Decision(
                    {("once", word): Count(times)}, (Publish("count/once", b"%d" % times),)
                )
            case Word(word=word):
                found = view.get("count", word)
                times = 1 + (found.times if found else 0)
                return Decision(
                    {("count", word): Count(times)},
                    (Publish(f"count/{word}", b"%d" % times, retain=True), Shout(word)),
                )
            case Shouted(word=word):
                return Decision(effects=(Publish(f"loud/{word}", word.upper().encode()),))
            case TimerFired(at=at, key="a"):
                return Decision(
                    effects=(Publish("timer/a"), ClearTimer("b"), SetTimer("c", at + 5))
                )
            case TimerFired(key=key):
                return Decision(effects=(Publish(f"timer/{key}"),))
            case Connected(generation=generation):
                return Decision(effects=(Publish("up", b"%d" % generation, durable=False),))
            case Started():
                return NOTHING
        return NOTHING


def decode(received: ReceivedMessage, at: float) -> Word:
    """Turn a message into a word."""
    if received.payload == b"bad":
        raise RejectedError(MALFORMED, "planted")
    if received.payload == b"crash":
        raise RuntimeError("planted")
    return Word(at, received.payload.decode())


class Clock:
    """A clock that a test sets."""

    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        """Return the time."""
        return self.now


class ObservedInbox(queue.SimpleQueue[Any]):
    """A runner's inbox that signals when an effect is abandoned."""

    def __init__(self) -> None:
        super().__init__()
        self.given_up = threading.Event()

    def put(self, item: Any, *_: Any, **__: Any) -> None:
        """Add an item."""
        super().put(item)
        if isinstance(item, EffectResult) and item.problem is not None:
            self.given_up.set()


class ServiceHarness:
    """A broker, an operator's session, and a service that can be stopped and started."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "state.sqlite"
        self.broker = MemoryBroker()
        self.operator = self.broker.session()
        self.operator.start()
        self.inbox: queue.SimpleQueue[tuple[str, bytes]] = queue.SimpleQueue()
        self.clock = Clock()
        self.metrics = Metrics()
        self.thread: threading.Thread | None = None
        for topic_filter in ("count/+", "loud/+", "timer/+", "up"):
            self.operator.subscribe(topic_filter, self._take, retained=False)

    def _take(self, received: ReceivedMessage, token: Any) -> None:
        self.operator.ack(token)
        self.inbox.put((received.topic, received.payload))

    def build(self, performer: Performer | None = None) -> None:
        """Make a service over the same store."""
        self.watched = ObservedInbox()
        self.session: MemorySession = self.broker.session()
        self.store = Store(self.path, WordCore.kinds, WordCore.effects)
        self.runner = Runner(
            WordCore(),
            self.store,
            self.session,
            decode,
            {Shout: performer or (lambda shout: [Shouted(self.clock(), shout.word)])},
            self.clock,
            self.metrics,
            pause=lambda _seconds: None,
            inbox=self.watched,
        )
        self.runner.subscribe(["word"])

    def start(self, performer: Performer | None = None) -> None:
        """Start the service and connect it."""
        self.build(performer)
        self.thread = threading.Thread(target=self.runner.run)
        self.thread.start()
        self.session.start()

    def stop(self) -> None:
        """End the service."""
        self.runner.stop()
        assert self.thread is not None
        self.thread.join(DEADLINE_S)
        assert not self.thread.is_alive()
        self.session.stop()
        self.store.close()
        self.thread = None

    def send_word(self, word: bytes) -> None:
        """Send a word."""
        self.operator.publish(Publish("word", word))

    def next(self) -> tuple[str, bytes]:
        """Wait for what the service publishes."""
        return self.inbox.get(timeout=DEADLINE_S)

    def expect(self, *messages: tuple[str, bytes]) -> None:
        """Wait for these messages, in any order between topics."""
        assert sorted(self.next() for _ in messages) == sorted(messages)
