"""Lists of a large site on a line that takes minutes for them."""

from __future__ import annotations

import queue
from collections import deque
from types import SimpleNamespace

import pytest
from roost.chassis.effects import Publish
from roost.chassis.settings import BrokerSettings
from roost.client import NoBroker
from roost.client.mqtt import connection
from roost.client.mqtt.connection import BrokerConnection

from tests.support.memory_broker import MemoryBroker

EACH_S = 15.0


class SlowQueue:
    """What comes in it takes a while each time; `now` is its clock."""

    now = 0.0

    def __init__(self) -> None:
        self._waiting: deque[object] = deque()
        self._remaining_s = EACH_S
        self.put = self._waiting.append

    def get(self, timeout: float) -> object:
        """Return the next, if the time suffices for it."""
        if timeout < self._remaining_s or not self._waiting:
            SlowQueue.now += timeout
            self._remaining_s = max(0.0, self._remaining_s - timeout)
            raise queue.Empty
        SlowQueue.now += self._remaining_s
        self._remaining_s = EACH_S
        return self._waiting.popleft()


@pytest.fixture
def wire(monkeypatch: pytest.MonkeyPatch) -> BrokerConnection:
    """Return a connection to a broker that keeps five messages."""
    broker = MemoryBroker()
    for number in range(5):
        broker.route(Publish(f"tasks/{number}/state", b"1", retain=True))
    monkeypatch.setattr(
        connection, "queue", SimpleNamespace(SimpleQueue=SlowQueue, Empty=queue.Empty)
    )
    monkeypatch.setattr(connection.time, "monotonic", lambda: SlowQueue.now)
    made = BrokerConnection(BrokerSettings())
    made.session = broker.session()
    made.session.start()
    return made


def test_slow_listing_may_exceed_the_response_timeout(wire: BrokerConnection) -> None:
    assert len(wire.collect("tasks/+/state")) == 5


def test_broker_that_stops_responding_mid_listing_raises_no_broker(
    wire: BrokerConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wire.session, "publish", lambda _message, done=None: done and done(None))
    with pytest.raises(NoBroker, match="stopped responding"):
        wire.collect("tasks/+/state")
