"""One contract for the fake sessions and the real one."""

import queue
import random
from collections.abc import Callable, Iterator
from typing import Any, Protocol

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings

from tests.support.memory_broker import MemoryBroker
from tests.support.waiting import DEADLINE_S
from tests.system.simulation.broker import SimBroker
from tests.system.simulation.scheduler import Scheduler
from tests.system.simulation.session import SimSession


class Broker(Protocol):
    """What the contract needs of a broker."""

    def connect(self, name: str) -> SessionPort:
        """Return a connected session of that client id."""


class RealBroker:
    """Sessions on a real mosquitto."""

    def __init__(self, url: str) -> None:
        self._url = url
        self.sessions: list[Session] = []

    def connect(self, name: str) -> SessionPort:
        """Connect with paho."""
        session = Session(BrokerSettings(broker=self._url), name, rng=random.Random(1))
        self.sessions.append(session)
        session.start()
        assert session.wait_connected(DEADLINE_S)
        return session


class FakeBroker:
    """Sessions in memory."""

    def __init__(self) -> None:
        self._broker = MemoryBroker()

    def connect(self, name: str) -> SessionPort:  # noqa: ARG002 - has no names
        """Connect in memory."""
        session = self._broker.session()
        session.start()
        return session


class Settled(SimSession):
    """A session of the simulation whose every call is carried out before it returns."""

    def _after(self, call: Callable[..., Any]) -> Callable[..., Any]:
        def settled(*args: Any, **options: Any) -> Any:
            found = call(*args, **options)
            self._hub.run(self._hub.now + 1.0)
            return found

        return settled

    def __getattribute__(self, name: str) -> Any:
        found = super().__getattribute__(name)
        if name in {"start", "subscribe", "unsubscribe", "publish"}:
            return super().__getattribute__("_after")(found)
        return found


class SimulatedBroker:
    """Sessions of the simulation."""

    def __init__(self) -> None:
        self._hub = Scheduler()
        self._broker = SimBroker(self._hub, random.Random(1), lambda _who, _what: None)

    def connect(self, name: str) -> SessionPort:
        """Connect in virtual time."""
        session = Settled(self._hub, self._broker, name, random.Random(2))
        session.start()
        return session


MOSQUITTO = pytest.param("mosquitto", marks=pytest.mark.extra)


