"""A backlog above the embedded broker's window does not stall a service."""

import queue
import random

import pytest
from roost.chassis.effects import Publish
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import publish_all
from roost.client.mqtt.connection import BrokerConnection
from roost.manager.adapters.forwarder import Forwarder
from roost.manager.adapters.wiring import forwarding_session
from roost.site.broker import BrokerLaunchPlan

from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.parametrize("broker", ["embedded"], indirect=True)


def start_forwarder(url: str) -> Forwarder:
    """Forward from `in` to `out`, as the manager does."""
    session = forwarding_session(BrokerSettings(broker=url), random.Random(0), "forwarder")
    forwarder = Forwarder(session, print)
    forwarder.apply((("in", "out"),))
    forwarder.start()
    assert session.wait_connected(DEADLINE_S)
    return forwarder


@pytest.mark.parametrize("is_restarted", [False, True], ids=["burst", "restart"])
def test_manager_forwards_a_backlog(broker: BrokerLaunchPlan, is_restarted: bool) -> None:
    """The manager acknowledges a message only after the broker has acknowledged its copy."""
    payloads = [b"%d" % number for number in range(1000)]
    received = queue.SimpleQueue[bytes]()
    with BrokerConnection.connect(broker.url) as client:

        def receive(message, token):
            client.session.ack(token)
            received.put(message.payload)

        client.session.subscribe("out", receive)
        assert client.session.wait_subscribed(DEADLINE_S)
        forwarder = start_forwarder(broker.url)
        try:
            assert forwarder._session.wait_subscribed(DEADLINE_S)
            if is_restarted:
                forwarder.stop()
            publish_all(client.session, (Publish("in", body) for body in payloads), DEADLINE_S)
            if is_restarted:
                forwarder = start_forwarder(broker.url)
            assert [received.get(timeout=DEADLINE_S) for _ in payloads] == payloads
        finally:
            forwarder.stop()
