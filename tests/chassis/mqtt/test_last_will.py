"""A last will that changes while the connection stands."""

import queue
import random
import socket

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings

from tests.conftest import Mosquitto
from tests.support.waiting import DEADLINE_S

TOPIC = "p/presence"


def will(text: str) -> Publish:
    """Return what is said of somebody who vanished."""
    return Publish(TOPIC, text.encode(), retain=True, durable=False)


@pytest.mark.system
def test_broker_publishes_the_latest_will_and_loses_no_in_flight_message(broker: Mosquitto) -> None:
    """TASK-023."""
    settings = BrokerSettings(broker=broker.url)
    heard: queue.Queue[bytes] = queue.Queue()
    watcher = Session(settings, "watcher", rng=random.Random(1), clean=True)
    device = Session(settings, "device", rng=random.Random(1), will=will("bare"))

    def hear(received: ReceivedMessage, token: object) -> None:
        watcher.ack(token)  # type: ignore[arg-type]
        heard.put(received.payload)

    try:
        watcher.start()
        assert watcher.wait_connected(DEADLINE_S)
        watcher.subscribe("p/#", hear)
        watcher.publish(Publish("p/news", b"subscribed"))
        assert heard.get(timeout=DEADLINE_S) == b"subscribed"
        device.set_will(will("with programs"))
        device.start()
        assert device.wait_connected(DEADLINE_S)
        for number in range(100):
            device.publish(Publish("p/news", str(number).encode()))
        device.set_will(will("with more programs"))
        assert device.wait_connected(DEADLINE_S)
        device.publish(Publish("p/news", b"100"))
        missing = {str(number).encode() for number in range(101)}
        while missing:
            missing.discard(heard.get(timeout=DEADLINE_S))
        connection = device._client.socket()
        assert isinstance(connection, socket.socket)
        connection.shutdown(socket.SHUT_RDWR)
        while heard.get(timeout=DEADLINE_S) != b"with more programs":
            pass  # a message may come twice
    finally:
        device.stop()
        watcher.stop()


@pytest.mark.system
@pytest.mark.parametrize("clean", [False, True])
def test_rapid_changes_are_not_mistaken_for_a_duplicate(broker: Mosquitto, *, clean: bool) -> None:
    settings = BrokerSettings(broker=broker.url)
    device = Session(settings, "device", rng=random.Random(1), clean=clean, clock=lambda: 0.0)
    device.start()
    try:
        for number in range(10):
            assert device.wait_connected(DEADLINE_S)
            device.set_will(will(f"{number} mounts"))
        assert device.fault is None
    finally:
        device.stop()


@pytest.mark.system
def test_a_change_does_not_trigger_the_previous_will(broker: Mosquitto) -> None:
    """TASK-023. Regression: a device looked offline for a moment, and missed an experiment."""
    settings = BrokerSettings(broker=broker.url)
    received: queue.Queue[bytes] = queue.Queue()
    watcher = Session(settings, "watcher", rng=random.Random(1), clean=True)
    device = Session(settings, "device", rng=random.Random(1), will=will("will"))

    def receive(message: ReceivedMessage, token: object) -> None:
        watcher.ack(token)  # type: ignore[arg-type]
        received.put(message.payload)

    try:
        watcher.start()
        assert watcher.wait_connected(DEADLINE_S)
        watcher.subscribe(TOPIC, receive)
        watcher.publish(Publish(TOPIC, b"subscribed"))
        assert received.get(timeout=DEADLINE_S) == b"subscribed"
        device.start()
        for _ in range(20):
            assert device.wait_connected(DEADLINE_S)
            for _ in range(5):  # Their acknowledgements are unread when the device disconnects.
                device.publish(Publish("p/news", b""))
            device.set_will(will("will"))
        assert device.wait_connected(DEADLINE_S)
        device.publish(Publish(TOPIC, b"done"))
        assert received.get(timeout=DEADLINE_S) == b"done"
    finally:
        device.stop()
        watcher.stop()
