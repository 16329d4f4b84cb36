"""Retained state on the embedded broker: complete, and delivered after a restart."""

import asyncio
import queue
import random
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import publish_all
from roost.client.mqtt.asyncio_session import AsyncioSession
from roost.client.mqtt.connection import BrokerConnection
from roost.site.broker import BrokerLaunchPlan

from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.parametrize("broker", ["embedded"], indirect=True)

FILTERS = ("a/+", "b/#", "index")
STATES = {"index", *(f"{kind}/{number}" for kind in "ab" for number in range(300))}

Inbox = queue.SimpleQueue[tuple[ReceivedMessage, AckToken]]


@pytest.fixture
def client(broker: BrokerLaunchPlan) -> Iterator[BrokerConnection]:
    """Connect to a broker that retains all of `STATES`."""
    with BrokerConnection.connect(broker.url) as connection:
        states = (Publish(topic, b"1", retain=True) for topic in STATES)
        publish_all(connection.session, states, DEADLINE_S)
        yield connection


@contextmanager
def subscribed(session: SessionPort) -> Iterator[Inbox]:
    """Run a session that subscribes as a service does, and acknowledges no request."""
    inbox: Inbox = queue.SimpleQueue()

    def take_state(message: ReceivedMessage, token: AckToken) -> None:
        session.ack(token)
        inbox.put((message, token))

    session.subscribe(FILTERS, take_state)
    session.subscribe("requests/+", lambda *delivery: inbox.put(delivery), as_published=True)
    session.start()
    try:
        assert session.wait_connected(DEADLINE_S)
        assert session.wait_subscribed(DEADLINE_S)
        yield inbox
    finally:
        session.stop()


def receive(inbox: Inbox, count: int) -> set[str]:
    """Return the topics of the next messages."""
    return {inbox.get(timeout=DEADLINE_S)[0].topic for _ in range(count)}


def service(client: BrokerConnection) -> Session:
    """Return a persistent session on the client's broker."""
    return Session(BrokerSettings(broker=client.url), "service", rng=random.Random(0))


def test_restarted_service_receives_all_state_and_open_requests(client: BrokerConnection) -> None:
    """Both an unacknowledged request and one sent during the restart survive."""
    with subscribed(service(client)) as inbox:
        assert receive(inbox, len(STATES)) == STATES
        client.publish("requests/before", b"1")
        assert receive(inbox, 1) == {"requests/before"}
    client.publish("requests/during", b"1")
    with subscribed(session := service(client)) as inbox:
        for topic in ("requests/before", "requests/during"):
            message, token = inbox.get(timeout=DEADLINE_S)
            assert message.topic == topic
            session.ack(token)
        assert receive(inbox, len(STATES)) == STATES


def test_repeated_subscription_delivers_the_retained_message(client: BrokerConnection) -> None:
    """Two concurrent downloads of one topic depend on this."""
    session, again = service(client), Inbox()
    with subscribed(session) as inbox:
        receive(inbox, len(STATES))
        session.subscribe("index", lambda *delivery: again.put(delivery))
        assert receive(again, 1) == {"index"}


def test_state_is_not_marked_as_droppable(client: BrokerConnection) -> None:
    """A runner with a long queue drops the messages whose token has QoS 0."""
    with subscribed(service(client)) as inbox:
        assert {inbox.get(timeout=DEADLINE_S)[1].qos for _ in STATES} == {1}


def test_listing_of_more_than_100_topics_is_complete(client: BrokerConnection) -> None:
    """The listing exceeds the window of unacknowledged messages."""
    assert {message.topic for message in client.collect(*FILTERS)} == STATES


def test_asyncio_client_receives_more_than_100_topics(client: BrokerConnection) -> None:
    """The asyncio client uses another MQTT library."""

    def collect(loop: asyncio.AbstractEventLoop) -> set[str]:
        with subscribed(AsyncioSession(BrokerSettings(broker=client.url), "aio", loop)) as inbox:
            return receive(inbox, len(STATES))

    async def main() -> set[str]:
        return await asyncio.to_thread(collect, asyncio.get_running_loop())

    assert asyncio.run(main()) == STATES
