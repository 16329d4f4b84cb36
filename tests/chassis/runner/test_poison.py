"""Messages that cannot be digested: none ends the service for good, none is taken in by half."""

import errno
import hashlib
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.core import Connected, DeadLettered, Decision, Started, StateView
from roost.chassis.effects import ClearTimer, Publish, SetTimer
from roost.chassis.metrics import Metrics
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.runner import Runner
from roost.chassis.runner.poison_messages import CRASH_WATCH_S, MAX_CRASHES
from roost.chassis.storage.port import PROCESS
from roost.chassis.storage.store import Store
from structlog.testing import capture_logs

from tests.support.hypothesis_settings import examples
from tests.support.memory_broker import MemoryBroker

HALF: Final = "half of a pair: \ud800"


class Death(BaseException):
    """Ends the process at once, as a crash in a library does."""


@dataclass(frozen=True)
class Count:
    """How often a word came."""

    times: int


@dataclass(frozen=True)
class Text:
    """What somebody said."""

    text: str
    number: float = 0.0


@dataclass(frozen=True)
class Tell:
    """Effect: tell a text."""

    text: str
    number: float = 0.0
    lane: str = "tell"


@dataclass(frozen=True)
class Word:
    """A word came."""

    at: float
    word: str


@dataclass(frozen=True)
class Unshowable:
    """A word of which nobody can even say what it is."""

    at: float
    word: str

    def __repr__(self) -> str:
        raise RecursionError


SPOILED: Final[dict[str, Decision]] = {
    "text": Decision({("text", "x"): Text(HALF)}),
    "number": Decision({("text", "x"): Text("", float("nan"))}),
    "type": Decision({("text", "x"): Text(Path("/"))}),  # type: ignore[arg-type]
    "kind": Decision({("unknown", "x"): Text("")}),
    "id": Decision({("text", HALF): Text("")}),
    "effect": Decision(effects=(Tell(HALF),)),
    "effect number": Decision(effects=(Tell("", float("inf")),)),
    "topic": Decision(effects=(Publish(HALF),)),
    "wildcard": Decision(effects=(Publish("a/+"),)),
    "other wildcard": Decision(effects=(Publish("a/#"),)),
    "property value": Decision(effects=(Publish("a", properties=(("k", "v"), ("k", "\0"))),)),
    "control": Decision(effects=(Publish("a\x01b", durable=False),)),
    "property": Decision(effects=(Publish("a", properties=(("k\0", "v"),)),)),
    "content type": Decision(effects=(Publish("a", content_type="\ufffe"),)),
    "expiry": Decision(effects=(Publish("a", expiry_s=float("nan")),)),
    "long expiry": Decision(effects=(Publish("a", expiry_s=2.0**40),)),
    "correlation": Decision(effects=(Publish("a", correlation=bytes(70_000)),)),
    "timer": Decision(effects=(SetTimer(HALF, 1.0),)),
    "time": Decision(effects=(SetTimer("t", float("nan")),)),
    "clear": Decision(effects=(ClearTimer(HALF),)),
}
"""What cannot be written, or not be read again, or would end the connection, by a word."""
RAISED: Final = ("raise", "undecodable", "unshowable")
DEADLY: Final = ("crash", "memory")
GOOD: Final = ("a", "b", "c", "d")


class Core:
    """Counts words; some of them end badly."""

    kinds = {"count": Count, "text": Text, "aside": Count}  # noqa: RUF012 - constant of a test
    volatile = frozenset[str]()
    effects = (Tell,)

    def handle(self, event: Any, view: StateView) -> Decision:
        """Decide."""
        match event:
            case Started() | Connected():
                return Decision()
            case DeadLettered(text=text):
                before = view.get("aside", text)
                return Decision({("aside", text): Count(1 + (before.times if before else 0))})
            case Word(word="raise") | Unshowable():
                raise RuntimeError("planted")
            case Word(word=word) if word in SPOILED:
                spoiled = SPOILED[word]
                return Decision(
                    {("count", "leak"): Count(1), **spoiled.puts},
                    (Publish("leak"), *spoiled.effects),
                )
        found = view.get("count", event.word)
        times = 1 + (found.times if found else 0)
        return Decision(
            {("count", event.word): Count(times)},
            (Publish("said", f"{event.word}{times}".encode()),),
        )


