"""The forwarder's connection: refusals, losses, and who else uses it (real broker)."""

import queue
import random
import socket
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.manager.adapters.forwarder import Forwarder
from roost.manager.adapters.wiring import forwarding_session

from tests import conftest as broker_setup
from tests.conftest import Mosquitto
from tests.manager.client import Client
from tests.manager.forwarding import RULES, DropRecorder
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system


def session_to(url: str, fatal: Callable[[str], None]) -> Session:
    """Return a forwarder's connection before its start."""
    session = forwarding_session(BrokerSettings(broker=url), random.Random(1))
    session.on_fatal = fatal
    return session


def test_forwarder_resubscribes_after_a_broker_restart(
    broker: Mosquitto, make_forwarder: Callable[..., Forwarder]
) -> None:
    """WIRE-017."""
    forwarder = make_forwarder()
    for _ in range(2):
        broker.kill()
        broker.start()
        assert forwarder._session.wait_connected(DEADLINE_S)
        with Client(broker.port) as client:
            client.subscribe("all", "readied")
            _publish_until_readied(client)
            client.publish("in/a/out", b"x")
            assert client.wait("all").payload == b"x"


def _publish_until_readied(client: Client) -> None:
    """Publish on a topic that is forwarded until one arrives: then all filters are in force."""

    def is_forwarded() -> bool:
        client.publish("ready", b"")
        return client.arrives("readied", b"", 0.2)

    wait_until(is_forwarded, "a message is forwarded")


@pytest.fixture
def strict_broker(
    make_broker: Callable[[], Mosquitto], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Mosquitto:
    """Return a broker that lets everybody use `in/#` and `all` only."""
    acl = tmp_path / "acl"
    acl.write_text("topic readwrite in/#\ntopic readwrite all\n")
    user = "user root\n" if tmp_path.owner() == "root" else ""
    monkeypatch.setattr(broker_setup, "CONFIG", f"{broker_setup.CONFIG}{user}acl_file {acl}\n")
    return make_broker()


def test_copy_rejected_by_the_broker_is_dropped_and_reported(
    strict_broker: Mosquitto, drops: DropRecorder, make_forwarder: Callable[..., Forwarder]
) -> None:
    """FWD-006."""
    make_forwarder(("in/+/out", "forbidden"), ("in/last", "all"), port=strict_broker.port)
    with Client(strict_broker.port) as client:
        client.subscribe("all")
        client.publish("in/a/out", b"x")
        client.publish("in/last", b"y")
        assert client.wait("all").payload == b"y"
    ((name, why),) = drops.wait(1)
    assert name == "forward_refused"
    assert why == "in/a/out -> forbidden: the broker refused it: Not authorized"


def test_message_that_causes_an_exception_is_dropped_and_reported(
    client: Client, drops: DropRecorder, make_forwarder: Callable[..., Forwarder], monkeypatch: Any
) -> None:
    """FWD-006."""
    forwarder = make_forwarder()
    plan = forwarder._plan

    class Broken:
        def targets(self, topic: str) -> tuple[str, ...]:
            if topic == "in/bad/out":
                raise RuntimeError("boom")
            return plan.targets(topic)

    monkeypatch.setattr(forwarder, "_plan", Broken())
    client.publish("in/bad/out", b"x")
    client.publish("in/a/out", b"y")
    assert client.wait("all").payload == b"y"
    assert drops.wait(1) == [("forward_failed", "RuntimeError('boom')")]


def test_forwarder_connects_to_a_broker_that_starts_later(
    broker: Mosquitto, drops: DropRecorder
) -> None:
    broker.kill()
    session = session_to(broker.url, pytest.fail)
    forwarder = Forwarder(session, drops)
    forwarder.apply(RULES)
    forwarder.start()
    assert not session.wait_connected(0.3)
    broker.start()
    assert session.wait_connected(DEADLINE_S)
    forwarder.stop()


def test_session_taken_over_reason_code_is_fatal() -> None:
    """Mosquitto 2.0.11 does not send this code, so the test uses a fake broker.

    WIRE-018, FWD-008.
    """
    heard: queue.SimpleQueue[str] = queue.SimpleQueue()
    with socket.create_server(("127.0.0.1", 0)) as server:
        session = session_to(f"mqtt://127.0.0.1:{server.getsockname()[1]}", heard.put)
        forwarder = Forwarder(session, DropRecorder())
        forwarder.start()
        connection, _ = server.accept()
        with connection:
            connection.recv(1000)
            connection.sendall(b"\x20\x03\0\0\0" + b"\xe0\x01\x8e")
            why = heard.get(timeout=DEADLINE_S)
        forwarder.stop()
    assert why.startswith("another process connected with this client id, 'manager-fwd'")


def test_repeated_displacement_by_a_duplicate_client_id_is_fatal(
    broker: Mosquitto, drops: DropRecorder
) -> None:
    """Mosquitto 2.0 sends no reason code, so short connections are the only sign."""
    heard: list[str] = []
    ended = threading.Event()

    def fatal(reason: str) -> None:
        heard.append(reason)
        ended.set()

    session = session_to(broker.url, fatal)
    forwarder = Forwarder(session, drops)
    forwarder.start()
    assert session.wait_connected(DEADLINE_S)
    with Client(broker.port, name="manager-fwd", reconnect_s=0.05):
        assert ended.wait(DEADLINE_S)
        forwarder.stop()
    assert "another process connected with this client id, 'manager-fwd'" in heard[0]
