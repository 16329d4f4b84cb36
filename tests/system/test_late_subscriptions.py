"""Nothing is announced before its subscription is active, on any broker (WIRE-029)."""

import asyncio
import os
import queue
import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt import session as session_module
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.client.mqtt.asyncio_session import AsyncioSession
from roost.client.mqtt.connection import BrokerConnection
from roost.client.shared_connection import SharedConnection
from roost.manager.adapters.launch_subscriptions import LaunchSubscriptions
from roost.proplet.adapters.streams.load_balancing import StreamLoadBalancer
from roost.proplet.adapters.streams.subscriptions import TaskStreamManager
from roost.protocol.task.request import TaskStream

from tests.conftest import Mosquitto
from tests.support.limited_brokers import late_subscriptions
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system


@pytest.fixture
def url(broker: Mosquitto) -> Iterator[str]:
    with late_subscriptions(broker.port) as url:
        yield url


@pytest.fixture
def peer(broker: Mosquitto) -> Iterator[BrokerConnection]:
    """Return a connection that bypasses the proxy, and receives announcements."""
    with BrokerConnection.connect(broker.url) as connection:
        connection.subscribe("ready")
        connection.catch_up()
        yield connection


def make_session(url: str) -> Session:
    return Session(BrokerSettings(broker=url), "service", rng=random.Random(1), clean=True)


@contextmanager
def connected(session: Session) -> Iterator[Session]:
    session.start()
    try:
        assert session.wait_connected(DEADLINE_S)
        yield session
    finally:
        session.stop()


def assert_reply_arrives(connection: BrokerConnection, topic: str = "answer") -> None:
    connection.publish(topic, b"1")
    assert connection.next(DEADLINE_S) is not None


@pytest.mark.parametrize("is_queued", [True, False], ids=["queued while offline", "on connecting"])
def test_a_service_receives_the_response_to_its_first_message(url, peer, monkeypatch, is_queued):
    monkeypatch.setattr(session_module, "SUBSCRIBE_TIMEOUT_S", 10 * DEADLINE_S)
    session, requests = make_session(url), queue.SimpleQueue()
    names = [f"requests/{n}" for n in range(9)]  # The last one needs a second packet.
    session.subscribe(names, lambda received, _token: requests.put(received.topic))
    if is_queued:
        session.publish(Publish("ready", b"1"))
    else:
        session.on_connected = lambda _generation: session.publish(Publish("ready", b"1"))
    with connected(session):
        assert peer.next(DEADLINE_S) is not None
        peer.publish(names[-1], b"1")
        assert requests.get(timeout=DEADLINE_S) == names[-1]


@pytest.mark.parametrize("ending", ["timeout", "stop"])
def test_messages_are_sent_although_a_subscription_is_never_acknowledged(
    broker, peer, monkeypatch, ending
):
    timeout_s = 0.0 if ending == "timeout" else 10 * DEADLINE_S
    monkeypatch.setattr(session_module, "SUBSCRIBE_TIMEOUT_S", timeout_s)
    with late_subscriptions(broker.port, 10 * DEADLINE_S) as url:
        session = make_session(url)
        session.subscribe("requests", Mock())
        with connected(session):
            session.publish(Publish("ready", b"1"))
            if ending == "stop":
                session.stop()
            assert peer.next(DEADLINE_S) is not None


def test_a_wait_for_one_filter_ignores_other_subscriptions(broker):
    """A download's barrier does not depend on other downloads (BLOB-025)."""
    with (
        late_subscriptions(broker.port, 10 * DEADLINE_S) as url,
        connected(make_session(url)) as session,
    ):
        session.subscribe("pending", Mock())
        assert not session.wait_subscribed(0, "pending")
        assert session.wait_subscribed(0, "other")


def test_a_stream_receives_its_first_message(url, peer, tmp_path: Path):
    """Regression: the task was reported as running before the SUBACK (STREAM-001)."""
    stream = TaskStream(topics=("sensors/+",), to="alarms")
    with connected(make_session(url)) as session:
        streams = TaskStreamManager(session, tmp_path / "streams", StreamLoadBalancer("p", Mock()))
        with streams.open("task", stream, None) as pipes:
            peer.publish("sensors/a", b"first")
            assert session.wait_subscribed(DEADLINE_S)
            peer.publish("sensors/a", b"later")
            assert os.read(pipes.stdin, 5) == b"first"


def test_a_reloaded_binding_receives_its_first_launch(url, peer):
    launches = queue.SimpleQueue()
    with connected(make_session(url)) as session:
        subscriptions = LaunchSubscriptions(
            session, lambda names: session.subscribe(names, lambda *args: launches.put(args[0]))
        )
        assert subscriptions.apply(["jobs/start"]) is None
        peer.publish("jobs/start", b"1")
        assert launches.get(timeout=DEADLINE_S).topic == "jobs/start"


def test_a_client_receives_replies_also_after_a_listing(url):
    """Regression: a listing renewed the subscription, and the next request did not wait."""
    with BrokerConnection.connect(url) as connection:
        connection.subscribe("answer")
        assert_reply_arrives(connection)
        assert connection.collect("answer") == []
        assert_reply_arrives(connection)


def test_a_shared_connection_receives_replies(url):
    cache = Mock(covers_topic_filter=lambda _name: False)
    with connected(make_session(url)) as session:
        connection = SharedConnection(session, url, "dashboard", cache)
        connection.subscribe("answer")
        assert_reply_arrives(connection)


def test_an_asyncio_connection_receives_replies(url):
    def request(loop: asyncio.AbstractEventLoop) -> None:
        class Connection(BrokerConnection):
            def _session(self, connection: str) -> AsyncioSession:
                return AsyncioSession(self._settings, connection, loop)

        with Connection(BrokerSettings(broker=url)).opened() as connection:
            connection.subscribe("answer")
            assert_reply_arrives(connection)
            assert connection.session.wait_subscribed(0)
            connection.unsubscribe("answer")
            assert connection.session.wait_subscribed(DEADLINE_S)

    async def main() -> None:
        await asyncio.to_thread(request, asyncio.get_running_loop())

    asyncio.run(main())
