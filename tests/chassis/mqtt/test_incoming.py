"""What is subscribed here and what the broker's session holds stay in step."""

import itertools
import queue
import random
import threading
from collections.abc import Callable, Iterator
from typing import Any

import paho.mqtt.client as paho
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.effects import Publish
from roost.chassis.mqtt.incoming import FILTERS_PER_PACKET, Subscriptions
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken, Handler
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import publish_all
from roost.wire.topic import matches

from tests.conftest import Mosquitto
from tests.support.waiting import DEADLINE_S

OPTIONS = SubscribeOptions(qos=1)


def take(_received: ReceivedMessage, _token: AckToken) -> None:
    """Handle nothing."""


class Wire:
    """What was told to the broker."""

    def __init__(self) -> None:
        self.told: list[tuple[str, list[str]]] = []
        self.lost = False
        self._mids = itertools.count(1)
        self.subscriptions = Subscriptions(self._subscribe, self._unsubscribe)

    def _subscribe(self, filters: list[tuple[str, SubscribeOptions]]) -> int | None:
        self.told.append(("subscribe", [name for name, _ in filters]))
        return None if self.lost else next(self._mids)

    def _unsubscribe(self, filters: list[str]) -> int | None:
        self.told.append(("unsubscribe", filters))
        return None if self.lost else next(self._mids)

    def reconnect(self) -> list[tuple[str, list[str]]]:
        """Lose the connection, get another one, and return what is told on it."""
        self.subscriptions.closed()
        self.told.clear()
        self.subscriptions.opened()
        return self.told

    def add(self, *names: str) -> None:
        """Subscribe."""
        self.subscriptions.add(names, take, OPTIONS)


def test_all_filters_are_resubscribed_in_batches_after_connect() -> None:
    """WIRE-017."""
    wire = Wire()
    names = [f"t{number}" for number in range(FILTERS_PER_PACKET + 1)]
    wire.add(*names)
    assert wire.told == []
    packets = [("subscribe", names[:-1]), ("subscribe", names[-1:])]
    assert wire.reconnect() == packets
    wire.add("more")
    assert wire.told == [*packets, ("subscribe", ["more"])]


def test_offline_unsubscribe_is_sent_on_reconnect_until_acknowledged() -> None:
    """WIRE-031."""
    wire = Wire()
    wire.add("a", "b", "c")
    wire.subscriptions.remove(["a", "b"])
    wire.add("b")
    for _ in range(2):
        assert wire.reconnect() == [("unsubscribe", ["a"]), ("subscribe", ["c", "b"])]
    wire.subscriptions.on_unsuback(3)
    assert wire.reconnect() == [("subscribe", ["c", "b"])]


def test_lost_unsubscribe_is_resent() -> None:
    """Only an UNSUBACK for the current connection counts (WIRE-031)."""
    wire = Wire()
    wire.add("a", "b")
    wire.reconnect()
    wire.subscriptions.remove(["a"])
    assert wire.reconnect() == [("unsubscribe", ["a"]), ("subscribe", ["b"])]
    wire.lost = True
    assert wire.reconnect()[0] == ("unsubscribe", ["a"])
    wire.subscriptions.on_unsuback(3)
    assert wire.reconnect()[0] == ("unsubscribe", ["a"]), "3 is of an earlier one"


def test_wait_for_acknowledgements_returns_when_disconnected() -> None:
    """The next connection resubscribes to all filters (WIRE-017)."""
    subscriptions = (wire := Wire()).subscriptions
    subscriptions.remove(["a"])
    wire.add("b")
    assert subscriptions.wait_acknowledged(0)
    wire.reconnect()
    subscriptions.on_unsuback(1)
    assert not subscriptions.wait_acknowledged(0)
    assert subscriptions.pending_filters(2) == ["b"]
    subscriptions.on_suback(2)
    assert subscriptions.wait_acknowledged(0)
    wire.add("c")
    waiting = threading.Thread(target=lambda: subscriptions.wait_acknowledged(DEADLINE_S * 9))
    waiting.start()
    subscriptions.closed()
    waiting.join(DEADLINE_S)
    assert not waiting.is_alive()


