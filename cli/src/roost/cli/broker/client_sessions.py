"""The relay's state for each client ID: its connection, its filters and its last will.

The relay publishes wills itself, because a retained one belongs in its store, and because rumqttd
confuses the wills of two connections with the same client ID.
"""

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

from roost.cli.broker.translation import Handshake, Will

_TAKEOVER_TIMEOUT_S: Final = 10.0


@dataclass
class ClientSession:
    """A session during one connection.

    Attributes:
        will: The last will, or None if there is none or the client has disconnected cleanly.
        is_resumed: Whether a later connection continues the session, which cancels the will.
        replaced: Set when a later connection uses the same client ID.
        finished: Set when all packets and the will have been forwarded.
    """

    connection: socket.socket
    is_clean: bool
    will: Will | None
    filters: set[str] = field(default_factory=set)
    is_resumed: bool = False
    replaced: threading.Event = field(default_factory=threading.Event)
    finished: threading.Event = field(default_factory=threading.Event)

    def take_over(self, previous: "ClientSession") -> None:
        """Close the client ID's previous connection, and wait until it can publish nothing more."""
        previous.is_resumed = not (self.is_clean or previous.is_clean)
        previous.replaced.set()
        with suppress(OSError):
            previous.connection.shutdown(socket.SHUT_RDWR)
        previous.finished.wait(_TAKEOVER_TIMEOUT_S)
        if previous.is_resumed:
            self.filters = previous.filters


class ClientSessions:
    """A thread-safe registry of connected clients and persistent sessions."""

    def __init__(self, publish_will: Callable[[Will], None]) -> None:
        """Store the function that publishes a will and waits for the broker to accept it."""
        self._publish_will = publish_will
        self._lock = threading.Lock()
        self._sessions: dict[bytes, ClientSession] = {}

    @contextmanager
    def open(self, handshake: Handshake, connection: socket.socket) -> Iterator[ClientSession]:
        """Register a connection. On exit, wait for its will's delay and publish the will."""
        client_id = handshake.client_id
        session = ClientSession(connection, handshake.is_clean, handshake.will)
        with self._lock:
            previous = self._sessions.get(client_id)
            if client_id:
                self._sessions[client_id] = session
            elif not handshake.is_clean:  # The broker rejects this connection.
                session.will = None
        if previous is not None:
            session.take_over(previous)
        try:
            yield session
        finally:
            if session.will is not None:
                session.replaced.wait(min(session.will.delay_s, threading.TIMEOUT_MAX))
                if not session.is_resumed:
                    self._publish_will(session.will)
            session.finished.set()
            with self._lock:
                if session.is_clean and self._sessions.get(client_id) is session:
                    del self._sessions[client_id]