@dataclass
class House:
    """A service that dies and comes back, and a broker that keeps what is not acknowledged."""

    path: Path
    now: float = 1000.0
    lives: int = 0
    waiting: dict[int, bytes] = field(default_factory=dict)
    said: set[bytes] = field(default_factory=set)
    full: int = 0
    metrics: Metrics = field(default_factory=Metrics)

    def __post_init__(self) -> None:
        self._next = 0

    def send(self, words: Iterable[str]) -> None:
        """Let messages wait at the broker."""
        for word in words:
            self._next += 1
            self.waiting[self._next] = word.encode()

    def live(self) -> None:
        """Start the service, deliver all that waits and let it work; raises what ends it."""
        self.lives += 1
        self.store = Store(self.path, Core.kinds, Core.effects)
        self.core = Core()
        broker = MemoryBroker()
        session = broker.session()
        session.ack = lambda token: void(self.waiting.pop(token.mid, None))  # type: ignore[method-assign]
        session.start()
        self.runner = Runner(
            self.core, self.store, session, self._decode, {Tell: lambda _: None},
            lambda: self.now, self.metrics, pause=lambda _seconds: None,
        )  # fmt: skip
        try:
            self.runner.begin()
            self.deliver()
        finally:
            # Said again after a death that came before it was marked as done.
            self.said |= {each.payload for each in broker.published if each.topic == "said"}
            assert not [each for each in broker.published if each.topic == "leak"]

    def deliver(self) -> None:
        """Deliver what waits, and take turns until nothing is left to do."""
        for mid, payload in self.waiting.items():
            self.runner.receive(ReceivedMessage("word", payload), AckToken(1, mid, 1))
        while self.runner.step():
            pass

    def survive(self) -> None:
        """Live, and live again after each death, until a life does not end."""
        while True:
            try:
                self.live()
            except (Death, MemoryError):
                self.store.close()
            else:
                return

    def _decode(self, received: ReceivedMessage, at: float) -> Any:
        word = received.payload.decode()
        if word.startswith("crash"):
            raise Death
        if word == "memory":
            raise MemoryError
        if word == "undecodable":
            raise RuntimeError("planted")
        if word == "full" and self.full:
            self.full -= 1
            raise OSError(errno.ENOSPC, "No space left on device")
        return (Unshowable if word == "unshowable" else Word)(at, word)

    def counted(self) -> dict[str, int]:
        """Return what is on disk, which is what the service goes on with."""
        states = dict(self.store.load_states())
        loaded = {key for key in states if key[0] == "count"}
        assert loaded == {("count", id_) for id_ in self.runner._states.all("count")}
        assert {kind for kind, _ in states} <= {"count", "aside"}
        return {id_: count.times for (kind, id_), count in states.items() if kind == "count"}

    @property
    def told(self) -> list[str]:
        """What the core was told of."""
        states = dict(self.store.load_states())
        asides = [(text, each.times) for (kind, text), each in states.items() if kind == "aside"]
        return [text for text, times in asides for _ in range(times)]

    def deaths(self) -> dict[str, int]:
        """Return what the store remembers of deaths."""
        return self.store.deaths.all()


def void(_value: object) -> None:
    """Drop a value."""


@pytest.fixture(autouse=True)
def logged() -> Iterator[list[Any]]:
    """Return the log; printing hundreds of tracebacks would take minutes."""
    with capture_logs() as log:
        yield log


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[House]:
    """Return a house without a service."""
    harness = House(tmp_path / "state.sqlite")
    yield harness
    harness.store.close()


WORDS: Final = st.sampled_from([*GOOD, *GOOD, *SPOILED, *RAISED, *DEADLY])


@examples(25)
@given(words=st.lists(WORDS, max_size=40))
def test_valid_messages_apply_once_and_poison_messages_are_dead_lettered_once(
    words: list[str], tmp_path_factory: pytest.TempPathFactory
) -> None:
    """A message that crashes the process is identified after a few crashes (WIRE-030, WIRE-048)."""
    harness = House(tmp_path_factory.mktemp("poison") / "state.sqlite")
    harness.send(words)
    harness.survive()
    deadly = set(words) & set(DEADLY)
    good = Counter(word for word in words if word in GOOD)
    bad = Counter(word for word in words if word not in GOOD)
    assert harness.waiting == {}, "all acknowledged"
    assert harness.counted() == good
    assert harness.said == {f"{word}{n + 1}".encode() for word in good for n in range(good[word])}
    assert harness.lives <= 2 + MAX_CRASHES * len(deadly)
    aside = harness.store.dead_letters()
    assert len(aside) == len(harness.told) == bad.total()
    for word, times in bad.items():
        digest = hashlib.sha256(word.encode()).hexdigest()
        name = f"topic=word bytes={len(word)} sha256={digest}: "
        assert sum(name in event for _, event, _ in aside) == times
        assert sum(name in text for text in harness.told) == times
    harness.store.close()


@pytest.mark.parametrize("word", SPOILED)
def test_unserializable_result_is_dead_lettered_without_a_state_change(
    harness: House, logged: list[Any], word: str
) -> None:
    """WIRE-048."""
    harness.send(["a", word, "a"])
    harness.live()
    assert harness.counted() == {"a": 2}
    ((_, event, why),) = harness.store.dead_letters()
    assert "event_type=Word topic=word" in event
    assert "cannot serialize" in why
    (line,) = [each for each in logged if each["event"] == "event.set_aside"]
    assert (line["topic"], line["bytes"], line["why"]) == ("word", len(word), why)
    assert line["sha256"] == hashlib.sha256(word.encode()).hexdigest()
    assert "report it" in line["cure"]
    (told,) = harness.told
    assert why in told
    value = harness.metrics.registry.get_sample_value
    assert value("roost_events_total", {"event": "event.set_aside", "reason": "Word"}) == 1
    harness.store.close()
    harness.live()
    assert harness.counted() == {"a": 2}
    assert len(harness.store.dead_letters()) == 1


