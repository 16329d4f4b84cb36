"""The client's end of an open tunnel, which copies bytes between a socket and a WebSocket."""

import selectors
import socket
import ssl
from contextlib import suppress
from typing import Final

from wsproto import WSConnection
from wsproto.connection import ConnectionState
from wsproto.events import BytesMessage, CloseConnection, Ping
from wsproto.frame_protocol import CloseReason

_CHUNK_BYTES: Final = 65_536
_STALL_S: Final = 300.0
_CLOSE_S: Final = 10.0
_WOULD_BLOCK: Final = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


class Relay:
    """A two-way copy with backpressure, which buffers about one chunk in each direction.

    It uses one thread, because OpenSSL does not allow reading and writing concurrently.
    """

    def __init__(
        self, local: socket.socket, remote: socket.socket, websocket: WSConnection
    ) -> None:
        """Take ownership of the application's peer socket, and of the WebSocket's socket."""
        self._local, self._remote, self._websocket = local, remote, websocket
        self._to_local = self._to_remote = b""
        self._ping: Ping | None = None
        self._is_remote_closed = False

    def run(self) -> None:
        """Copy until either side closes or fails, and then close both."""
        steps = (self._read_local, self._write_remote, self._read_remote, self._write_local)
        with self._local, self._remote, selectors.DefaultSelector() as selector, suppress(OSError):
            self._local.settimeout(0)
            self._remote.settimeout(0)
            while self._to_local or not self._is_remote_closed:
                has_progressed = False
                for step in steps:
                    with suppress(*_WOULD_BLOCK):
                        has_progressed |= step()
                if not has_progressed and not self._wait(selector):
                    return

    @property
    def _can_send(self) -> bool:
        is_open = self._websocket.state is ConnectionState.OPEN
        return is_open and not self._to_remote and not self._is_remote_closed

    def _read_local(self) -> bool:
        if not self._can_send:
            return False
        if self._ping is not None:
            self._to_remote, self._ping = self._websocket.send(self._ping.response()), None
            return True
        try:
            data = self._local.recv(_CHUNK_BYTES)
        except ConnectionError:
            data = b""
        event = BytesMessage(data) if data else CloseConnection(CloseReason.NORMAL_CLOSURE)
        self._to_remote = self._websocket.send(event)
        return True

    def _write_remote(self) -> bool:
        if not self._to_remote:
            return False
        self._to_remote = self._to_remote[self._remote.send(self._to_remote) :]
        return True

    def _read_remote(self) -> bool:
        if self._to_local or self._is_remote_closed:
            return False
        self._websocket.receive_data(self._remote.recv(_CHUNK_BYTES) or None)
        for event in self._websocket.events():
            if isinstance(event, BytesMessage):
                self._to_local += event.data
            elif isinstance(event, Ping):
                self._ping = event
            elif isinstance(event, CloseConnection):
                self._is_remote_closed, self._to_remote = True, b""
        return True

    def _write_local(self) -> bool:
        if not self._to_local:
            return False
        try:
            self._to_local = self._to_local[self._local.send(self._to_local) :]
        except ConnectionError:  # The application has closed, but its last bytes must be sent.
            self._to_local = b""
        return True

    def _wait(self, selector: selectors.BaseSelector) -> bool:
        """Wait until a step can progress. Return False if the remote end has stalled."""
        for connection, reads, writes in (
            (self._local, self._can_send, bool(self._to_local)),
            (self._remote, not self._to_local, bool(self._to_remote)),
        ):
            if events := selectors.EVENT_READ * reads | selectors.EVENT_WRITE * writes:
                selector.register(connection, events)
        is_closing = self._websocket.state is ConnectionState.LOCAL_CLOSING
        ready = selector.select(_STALL_S if self._to_remote else _CLOSE_S if is_closing else None)
        for key in list(selector.get_map().values()):
            selector.unregister(key.fd)
        return bool(ready)
