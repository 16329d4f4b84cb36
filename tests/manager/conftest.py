"""Fixtures of the manager's tests."""

import random
from collections.abc import Callable, Iterator

import pytest
from roost.chassis.settings import BrokerSettings
from roost.manager.adapters.forwarder import Forwarder
from roost.manager.adapters.wiring import forwarding_session

from tests.support.waiting import DEADLINE_S

from ..conftest import Mosquitto  # noqa: TID252 - the tests are no package
from .client import Client
from .forwarding import RULES, DropRecorder
from .world import EACH_BINDING, World, make_world


@pytest.fixture
def world() -> World:
    """Return a connected manager with one binding that launches a task for each device."""
    return make_world(EACH_BINDING)


@pytest.fixture
def drops() -> DropRecorder:
    """Return a recorder of dropped messages."""
    return DropRecorder()


@pytest.fixture
def make_forwarder(broker: Mosquitto, drops: DropRecorder) -> Iterator[Callable[..., Forwarder]]:
    """Return a function that starts a forwarder; all are stopped in the end."""
    made: list[Forwarder] = []

    def make(*rules: tuple[str, str], prefix: str = "", port: int = broker.port) -> Forwarder:
        settings = BrokerSettings(broker=f"mqtt://127.0.0.1:{port}", topic_prefix=prefix)
        session = forwarding_session(settings, random.Random(1))
        session.on_fatal = pytest.fail
        forwarder = Forwarder(session, drops)
        forwarder.apply(rules or RULES)
        forwarder.start()
        made.append(forwarder)
        assert session.wait_connected(DEADLINE_S)
        # What was sent on connecting is in force once the broker answers what comes after it.
        assert forwarder.apply((*(rules or RULES), ("ready", "readied"))) is None
        return forwarder

    yield make
    for forwarder in made:
        forwarder.stop()


@pytest.fixture
def client(broker: Mosquitto) -> Iterator[Client]:
    """Return a client that sees what is forwarded to `all`."""
    with Client(broker.port) as connected:
        connected.subscribe("all")
        yield connected
