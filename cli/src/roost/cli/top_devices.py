"""The devices of a live `roost top`, which polls the manager's pages in a large fleet."""

import time
from typing import Final

from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.fleet_reader import FLEET_FILTERS
from roost.client.state.read_model import EntityKind, ReadModel
from roost.protocol.task.fleet import MAX_SCANNED_PROPLETS
from roost.wire.topic import matches

_MIN_PAUSE_S: Final = 2.0
_PAUSE_FACTOR: Final = 10
"""The pause between listings as a multiple of their duration, which limits the manager's load."""


class DeviceRefresher:
    """The source of a read model's devices: subscriptions, or pages once the fleet is large.

    Attributes:
        status: The time of the last listing and any error since, or empty for a small fleet.
    """

    def __init__(self, connection: BrokerConnection, site: ReadModel) -> None:
        """Follow the devices of a read model that has just been loaded."""
        self._connection, self._site = connection, site
        self._is_polling = self._is_large()
        self._listed = _describe_listing()
        self._due_at = time.monotonic() + _MIN_PAUSE_S
        self._durations_s = (0.0, 0.0)
        self.status = self._listed if self._is_polling else ""
        if not self._is_polling:
            connection.subscribe(*FLEET_FILTERS)

    def _is_large(self) -> bool:
        return len(self._site.summaries(EntityKind.PROPLET)) > MAX_SCANNED_PROPLETS

    def refresh(self) -> None:
        """List a large fleet again if that is due."""
        if not self._is_polling and self._is_large():
            self._is_polling = True
            self._connection.unsubscribe(*FLEET_FILTERS)
        started = time.monotonic()
        if not self._is_polling or started < self._due_at or not self._connection.session.connected:
            return
        try:
            self._replace_devices(self._connection.collect(*FLEET_FILTERS))
        except RoostError as error:
            self.status = f"OUTDATED {self._listed}: {error}"
        else:
            self.status = self._listed = _describe_listing()
            # The shorter of two durations omits a single wait for the manager.
            self._durations_s = (self._durations_s[1], time.monotonic() - started)
        self._due_at = time.monotonic() + max(_MIN_PAUSE_S, _PAUSE_FACTOR * min(self._durations_s))

    def _replace_devices(self, messages: list[ReceivedMessage]) -> None:
        removals = [
            ReceivedMessage(topic, b"")
            for topic in self._site.retained.keys() - {received.topic for received in messages}
            if any(matches(name, topic) for name in FLEET_FILTERS)
        ]
        for received in (*removals, *messages):
            self._site.apply(received, time.time())


def _describe_listing() -> str:
    return f"devices as of {time.strftime('%H:%M:%S')}"