def test_shared_subscription_matches_topics_without_its_group_prefix() -> None:
    """See MQTT 5.0, section 4.8.2."""
    wire = Wire()
    wire.add("$share/all/room/+", "$share/all/yard")
    assert (
        wire.subscriptions.handler_for("room/1") is wire.subscriptions.handler_for("yard") is take
    )
    assert wire.subscriptions.handler_for("$share/all/yard/x") is None


def test_removing_a_temporary_subscription_restores_the_previous_handler() -> None:
    """Regression: a task input could cancel the proplet's presence subscription."""
    wire = Wire()
    wire.reconnect()
    standing = SubscribeOptions(qos=1, retainAsPublished=True)
    subscriptions = wire.subscriptions

    def other(_received: ReceivedMessage, _token: AckToken) -> None:
        """Handle it too."""

    subscriptions.add(["a"], take, standing)
    for _ in range(2):
        subscriptions.add(["a", "b"], other, OPTIONS)
        assert subscriptions.handler_for("a") is other
    wire.told.clear()
    subscriptions.remove(["a", "b"])
    assert wire.told == [("subscribe", ["a"]), ("unsubscribe", ["b"])]
    assert subscriptions.handler_for("a") is take
    assert subscriptions._wanted["a"][1] is standing
    subscriptions.remove(["a"])
    assert subscriptions.handler_for("a") is None


def test_stray_message_unsubscribes_its_topic_once() -> None:
    """WIRE-032."""
    wire = Wire()
    wire.add("a/+")
    wire.reconnect().clear()
    for topic in ("a/1", "old", "old"):
        wire.subscriptions.unsubscribe_stray(topic)
    assert wire.told == [("unsubscribe", ["old"])]
    wire.subscriptions.closed()
    wire.subscriptions.unsubscribe_stray("older")
    assert wire.told == [("unsubscribe", ["old"])]


LEVELS = st.sampled_from(["a", "b", "", "$x", ".", "a\n"])
FILTERS = st.builds(
    lambda levels, more: "/".join([*levels, *more]),
    st.lists(LEVELS | st.just("+"), min_size=1, max_size=3),
    st.sampled_from([[], ["#"]]),
)


@given(
    wanted=st.lists(FILTERS | st.just("#"), unique=True, max_size=4),
    gone=st.integers(0, 4),
    topic=st.lists(LEVELS, min_size=1, max_size=4).map("/".join),
)
@example(wanted=["a/#"], gone=4, topic="a")
@example(wanted=["+"], gone=4, topic="$x")
def test_message_is_routed_to_the_exact_filter_or_the_first_match(
    wanted: list[str], gone: int, topic: str
) -> None:
    subscriptions = Wire().subscriptions
    handlers: dict[str, Handler] = {name: lambda _received, _token: None for name in wanted}
    for name, handler in handlers.items():
        subscriptions.add([name], handler, OPTIONS)
    for name in wanted[gone : gone + 1]:
        subscriptions.remove([name])
        del handlers[name]
    covering = next((handlers[name] for name in handlers if matches(name, topic)), None)
    assert subscriptions.handler_for(topic) is handlers.get(topic, covering)


@pytest.fixture
def connect(broker: Mosquitto) -> Iterator[Callable[[], Session]]:
    """Return a function that starts a process's session; the client id is always the same."""
    opened: list[Session] = []

    def make() -> Session:
        session = Session(BrokerSettings(broker=broker.url), "one", rng=random.Random(1))
        opened.append(session)
        session.start()
        assert session.wait_connected(DEADLINE_S)
        return session

    yield make
    for session in opened:
        session.stop()


