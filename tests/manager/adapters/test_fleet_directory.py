"""Pages are withheld after the broker's queue overflows (BROKER-130)."""

import json
from collections import deque
from unittest.mock import Mock

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.manager.adapters.fleet_directory import DirectoryService
from roost.protocol.task.fleet import FleetDirectory, FleetPage, FleetQuery
from roost.protocol.task.topics import FLEET_QUERY


class _Broker:
    """A queue of 1,000 messages in front of a directory."""

    def __init__(self, *, has_long_queue: bool = False) -> None:
        self.now = 0.0
        self.queue: deque[ReceivedMessage] = deque()
        self.retained: dict[str, bytes] = {}
        context = Mock(clock=lambda: self.now, subscribe_states=self._resend)
        context.state.entities.return_value = ()
        context.session.max_packet_bytes = None
        context.session.publish = lambda message: self.publish(message.topic, message.payload)
        self.directory = DirectoryService(
            context, 9999, may_drop=True, has_long_queue=has_long_queue
        )
        self.directory._lock.wait = lambda _timeout: self.deliver()

    def _resend(self, topics: list[str]) -> None:
        self.queue += (ReceivedMessage(name, self.retained[name], retain=True) for name in topics)

    def publish(self, topic: str, payload: bytes) -> None:
        self.retained[topic] = payload
        if len(self.queue) < 1000 and topic != "proplets/directory":
            self.queue.append(ReceivedMessage(topic, payload))

    def announce(self, numbers: range, room: str) -> None:
        for name in map("pi-{}".format, numbers):
            fields = {
                "proplet_id": name,
                "status": "online",
                "boot_id": "b",
                "labels": {"room": room},
            }
            self.publish(f"proplets/{name}/presence", json.dumps(fields).encode())

    def deliver(self) -> None:
        while self.queue:
            self.directory.decode(self.queue.popleft(), self.now)

    def page(self, room: str) -> FleetPage:
        self.deliver()
        query = FleetQuery(query_id="q", labels={"room": room}, limit=1).encode()
        received = ReceivedMessage(FLEET_QUERY.format(client="user"), query)
        return self.directory.decode(received, self.now).page


@pytest.mark.parametrize(("burst", "has_long_queue"), [(600, False), (990, True)])
def test_bursts_that_fit_the_queue_delay_no_page(burst: int, has_long_queue: bool) -> None:
    broker = _Broker(has_long_queue=has_long_queue)
    for room in "abcd":
        broker.announce(range(burst), room)
        assert broker.page(room).total == burst


def test_pages_wait_for_dropped_changes_and_new_proplets() -> None:
    broker = _Broker()
    broker.announce(range(1000), "cellar")
    broker.announce(range(1001), "attic")
    assert broker.page("attic").loading
    assert FleetDirectory.decode(broker.retained["proplets/directory"]).loading
    broker.directory._tick()
    assert broker.page("attic").loading
    broker.publish("proplets/pi-1000/telemetry", b"{}")
    broker.deliver()
    broker.now += 12
    broker.directory._tick()
    assert broker.page("attic").total == 1001
    broker.now += 1
    broker.directory._tick()
    assert not FleetDirectory.decode(broker.retained["proplets/directory"]).loading
