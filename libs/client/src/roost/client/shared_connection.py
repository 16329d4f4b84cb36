"""Sharing one broker connection among concurrent callers in a long-running process.

Each `BrokerConnection` opens a connection, and a broker may allow only one per username. A
`SharedConnection` opens none: it reads retained messages from the process's cache and is fed new
ones by the process.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.server import BlobServer
from roost.client.errors import NoBroker, WaitTimeoutError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.fleet_reader import FleetReader
from roost.wire.requester import Requester
from roost.wire.topic import matches

if TYPE_CHECKING:
    from roost.client.deployment import Roost

_FETCH_LOCKS: Final = tuple(threading.Lock() for _ in range(16))
"""Locks chosen by topic hash: a connection delivers a topic only to its latest subscriber."""
_MAX_OFFLINE_S: Final = 30.0
"""How long a download waits for a lost connection, during which it occupies a thread."""
_RETAINED_WAIT_S: Final = 5.0
"""How long to wait for a retained message that is not cached, before it counts as absent."""
_REQUESTER: Final[ContextVar[Requester | None]] = ContextVar("requester", default=None)


@contextmanager
def acting_for(requester: Requester | None) -> Iterator[None]:
    """Send the requests of shared connections opened in this context under a user's name."""
    token = _REQUESTER.set(requester)
    try:
        yield
    finally:
        _REQUESTER.reset(token)


class RetainedCache(Protocol):
    """A process's cache of the broker's retained messages."""

    def covers_topic_filter(self, topic_filter: str) -> bool:
        """Return whether the cache covers every topic that matches the filter."""

    def matching_messages(self, topic_filter: str) -> Sequence[ReceivedMessage]:
        """Return the retained messages that match the filter, sorted by topic."""


class SharedConnection(BrokerConnection):
    """One caller's `BrokerConnection`, multiplexed over a connection that the process shares."""

    awaits_owners = False  # A call would occupy one of the process's threads for days.

    def __init__(self, session: SessionPort, url: str, client: str, memory: RetainedCache) -> None:
        """Wrap an existing connection; see `SharedConnectionFactory`."""
        self.url, self.client, self.session = url, client, session
        self.blob_server = BlobServer(session)
        self.reader, self._max_offline_s = client, _MAX_OFFLINE_S
        self.requester = _REQUESTER.get()
        self._cache = memory
        self._inbox: queue.SimpleQueue[ReceivedMessage] = queue.SimpleQueue()
        self._subscriptions: set[str] = set()

    @cached_property
    def fleet(self) -> FleetReader:
        """A reader without a directory, because the cache holds the whole fleet."""
        return FleetReader(self.session, self.client, self.publish, lambda *_filters: ())

    def subscribe(self, *topic_filters: str, retained: bool = True) -> None:
        """Subscribe to topic filters, queueing retained messages first if `retained` is true."""
        for topic_filter in topic_filters:
            self._subscriptions.add(topic_filter)
            if not self._cache.covers_topic_filter(topic_filter):
                self.session.subscribe(topic_filter, self._receive, retained=retained)
            elif retained:
                for received in self._cache.matching_messages(topic_filter):
                    self._inbox.put(received)

    def subscribe_changes(self, *topics: str) -> None:
        """Subscribe to the future changes of retained topics, which the process already follows."""
        self.subscribe(*topics, retained=False)

    def unsubscribe(self, *topic_filters: str) -> None:
        """Stop delivering messages that match the filters."""
        for topic_filter in topic_filters:
            self._subscriptions.discard(topic_filter)
            if not self._cache.covers_topic_filter(topic_filter):
                self.session.unsubscribe(topic_filter)

    def collect(self, *topic_filters: str) -> list[ReceivedMessage]:
        """Return the cached retained messages that match the filters, sorted by topic.

        Raises:
            ValueError: If the cache does not cover one of the filters.
        """
        for topic_filter in topic_filters:
            if not self._cache.covers_topic_filter(topic_filter):
                raise ValueError(f"retained messages on {topic_filter} are not cached")
        by_topic = {
            received.topic: received
            for name in topic_filters
            for received in self._cache.matching_messages(name)
        }
        return [by_topic[topic] for topic in sorted(by_topic)]

    def retained(self, topic: str) -> ReceivedMessage | None:
        """Return the message retained on a topic, or None. Asks the broker if it is not cached."""
        if self._cache.covers_topic_filter(topic):
            return super().retained(topic)
        try:
            return self._fetch_message(topic, _RETAINED_WAIT_S)
        except WaitTimeoutError:
            return None

    @contextmanager
    def _fetching(self, topic: str) -> Iterator[RetainedFetcher]:
        """Provide a fetcher for a topic's payload, after any concurrent fetch of it."""
        with _FETCH_LOCKS[hash(topic) % len(_FETCH_LOCKS)], super()._fetching(topic) as fetcher:
            yield fetcher

    def deliver(self, received: ReceivedMessage) -> None:
        """Put a newly arrived message into the inbox if it matches a subscription."""
        if any(matches(wanted, received.topic) for wanted in tuple(self._subscriptions)):
            self._inbox.put(received)

    def close(self) -> None:
        """Cancel all subscriptions."""
        self.unsubscribe(*tuple(self._subscriptions))

    def _receive(self, received: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        self._inbox.put(received)


class SharedConnectionFactory:
    """A factory for `BrokerConnection` objects that share one connection."""

    def __init__(self, session: SessionPort, url: str, client: str, memory: RetainedCache) -> None:
        """Share a connection.

        Args:
            session: The connection.
            url: The broker's URL.
            client: The connection's username.
            memory: The retained-message cache. Its owner must also pass each message to `deliver`.
        """
        self._make: Callable[[], SharedConnection] = lambda: SharedConnection(
            session, url, client, memory
        )
        self._session, self._url = session, url
        self._open: set[SharedConnection] = set()
        self._blob_server = BlobServer(session)
        self.scratch: Path | None = None
        """The directory for large temporary files, or None for the system's."""

    @contextmanager
    def wire(self) -> Iterator[BrokerConnection]:
        """Provide a `BrokerConnection` for one request or query.

        Raises:
            NoBroker: If the broker is disconnected.
        """
        if not self._session.connected:
            raise NoBroker(f"the broker at {self._url} is unreachable; try again when it is back")
        wire = self._make()
        wire.scratch, wire.blob_server = self.scratch, self._blob_server
        self._open.add(wire)
        try:
            yield wire
        finally:
            self._open.discard(wire)
            wire.close()

    def roost(self) -> Roost:
        """Return a full client that uses the shared connection."""
        from roost.client.deployment import Roost  # noqa: PLC0415 - loads NumPy, which few need

        return Roost(self._url, self.wire)

    def deliver(self, received: ReceivedMessage) -> None:
        """Pass a new message to every open `BrokerConnection`."""
        for wire in tuple(self._open):
            wire.deliver(received)