@pytest.fixture(params=["memory", "simulation", MOSQUITTO])
def any_broker(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """Return each implementation in turn."""
    if request.param != "mosquitto":
        yield FakeBroker() if request.param == "memory" else SimulatedBroker()
        return
    real = RealBroker(request.getfixturevalue("broker").url)
    yield real
    for session in real.sessions:
        session.stop()


class Inbox:
    """Collects what a session hands over."""

    def __init__(self, session: SessionPort, *, ack: bool = True) -> None:
        self._session, self._ack = session, ack
        self._queue: queue.SimpleQueue[tuple[ReceivedMessage, AckToken]] = queue.SimpleQueue()

    def __call__(self, received: ReceivedMessage, token: AckToken) -> None:
        """Take a message."""
        if self._ack:
            self._session.ack(token)
        self._queue.put((received, token))

    def next(self) -> ReceivedMessage:
        """Wait for a message."""
        return self._queue.get(timeout=DEADLINE_S)[0]

    @property
    def empty(self) -> bool:
        """Whether nothing is left."""
        return self._queue.empty()


def publish(session: SessionPort, message: Publish) -> str | None:
    """Publish and wait for the broker's answer."""
    answers: queue.SimpleQueue[str | None] = queue.SimpleQueue()
    session.publish(message, answers.put)
    return answers.get(timeout=DEADLINE_S)


def test_payload_and_properties_arrive_unchanged(any_broker: Broker) -> None:
    reader, writer = any_broker.connect("reader"), any_broker.connect("writer")
    inbox = Inbox(reader)
    reader.subscribe("a/+", inbox)
    message = Publish(
        "a/b", b"\0\xff", content_type="x/y", correlation=b"\1", properties=(("k", "1"), ("k", "2"))
    )
    assert publish(reader, Publish("a/sync", b"")) is None
    assert inbox.next().topic == "a/sync"
    assert publish(writer, message) is None
    got = inbox.next()
    assert got == ReceivedMessage(
        "a/b", b"\0\xff", content_type="x/y", correlation=b"\1", properties=(("k", "1"), ("k", "2"))
    )
    assert got.property("k") == "2"
    assert got.property("other") is None


def test_late_subscriber_receives_the_last_retained_message_unless_cleared(
    any_broker: Broker,
) -> None:
    writer = any_broker.connect("writer")
    publish(writer, Publish("a/b", b"1", retain=True))
    publish(writer, Publish("a/b", b"2", retain=True))
    publish(writer, Publish("a/c", b"3", retain=True))
    publish(writer, Publish("a/c", b"", retain=True))
    reader = any_broker.connect("reader")
    inbox = Inbox(reader)
    reader.subscribe("a/#", inbox)
    got = inbox.next()
    assert (got.topic, got.payload, got.retain) == ("a/b", b"2", True)
    publish(writer, Publish("a/end"))
    assert inbox.next().topic == "a/end"
    assert inbox.empty


def test_retained_messages_can_be_declined(any_broker: Broker) -> None:
    """A subscription may ask for new messages only."""
    session = any_broker.connect("one")
    publish(session, Publish("a/b", b"old", retain=True))
    inbox = Inbox(session)
    session.subscribe("a/#", inbox, retained=False)
    publish(session, Publish("a/b", b"new"))
    assert inbox.next().payload == b"new"


# A simulated session starts only once, as its process does.
@pytest.mark.parametrize("any_broker", ["memory", MOSQUITTO], indirect=True)
def test_subscription_can_opt_out_of_offline_queueing(any_broker: Broker) -> None:
    """A sensor consumer does not need stale readings after an outage."""
    reader, writer = any_broker.connect("reader"), any_broker.connect("writer")
    inbox = Inbox(reader)
    reader.subscribe("orders", inbox)
    reader.subscribe("readings", inbox, queued=False)
    publish(reader, Publish("readings", b"1"))  # the broker gets it after the subscriptions
    assert inbox.next().payload == b"1"
    reader.stop()
    for topic in ("readings", "orders"):
        publish(writer, Publish(topic, b"2"))
    reader.start()
    assert inbox.next().topic == "orders"
    assert reader.wait_connected(DEADLINE_S)
    publish(reader, Publish("readings", b"3"))
    assert inbox.next().payload == b"3"


def test_unsubscribe_stops_delivery(any_broker: Broker) -> None:
    session = any_broker.connect("one")
    inbox = Inbox(session)
    session.subscribe("a", inbox)
    session.subscribe("b", inbox)
    session.unsubscribe("a")
    publish(session, Publish("a"))
    publish(session, Publish("b"))
    assert inbox.next().topic == "b"


def test_exact_topic_takes_precedence_over_a_wildcard_filter(any_broker: Broker) -> None:
    session = any_broker.connect("one")
    wide, exact = Inbox(session), Inbox(session)
    session.subscribe("a/+", wide)
    session.subscribe("a/b", exact)
    publish(session, Publish("a/b", b"x"))
    publish(session, Publish("a/c", b"y"))
    assert exact.next().payload == b"x"
    assert wide.next().topic == "a/c"


def test_removing_a_temporary_subscription_restores_the_previous_handler(
    any_broker: Broker,
) -> None:
    """This lets a task use a topic that its proplet subscribes to as an input."""
    session = any_broker.connect("one")
    standing, fetch = Inbox(session), Inbox(session)
    session.subscribe("a", standing, as_published=True)
    publish(session, Publish("a", b"1", retain=True))
    assert (standing.next().payload, standing.empty) == (b"1", True)
    for _ in range(2):
        session.subscribe(["a", "b"], fetch)
        assert fetch.next().payload == b"1"
        publish(session, Publish("a", b"2"))
        assert fetch.next().payload == b"2"
        session.unsubscribe(["a", "b"])
        again = standing.next()
        assert (again.payload, again.retain) == (b"1", True)
    publish(session, Publish("b", b"3"))
    publish(session, Publish("a", b"4", retain=True))
    last = standing.next()
    assert (last.payload, last.retain) == (b"4", True), "with the options of its own"
    session.unsubscribe("a")
    session.subscribe("end", standing)
    publish(session, Publish("a", b"5"))
    publish(session, Publish("end"))
    assert standing.next().topic == "end"
    assert standing.empty
    assert fetch.empty


def test_publishing_to_a_wildcard_raises(any_broker: Broker) -> None:
    session = any_broker.connect("one")
    for topic in ("a/+", "#"):
        with pytest.raises(ValueError, match="opic"):
            session.publish(Publish(topic))


def test_ack_token_from_an_earlier_connection_is_ignored(any_broker: Broker) -> None:
    session = any_broker.connect("one")
    inbox = Inbox(session, ack=False)
    session.subscribe("a", inbox)
    publish(session, Publish("a"))
    inbox.next()
    session.ack(AckToken(0, 1, 1))
    assert session.connected


def test_retain_flag_is_preserved_only_with_as_published(any_broker: Broker) -> None:
    """Services need the flag to reject retained requests (WIRE-007)."""
    session = any_broker.connect("one")
    inbox = Inbox(session)
    session.subscribe("order", inbox, as_published=True)
    session.subscribe("state", inbox)
    publish(session, Publish("order", b"1", retain=True))
    publish(session, Publish("state", b"2", retain=True))
    publish(session, Publish("order", b"3"))
    got = [inbox.next() for _ in range(3)]
    assert [(each.payload, each.retain) for each in got] == [
        (b"1", True),
        (b"2", False),
        (b"3", False),
    ]


def test_a_full_send_queue_does_not_prevent_subscriptions(broker: Any) -> None:
    """A subscription needs a packet ID, of which a long outage's messages could take all."""
    session = Session(BrokerSettings(broker=broker.url), "backlog", rng=random.Random(1))
    session.publish(Publish("commands", b"stop", retain=True))
    for _ in range(2**16):
        session.publish(Publish("backlog"))
    payloads: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    session.subscribe("commands", lambda received, _token: payloads.put(received.payload))
    session.start()
    try:
        assert payloads.get(timeout=DEADLINE_S) == b"stop"
    finally:
        session.stop()


def test_publish_waits_when_the_send_queue_is_full(broker: Any) -> None:
    """Regression: such messages were dropped permanently (WIRE-040)."""
    session = Session(BrokerSettings(broker=broker.url), "crowded", rng=random.Random(1))
    session._client.max_queued_messages_set(5)
    answers: queue.SimpleQueue[str | None] = queue.SimpleQueue()
    for number in range(20):
        session.publish(Publish(f"a/{number}", b"x"), answers.put)
    session.start()
    try:
        for number in range(500):  # while answers come
            session.publish(Publish(f"b/{number}", b"x"), answers.put)
        assert {answers.get(timeout=DEADLINE_S) for _ in range(520)} == {None}
    finally:
        session.stop()