def test_dead_letters_are_bounded_in_count_and_size(harness: House) -> None:
    """WIRE-048."""
    harness.send(["undecodable"] * 1100)
    harness.live()
    assert len(harness.store.dead_letters()) == 1000
    harness.send(["raise" + "x" * 50_000])
    harness.core.handle = lambda *_: 1 / 0  # type: ignore[assignment, method-assign, return-value]
    harness.deliver()
    assert max(len(event) for _, event, _ in harness.store.dead_letters()) == 10_000


def test_messages_are_tracked_only_after_a_crash(harness: House) -> None:
    """WIRE-049."""
    for _ in range(2):
        harness.send("ab")
        harness.live()
        assert harness.deaths() == {PROCESS: 1}
        harness.runner.end()
        assert harness.deaths() == {}
        harness.store.close()
    harness.live()
    harness.store.close()  # no end
    harness.send(["a", "crash"])
    with pytest.raises(Death):
        harness.live()
    assert len(harness.deaths()) == 3, "the process, and the group that it died amid"


def test_messages_batched_with_a_poison_message_are_still_processed(harness: House) -> None:
    """After the second crash, each suspect message is processed alone (WIRE-049)."""
    harness.send(["a", "b", "crash", "c"])
    for life in range(1, 2 + MAX_CRASHES):
        with pytest.raises(Death):
            harness.live()
        # The first life is not careful yet, the second dies with all that came.
        assert harness.said == ({b"a1", b"b1"} if life > 2 else set())
        harness.store.close()
    harness.live()
    assert harness.said == {b"a1", b"b1", b"c1"}
    ((_, _, why),) = harness.store.dead_letters()
    assert why == f"the service crashed {MAX_CRASHES} times while processing this message"


def test_repeated_poison_message_is_dead_lettered_until_a_clean_shutdown(harness: House) -> None:
    """A retained message is redelivered on every connect (WIRE-049)."""
    harness.send(["crash", "crash"])
    harness.survive()
    assert harness.lives == 2 + MAX_CRASHES
    harness.now += 2 * CRASH_WATCH_S
    harness.send(["a", "crash"])
    harness.deliver()
    harness.store.close()
    harness.send(["crash"])
    harness.live()
    assert harness.lives == 3 + MAX_CRASHES
    assert len(harness.store.dead_letters()) == 4
    harness.runner.end()
    assert harness.deaths() == {}
    harness.store.close()
    harness.send(["crash"])
    with pytest.raises(Death):
        harness.live()


def test_crash_counts_are_cleared_on_success_or_after_the_watch_period(harness: House) -> None:
    """Unrelated random crashes must not accumulate against a message (WIRE-049)."""
    harness.send(["crash", "a"])
    for _ in range(3):
        with pytest.raises(Death):
            harness.live()
        harness.store.close()
    del harness.waiting[1]
    harness.live()
    assert harness.counted() == {"a": 1}
    assert len(harness.deaths()) == 2, "the process, and what did not come again"
    harness.now += CRASH_WATCH_S
    harness.send(["b"])
    harness.deliver()
    assert harness.deaths() == {PROCESS: 4}


def test_full_disk_retries_do_not_count_as_crashes(harness: House) -> None:
    """WIRE-049, WIRE-067."""
    harness.live()
    harness.store.close()
    harness.full = 5 * MAX_CRASHES
    harness.send(["a", "full"])
    harness.live()
    while harness.waiting:
        harness.runner.step()
    assert harness.counted() == {"a": 1, "full": 1}
    assert set(harness.deaths().values()) == {2}, "two processes, and no message"
    assert harness.store.dead_letters() == []


def test_crash_after_full_disk_retries_counts_once(harness: House) -> None:
    """WIRE-049."""
    harness.live()
    harness.store.close()
    harness.full = 2 * MAX_CRASHES
    harness.send(["full", "crash"])
    with pytest.raises(Death):
        harness.live()
    harness.store.close()
    del harness.waiting[2]
    harness.live()
    assert harness.counted() == {"full": 1}


def test_memory_error_exits_without_dead_lettering_the_message(harness: House) -> None:
    """WIRE-049."""
    harness.send(["memory"])
    with pytest.raises(MemoryError):
        harness.live()
    assert harness.waiting == {1: b"memory"}
    assert harness.store.dead_letters() == []


def test_invalid_publish_stored_by_an_older_release_is_dead_lettered(harness: House) -> None:
    harness.live()
    with harness.store as store:
        store.add_to_outbox(Publish("fine"))
        store._db.execute("UPDATE outbox SET body=replace(body, 'fine', 'a/+')")
        store.save_retained(Publish("a/+", b"1", retain=True), harness.now)
    harness.store.close()
    harness.live()
    ((_, event, why),) = harness.store.dead_letters()
    assert "a/+" in event
    assert "not a valid topic" in why
    assert harness.store.outbox() == []
