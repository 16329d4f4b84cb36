"""A TCP proxy that acts as a link with limited bandwidth, latency and outages.

It needs neither root nor netem. Because it terminates TCP, it delays the application's messages
but does not exercise TCP's congestion control.
"""

import queue
import socket
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Self

_READ_BYTES = 65536
_ACCEPT_EXIT_S = 5.0
_QUEUE_S = 0.05
"""The depth of the queue in front of the link, in seconds of traffic."""


@dataclass
class Direction:
    """The traffic in one direction.

    Attributes:
        sent: The bytes that have entered the link, including any lost in an outage.
        history: The monotonic delivery time of each piece, and `sent` after it.
        cut_at: The value of `sent` that starts an outage, or None for no outage.
        free_at: The monotonic time at which the link has sent its backlog.
    """

    sent: int = 0
    history: list[tuple[float, int]] = field(default_factory=list)
    cut_at: int | None = None
    free_at: float = 0.0


class ShapedLink:
    """A context manager that forwards connections from `port` to another loopback port.

    Args:
        target: The port to forward to.
        mbit_s: The bandwidth in each direction, shared by all connections.
        round_trip_s: The latency, half of it in each direction.
        outage_s: The length of an outage, which closes all connections and refuses new ones.
    """

    def __init__(self, target: int, mbit_s: float, round_trip_s: float, outage_s: float) -> None:
        self.up, self.down = Direction(), Direction()
        self.outages = 0
        self._target, self._outage_s = target, outage_s
        self._bytes_per_s, self._delay_s = mbit_s * 1e6 / 8, round_trip_s / 2
        self._server = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._server.getsockname()[1]
        self._sockets: list[socket.socket] = []
        self._restored_at = 0.0
        self._lock = threading.Lock()
        self._acceptor = threading.Thread(target=self._accept, daemon=True)

    def __enter__(self) -> Self:
        """Start forwarding."""
        self._acceptor.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Close the port and all connections."""
        _shut_down(self._server)
        self._acceptor.join(_ACCEPT_EXIT_S)
        _shut_down(*self._sockets)
        for connection in (self._server, *self._sockets):
            connection.close()

    def _accept(self) -> None:
        with suppress(OSError):  # The port was closed.
            while True:
                near, _ = self._server.accept()
                if time.monotonic() < self._restored_at:
                    near.close()
                    continue
                try:
                    far = socket.create_connection(("127.0.0.1", self._target))
                except OSError:  # The target is starting or has stopped; the client retries.
                    near.close()
                    continue
                self._sockets += near, far
                for source, sink, direction in ((near, far, self.up), (far, near, self.down)):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    pieces: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
                    threading.Thread(target=_deliver, args=(pieces, sink), daemon=True).start()
                    arguments = source, pieces, direction
                    threading.Thread(target=self._read, args=arguments, daemon=True).start()

    def _read(
        self,
        source: socket.socket,
        pieces: "queue.SimpleQueue[tuple[float, bytes]]",
        direction: Direction,
    ) -> None:
        with suppress(OSError):
            while piece := source.recv(_READ_BYTES):
                with self._lock:
                    now = time.monotonic()
                    if now < self._restored_at:
                        break
                    direction.free_at = max(direction.free_at, now) + len(piece) / self._bytes_per_s
                    due = direction.free_at + self._delay_s
                    direction.sent += len(piece)
                    direction.history.append((due, direction.sent))
                    if direction.cut_at is not None and direction.sent >= direction.cut_at:
                        direction.cut_at = None
                        self.outages += 1
                        self._restored_at = now + self._outage_s
                        _shut_down(*self._sockets)
                pieces.put((due, piece))
                time.sleep(max(0.0, direction.free_at - _QUEUE_S - time.monotonic()))
        pieces.put((0.0, b""))


def _deliver(pieces: "queue.SimpleQueue[tuple[float, bytes]]", sink: socket.socket) -> None:
    with suppress(OSError):
        for due, piece in iter(pieces.get, (0.0, b"")):
            time.sleep(max(0.0, due - time.monotonic()))
            sink.sendall(piece)
    _shut_down(sink)


def _shut_down(*connections: socket.socket) -> None:
    for connection in connections:
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)
