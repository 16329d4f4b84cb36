"""The rules of connections, on a real mosquitto that is killed and comes back."""

import queue
import random
import threading
from collections.abc import Callable, Iterator
from typing import Protocol

import paho.mqtt.client as paho
import pytest
from paho.mqtt.enums import CallbackAPIVersion
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import MAX_BACKOFF_S, Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import publish_all

from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S


class Broker(Protocol):
    """A real broker that can be killed and brought back."""

    url: str
    port: int

    def kill(self) -> None:
        """End it as ``kill -9`` does."""

    def start(self) -> None:
        """Start it and wait until it listens."""


@pytest.fixture
def connect(broker: Broker) -> Iterator[Callable[[str], Session]]:
    """Return a function that connects a session of a client id, with a topic prefix."""
    opened: list[Session] = []

    def make(client_id: str) -> Session:
        settings = BrokerSettings(broker=broker.url, topic_prefix="house-7/")
        session = Session(settings, client_id, rng=random.Random(1))
        opened.append(session)
        session.start()
        assert session.wait_connected(DEADLINE_S)
        return session

    yield make
    for session in opened:
        session.stop()


def collect(session: Session, topic_filter: str) -> "queue.SimpleQueue[ReceivedMessage]":
    """Subscribe and return where messages arrive."""
    inbox: queue.SimpleQueue[ReceivedMessage] = queue.SimpleQueue()

    def take(received: ReceivedMessage, token: AckToken) -> None:
        session.ack(token)
        inbox.put(received)

    session.subscribe(topic_filter, take)
    return inbox


def test_filters_are_resubscribed_after_a_broker_restart(
    broker: Broker, connect: Callable[[str], Session]
) -> None:
    """WIRE-017."""
    session = connect("one")
    again = threading.Event()
    inboxes = [collect(session, "a/+"), collect(session, "b")]
    session.on_connected = lambda generation: again.set() if generation > 1 else None
    broker.kill()
    broker.start()
    assert again.wait(DEADLINE_S)
    publish_all(session, [Publish("a/x", b"1"), Publish("b", b"2")], DEADLINE_S)
    assert [inbox.get(timeout=DEADLINE_S).payload for inbox in inboxes] == [b"1", b"2"]
    assert max(MAX_BACKOFF_S) <= 30


@pytest.mark.parametrize("port_retry_s", [None, 0.001])
def test_a_closed_port_is_retried_without_backoff_on_request(
    monkeypatch: pytest.MonkeyPatch, port_retry_s: float | None
) -> None:
    """STREAM-029."""
    settings = BrokerSettings(broker=f"mqtt://127.0.0.1:{free_port()}")
    session = Session(settings, "one", rng=random.Random(1), port_retry_s=port_retry_s)
    delays_s: queue.SimpleQueue[float] = queue.SimpleQueue()
    wait = paho.Client._reconnect_wait

    def record_delay(client: paho.Client) -> None:
        wait(client)
        if client is session._client:
            delays_s.put(client._reconnect_delay)

    monkeypatch.setattr(paho.Client, "_reconnect_wait", record_delay)
    session.start()
    try:
        first, *_, last = (
            delays_s.get(timeout=DEADLINE_S) for _ in range(9 if port_retry_s else 2)
        )
    finally:
        session.stop()
    assert last == 2 * first if port_retry_s is None else last <= 2 * port_retry_s


def test_session_takeover_is_reported_as_fatal(connect: Callable[[str], Session]) -> None:
    """WIRE-018."""
    first = connect("same")
    told: queue.SimpleQueue[str] = queue.SimpleQueue()
    first.on_fatal = told.put
    connect("same")
    assert "another process connected with this client id" in told.get(timeout=DEADLINE_S)


def test_topic_prefix_is_added_on_publish_and_stripped_on_receive(
    broker: Broker, connect: Callable[[str], Session]
) -> None:
    """Messages are published with QoS 1 (WIRE-006, WIRE-005)."""
    session = connect("one")
    inbox = collect(session, "a/b")
    raw: queue.SimpleQueue[tuple[str, int]] = queue.SimpleQueue()
    ready: queue.SimpleQueue[None] = queue.SimpleQueue()
    # An MQTT 3.1.1 client, as mosquitto_sub is one: it takes part (WIRE-004).
    plain = paho.Client(CallbackAPIVersion.VERSION2, "plain", protocol=paho.MQTTv311)
    plain.on_message = lambda _client, _userdata, message: raw.put((message.topic, message.qos))
    plain.on_subscribe = lambda *_: ready.put(None)
    plain.on_connect = lambda client, *_: client.subscribe("#", qos=2)
    plain.connect("127.0.0.1", broker.port)
    plain.loop_start()
    ready.get(timeout=DEADLINE_S)
    publish_all(session, [Publish("a/b", b"1", properties=(("k", "v"),))], DEADLINE_S)
    assert raw.get(timeout=DEADLINE_S) == ("house-7/a/b", 1)
    assert inbox.get(timeout=DEADLINE_S).topic == "a/b"
    plain.publish("house-7/a/b", b"2", qos=1)
    assert inbox.get(timeout=DEADLINE_S).payload == b"2"
    plain.disconnect()
    plain.loop_stop()
