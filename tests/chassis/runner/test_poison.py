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
def test_nothing_that_comes_ends_the_service_for_good(
    words: list[str], tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Each good message counts once, each other one is set aside once, whole (WIRE-030, WIRE-048).

    Of a message that ends the process it is known after a few deaths, whatever came beside it.
    """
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
def test_what_cannot_be_written_changes_nothing(
    harness: House, logged: list[Any], word: str
) -> None:
    """Nor does it after a restart; what came before and after it counts (WIRE-048)."""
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


def test_what_is_set_aside_is_bounded(harness: House) -> None:
    """So much of each, and the last thousand of them (WIRE-048)."""
    harness.send(["undecodable"] * 1100)
    harness.live()
    assert len(harness.store.dead_letters()) == 1000
    harness.send(["raise" + "x" * 50_000])
    harness.core.handle = lambda *_: 1 / 0  # type: ignore[assignment, method-assign, return-value]
    harness.deliver()
    assert max(len(event) for _, event, _ in harness.store.dead_letters()) == 10_000


def test_only_a_death_makes_a_service_careful(harness: House) -> None:
    """Without one nothing is written down before a message is taken in (WIRE-049)."""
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


def test_who_came_with_a_deadly_message_is_not_blamed(harness: House) -> None:
    """From the second death on each suspect goes alone (WIRE-049)."""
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


def test_a_deadly_message_that_comes_again_is_set_aside_again(harness: House) -> None:
    """A retained one comes at each connect; it ends no process before one ends well (WIRE-049)."""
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


def test_a_suspicion_ends(harness: House) -> None:
    """With the first time that nothing happens, with the end of the care, or with a clean end.

    So chance, which ends a process now here, now there, does not add up (WIRE-049).
    """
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


def test_a_full_disk_is_no_death(harness: House) -> None:
    """What waits for room is tried again and again, and is begun once (WIRE-049, WIRE-067)."""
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


def test_a_full_disk_and_then_a_death_are_one_death(harness: House) -> None:
    """However often it was tried to take the message in (WIRE-049)."""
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


def test_a_lack_of_memory_ends_the_process_and_blames_no_message(harness: House) -> None:
    """It is the machine's: the message comes again (WIRE-049)."""
    harness.send(["memory"])
    with pytest.raises(MemoryError):
        harness.live()
    assert harness.waiting == {1: b"memory"}
    assert harness.store.dead_letters() == []


def test_an_older_roosts_publish_that_cannot_be_sent_does_not_loop(harness: House) -> None:
    """It is given up like one that the broker refuses, and its retained copy ends nobody."""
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
