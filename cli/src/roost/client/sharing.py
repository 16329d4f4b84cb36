"""One connection for many who ask at once, in a program that stays and remembers what is retained.

A `Wire` of its own costs a connection, and a broker may allow one for each user name. A
`SharedWire` costs nothing: it takes from memory what is retained, and new messages from whoever
gets them all.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Protocol

from roost.chassis.ports import SessionPort, Token
from roost.chassis.received import Received
from roost.client.connection import Wire
from roost.client.errors import NoBroker
from roost.wire.topic import matches

if TYPE_CHECKING:
    from roost.client.site import Roost

_FETCHING: Final = tuple(threading.Lock() for _ in range(16))
"""By a topic's hash: a connection hands what comes on a topic to one who asked, the last one."""


class Kept(Protocol):
    """What a program remembers of the broker's retained messages."""

    def covers(self, topic_filter: str) -> bool:
        """Whether all topics of a filter are remembered."""

    def kept(self, topic_filter: str) -> Sequence[Received]:
        """What is retained on the topics of a filter, sorted by topic."""


class SharedWire(Wire):
    """Does what a `Wire` does, over a connection that others use as well."""

    def __init__(self, session: SessionPort, url: str, client: str, memory: Kept) -> None:
        """Use a connection that is there; see `Sharing`."""
        self.url, self.client, self.session = url, client, session
        self._memory = memory
        self._inbox: queue.SimpleQueue[Received] = queue.SimpleQueue()
        self._wanted: set[str] = set()

    def subscribe(self, *topic_filters: str, retained: bool = True) -> None:
        """Let what matches arrive in the inbox; first what the broker has kept, if wanted."""
        for topic_filter in topic_filters:
            self._wanted.add(topic_filter)
            if not self._memory.covers(topic_filter):
                self.session.subscribe(topic_filter, self._receive, retained=retained)
            elif retained:
                for received in self._memory.kept(topic_filter):
                    self._inbox.put(received)

    def unsubscribe(self, *topic_filters: str) -> None:
        """Let it arrive no longer."""
        for topic_filter in topic_filters:
            self._wanted.discard(topic_filter)
            if not self._memory.covers(topic_filter):
                self.session.unsubscribe(topic_filter)

    def collect(self, *topic_filters: str) -> list[Received]:
        """What is retained below the filters, sorted by topic.

        Raises:
            ValueError: that is not remembered.
        """
        for topic_filter in topic_filters:
            if not self._memory.covers(topic_filter):
                raise ValueError(f"what is retained on {topic_filter} is not remembered")
        found = {each.topic: each for name in topic_filters for each in self._memory.kept(name)}
        return [found[topic] for topic in sorted(found)]

    def fetch(self, topic: str, timeout_s: float) -> bytes:
        """What a retained topic holds, once nobody else fetches it."""
        with _FETCHING[hash(topic) % len(_FETCHING)]:
            return super().fetch(topic, timeout_s)

    def hear(self, received: Received) -> None:
        """Take a message that has just come, if it is wanted."""
        if any(matches(wanted, received.topic) for wanted in tuple(self._wanted)):
            self._inbox.put(received)

    def close(self) -> None:
        """End what was subscribed to."""
        self.unsubscribe(*tuple(self._wanted))

    def _receive(self, received: Received, token: Token) -> None:
        self.session.ack(token)
        self._inbox.put(received)


class Sharing:
    """Gives out wires over one connection."""

    def __init__(self, session: SessionPort, url: str, client: str, memory: Kept) -> None:
        """Share a connection.

        Args:
            session: The connection.
            url: Where it leads.
            client: Its user name.
            memory: What is retained; whoever feeds it calls `hear` with each message, too.
        """
        self._make: Callable[[], SharedWire] = lambda: SharedWire(session, url, client, memory)
        self._session, self._url = session, url
        self._open: set[SharedWire] = set()

    @contextmanager
    def wire(self) -> Iterator[Wire]:
        """A wire for one order, or one question.

        Raises:
            NoBroker: the broker is away.
        """
        if not self._session.connected:
            raise NoBroker(f"the broker at {self._url} is away; try again when it is back")
        wire = self._make()
        self._open.add(wire)
        try:
            yield wire
        finally:
            self._open.discard(wire)
            wire.close()

    def roost(self) -> Roost:
        """The whole library over this connection."""
        from roost.client.site import Roost  # noqa: PLC0415 - loads NumPy, which few need

        return Roost(self._url, self.wire)

    def hear(self, received: Received) -> None:
        """Hand a new message to everyone who waits for it."""
        for wire in tuple(self._open):
            wire.hear(received)
