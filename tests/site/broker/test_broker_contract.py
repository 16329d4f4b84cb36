"""The embedded broker and Mosquitto serve MQTT 3.1.1 and MQTT 5 clients alike (WIRE-004)."""

import queue
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import paho.mqtt.client as paho
import psutil
import pytest
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.effects import Publish
from roost.chassis.mqtt.packets import PackedProperties
from roost.chassis.transfer.fetcher import publish_all
from roost.client.mqtt.connection import BrokerConnection
from roost.site.broker import BrokerLaunchPlan, plan_broker
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir
from roost.wire.mqtt_properties import varint

from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

CONNECT = b"\x10\x0c\0\4MQTT\4\2\0\x3c\0\0"
ACCEPTED = b"\x20\2\0\0"


@pytest.fixture(scope="module", params=["embedded", "mosquitto"])
def plan(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[BrokerLaunchPlan]:
    """Run one broker for all tests, and check that it logs no traceback."""
    if request.param == "mosquitto" and find_mosquitto() is None:
        pytest.skip("mosquitto is not installed: only the embedded broker is tested")
    plan = plan_broker(request.param, free_port(), StateDir.at(tmp_path_factory.mktemp("broker")))
    with Process(plan.argv, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert wait_open(plan.host, plan.port, DEADLINE_S)
            yield plan
        finally:
            process.terminate()
        log = process.communicate()[1]
        assert "Traceback" not in log


@pytest.fixture
def service(plan: BrokerLaunchPlan) -> Iterator[BrokerConnection]:
    """Connect with MQTT 5, as services do."""
    with BrokerConnection.connect(plan.url) as connection:
        yield connection


class Client(paho.Client):
    """A paho client with queues of its messages and subscription acknowledgements."""

    def __init__(self, **options: Any) -> None:
        super().__init__(paho.CallbackAPIVersion.VERSION2, reconnect_on_failure=False, **options)
        self.messages: queue.SimpleQueue[paho.MQTTMessage] = queue.SimpleQueue()
        self.acks: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.on_message = lambda _client, _data, message: self.messages.put(message)
        self.on_connect = self.on_subscribe = lambda *args: self.acks.put(args[3])

    def listen(self, topic: str, qos: int) -> int:
        """Subscribe, and return the granted QoS."""
        self.subscribe(topic, qos)
        return self.acks.get(timeout=DEADLINE_S)[0].value

    def receive(self) -> paho.MQTTMessage:
        """Wait for the next message."""
        return self.messages.get(timeout=DEADLINE_S)

    def close(self) -> None:
        """Disconnect cleanly."""
        self.disconnect()
        self.loop_stop()
        self.on_message = self.on_connect = self.on_subscribe = None  # Frees paho's sockets.


Connect = Callable[..., Client]


@pytest.fixture
def connect(plan: BrokerLaunchPlan) -> Iterator[Connect]:
    """Return a factory of clients, which by default use MQTT 3.1.1 and an empty client ID."""
    with ExitStack() as stack:

        def open_client(will: str | None = None, **options: Any) -> Client:
            client = Client(**options)
            if will is not None:
                client.will_set(will, b"gone", qos=1, retain=True)
                client.username_pw_set("user", "password")
            client.connect("localhost", plan.port)
            client.loop_start()
            stack.callback(client.close)
            assert not client.acks.get(timeout=DEADLINE_S).is_failure
            return client

        yield open_client


@pytest.mark.parametrize("qos", [0, 1, 2])
@pytest.mark.parametrize("protocol", [paho.MQTTv31, paho.MQTTv311, paho.MQTTv5])
def test_payloads_arrive_unchanged(connect: Connect, protocol: int, qos: int) -> None:
    """The sizes include those at which the added property byte lengthens the length field."""
    reader, writer = connect(protocol=protocol), connect(protocol=protocol)
    assert reader.listen("café", qos) == qos
    payloads = [b"\0" * size for size in (0, *range(119, 126), 1_000_000)]
    for payload in payloads:
        writer.publish("café", payload, qos)
    assert [reader.receive().payload for _ in payloads] == payloads


def test_retained_messages_cross_versions(connect: Connect, service: BrokerConnection) -> None:
    """An MQTT 3.1.1 client receives a message without its properties."""
    service.publish("from/5", b"five", retain=True, content_type="x" * 200)
    client = connect()
    client.listen("from/5", 1)
    message = client.receive()
    assert (message.payload, message.retain) == (b"five", True)
    client.publish("from/3", b"three", 1, retain=True).wait_for_publish(DEADLINE_S)
    assert [message.payload for message in service.collect("from/3")] == [b"three"]


@pytest.mark.parametrize("protocol", [paho.MQTTv311, paho.MQTTv5])
def test_wildcard_at_qos_1_receives_all_retained_messages(
    connect: Connect, service: BrokerConnection, protocol: int
) -> None:
    """The messages exceed the window of unacknowledged messages."""
    topics = {f"many/{number}" for number in range(250)}
    publish_all(service.session, (Publish(t, b"1", retain=True) for t in topics), DEADLINE_S)
    client = connect(protocol=protocol)
    assert client.listen("many/#", 1) == 1
    assert {client.receive().topic for _ in topics} == topics


def test_will_is_published_only_for_a_lost_connection(connect: Connect) -> None:
    reader = connect()
    reader.listen("wills/+", 0)
    connect(will="wills/clean").close()
    connect(will="wills/lost").socket().shutdown(socket.SHUT_RDWR)
    message = reader.receive()
    assert (message.topic, message.payload) == ("wills/lost", b"gone")


def test_persistent_session_queues_messages(connect: Connect, service: BrokerConnection) -> None:
    """A client ID may contain any character."""
    options = {"client_id": "mosq/a+b", "clean_session": False}
    client = connect(**options)
    assert client.listen("queued/+", 1) == 1
    client.close()
    service.publish("queued/1", b"later")
    assert connect(**options).receive().payload == b"later"


def test_message_of_a_client_that_leaves_immediately_arrives(
    plan: BrokerLaunchPlan, connect: Connect
) -> None:
    """This client does not even wait for its CONNACK."""
    reader = connect()
    reader.listen("t", 0)
    with socket.create_connection((plan.host, plan.port)) as raw:
        raw.sendall(CONNECT + b"\x30\5\0\1thi\xe0\0")
    assert reader.receive().payload == b"hi"


def test_topic_may_start_with_any_letter(service: BrokerConnection) -> None:
    """Services publish to topics that users choose."""
    service.publish("été", b"1", retain=True)
    assert [message.topic for message in service.collect("été")] == ["été"]


def test_each_unsubscribe_is_acknowledged_once(plan: BrokerLaunchPlan) -> None:
    """The first UNSUBSCRIBE matches two subscriptions, and the second matches none."""
    exchanges = [
        (CONNECT, ACCEPTED),
        (b"\x82\x0a\0\1\0\1a\0\0\1b\1", b"\x90\4\0\1\0\1"),
        (b"\xa2\x08\0\2\0\1a\0\1b", b"\xb0\2\0\2"),
        (b"\xa2\5\0\3\0\1c", b"\xb0\2\0\3"),
        (b"\xc0\0", b"\xd0\0"),
    ]
    with socket.create_connection((plan.host, plan.port), DEADLINE_S) as raw:
        for request, response in exchanges:
            raw.sendall(request)
            assert raw.recv(100) == response


def test_broker_listens_only_on_loopback(plan: BrokerLaunchPlan) -> None:
    """The broker accepts clients without a password."""
    listeners = [c.laddr for c in psutil.net_connections() if c.status == psutil.CONN_LISTEN]
    assert [address.ip for address in listeners if address.port == plan.port] == ["127.0.0.1"]


def test_shared_subscription_alternates_between_its_members(connect: Connect) -> None:
    """Each message reaches one member."""
    members = [connect(protocol=paho.MQTTv5) for _ in range(2)]
    for member in members:
        member.listen("$share/group/shared", 1)
    for payload in "abcd":
        members[0].publish("shared", payload, 1)
    assert {m.receive().payload + m.receive().payload for m in members} == {b"ac", b"bd"}


@pytest.mark.parametrize("as_published", [False, True])
def test_no_local_and_retain_as_published_are_respected(
    connect: Connect, as_published: bool
) -> None:
    """Services use the retain flag to reject retained requests."""
    client = connect(protocol=paho.MQTTv5)
    options = SubscribeOptions(noLocal=True, retainAsPublished=as_published, retainHandling=2)
    client.subscribe("flags", options=options)
    client.publish("flags", b"own", 1).wait_for_publish(DEADLINE_S)
    connect().publish("flags", b"other", 1, retain=True)
    message = client.receive()
    assert (message.payload, message.retain) == (b"other", as_published)


def test_subscriptions_do_not_shorten_the_expiry(service: BrokerConnection) -> None:
    """Only elapsed time counts."""
    started = time.monotonic()
    service.publish("expiry/long", b"1", retain=True, expiry_s=600)
    service.publish("expiry/short", b"1", retain=True, expiry_s=1)
    wait_until(lambda: not service.collect("expiry/short"), "the short-lived message expires")
    for _ in range(20):
        (message,) = service.collect("expiry/+")
    assert 599 - (time.monotonic() - started) <= message.expiry_s < 600


def test_only_a_retained_empty_message_deletes(service: BrokerConnection) -> None:
    """Without the retain flag, an empty message is an ordinary message."""
    service.publish("empty", b"1", retain=True)
    service.publish("empty", b"")
    assert [message.payload for message in service.collect("empty")] == [b"1"]
    service.publish("empty", b"", retain=True)
    assert not service.collect("empty")


@pytest.mark.parametrize("clean", [True, False])
def test_will_is_published_after_a_takeover(connect: Connect, clean: bool) -> None:
    """The previous connection's will is published only if its session ends."""
    name, reader = f"takeover-{clean}", connect()
    reader.listen(f"{name}/+", 0)
    connect(will=f"{name}/old", client_id=name, clean_session=clean)
    successor = connect(will=f"{name}/new", client_id=name, clean_session=clean)
    if clean:
        assert reader.receive().topic == f"{name}/old"
    successor.socket().shutdown(socket.SHUT_RDWR)
    assert reader.receive().topic == f"{name}/new"
    reader.listen(f"{name}/new", 0)
    assert reader.receive().retain


def test_delayed_will_is_cancelled_by_a_reconnect(plan: BrokerLaunchPlan, connect: Connect) -> None:
    """Phones delay their will, so that a short interruption goes unnoticed."""
    reader = connect()
    reader.listen("d", 0)
    for delay_s, payload in ((600, b"a"), (1, b"b")):
        body = b"\0\4MQTT\5\4\0\x3c\5\x11\0\1\0\0\0\1d"
        body += b"\5\x18" + delay_s.to_bytes(4) + b"\0\1d\0\1" + payload
        with socket.create_connection((plan.host, plan.port), DEADLINE_S) as raw:
            raw.sendall(b"\x10" + varint(len(body)) + body)
            raw.shutdown(socket.SHUT_WR)
            assert b"".join(iter(lambda: raw.recv(100), b""))
    assert reader.receive().payload == b"b"


def test_unsubscribe_in_a_resumed_session_stops_delivery(connect: Connect) -> None:
    """The subscription belongs to the session, not to the connection."""
    options = {"client_id": "resumed", "clean_session": False}
    client = connect(**options)
    client.listen("resumed/old", 1)
    client.close()
    client = connect(**options)
    client.unsubscribe("resumed/old")
    assert client.listen("resumed/new", 1) == 1
    for topic in ("resumed/old", "resumed/new"):
        client.publish(topic, b"1", 1).wait_for_publish(DEADLINE_S)
    assert client.receive().topic == "resumed/new"


@pytest.mark.parametrize(("handling", "copies"), [(0, 2), (1, 1), (2, 0)])
def test_retain_handling_is_respected(connect: Connect, handling: int, copies: int) -> None:
    """Retained messages are sent always, only for a new subscription, or never."""
    client = connect(protocol=paho.MQTTv5)
    client.publish("handling", b"retained", 1, retain=True).wait_for_publish(DEADLINE_S)
    for _ in range(2):
        client.subscribe("handling", options=SubscribeOptions(retainHandling=handling))
    client.publish("handling", b"live")
    assert list(iter(lambda: client.receive().payload, b"live")) == [b"retained"] * copies


def test_retained_message_resolves_alias_and_gains_subscription_id(connect: Connect) -> None:
    """Both properties belong to one connection, so neither is stored."""
    client = connect(protocol=paho.MQTTv5)
    alias = PackedProperties(b"\3\x23\0\1")
    client.publish("aliased", b"1", 1, properties=alias)
    client.publish("", b"2", 1, retain=True, properties=alias).wait_for_publish(DEADLINE_S)
    client.subscribe("aliased", properties=PackedProperties(b"\2\x0b\7"))
    message = client.receive()
    assert (message.payload, message.properties.json()) == (b"2", {"SubscriptionIdentifier": [7]})