def subscribed(session: Session, *names: str) -> "queue.SimpleQueue[str]":
    """Subscribe, and return where the topics of messages arrive."""
    inbox: queue.SimpleQueue[str] = queue.SimpleQueue()

    def arrive(received: ReceivedMessage, token: AckToken) -> None:
        session.ack(token)
        inbox.put(received.topic)

    session.subscribe(names, arrive)
    return inbox


def synced(session: Session, inbox: "queue.SimpleQueue[str]", topic: str) -> None:
    """Wait until the broker has obeyed all that this session said."""
    publish_all(session, [Publish(topic)], DEADLINE_S)
    while inbox.get(timeout=DEADLINE_S) != topic:
        pass


def left_at(broker: Mosquitto, topics: list[str], last: str) -> list[str]:
    """Connect with the session's id, without subscribing, and return which topics still come."""
    came: queue.SimpleQueue[str] = queue.SimpleQueue()
    ready: queue.SimpleQueue[Any] = queue.SimpleQueue()
    heir = paho.Client(CallbackAPIVersion.VERSION2, "one", protocol=paho.MQTTv5)
    heir.on_connect = lambda *_: ready.put(None)
    heir.on_message = lambda _client, _userdata, message: came.put(message.topic)
    heir.connect("127.0.0.1", broker.port, clean_start=False)
    heir.loop_start()
    ready.get(timeout=DEADLINE_S)
    found = []
    for topic in (*topics, last):
        heir.publish(topic, b"x", qos=1)
    while not found or found[-1] != last:
        found.append(came.get(timeout=DEADLINE_S))
    heir.disconnect()
    heir.loop_stop()
    return found


def test_offline_unsubscribe_takes_effect_on_the_broker_after_reconnect(
    broker: Mosquitto, connect: Callable[[], Session]
) -> None:
    """WIRE-031."""
    session = connect()
    inbox = subscribed(session, "a", "b")
    synced(session, inbox, "b")
    session.stop()
    session.unsubscribe("a")
    session.start()
    assert session.wait_connected(DEADLINE_S)
    synced(session, inbox, "b")
    session.stop()
    assert left_at(broker, ["a"], "b") == ["b"]


def test_leftover_subscription_is_removed_on_its_first_message(
    broker: Mosquitto, connect: Callable[[], Session]
) -> None:
    """The message is acknowledged, and dropped (WIRE-032)."""
    first = connect()
    synced(first, subscribed(first, "a", "b"), "b")
    first.stop()
    second = connect()
    inbox = subscribed(second, "b")
    publish_all(second, [Publish("a")], DEADLINE_S)
    # The answer to what comes after the stray: it is dealt with by then.
    synced(second, inbox, "b")
    second.stop()
    assert left_at(broker, ["a"], "b") == ["b"]


def test_a_wait_for_acknowledgements_ignores_later_subscriptions() -> None:
    """Another task's download subscribes continuously, and must not delay a stream (WIRE-029)."""
    subscriptions = (wire := Wire()).subscriptions
    wire.add("stream")
    wire.reconnect()

    def download_meanwhile(is_done, _timeout_s):
        assert not is_done()
        wire.add("chunk")
        subscriptions.on_suback(1)
        return is_done()

    subscriptions._answered.wait_for = download_meanwhile
    assert subscriptions.wait_acknowledged(0)


def test_a_wait_for_one_filter_ignores_other_changes() -> None:
    """A download polls for its own SUBACK while another one keeps subscribing (BLOB-025)."""
    subscriptions = (wire := Wire()).subscriptions
    wire.add("barrier")
    wire.reconnect()
    wire.add("chunk")
    subscriptions.remove(["earlier-chunk"])
    assert not subscriptions.wait_acknowledged(0, "barrier")
    subscriptions.on_suback(1)
    assert subscriptions.wait_acknowledged(0, "barrier")
    assert not subscriptions.wait_acknowledged(0)
