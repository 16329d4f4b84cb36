"""A phone's network: a TCP relay on loopback that can fail."""

import socket
import threading
from contextlib import suppress


class Network:
    """A relay to a local port.

    Attributes:
        port: Where it listens.
        loses: Data with this prefix is dropped silently; b"" drops everything.
        carried: The number of bytes delivered, in both directions.
        is_offline: Whether new connections are closed immediately.
    """

    def __init__(self, target: int) -> None:
        self._target = target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets: list[socket.socket] = []
        self.port: int = self._listener.getsockname()[1]
        self.loses: bytes | None = None
        self.carried = 0
        self.is_offline = False
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                near = self._listener.accept()[0]
                if self.is_offline:
                    near.close()
                    continue
                far = socket.create_connection(("127.0.0.1", self._target))
                self._sockets += (near, far)
                for ends in ((near, far), (far, near)):
                    threading.Thread(target=self._carry, args=ends, daemon=True).start()

    def _carry(self, source: socket.socket, sink: socket.socket) -> None:
        is_lost = False
        with suppress(OSError):
            while (data := source.recv(65_536)) and not self.is_offline:
                is_lost = is_lost or (self.loses is not None and data.startswith(self.loses))
                if not is_lost:
                    self.carried += len(data)
                    sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def cut(self) -> None:
        """End all connections."""
        while self._sockets:
            with self._sockets.pop() as each, suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def go_offline(self) -> None:
        """End all connections, and accept none until `is_offline` is reset."""
        self.is_offline = True
        self.cut()

    def close(self) -> None:
        """Close all connections and stop listening."""
        with self._listener:
            self._listener.shutdown(socket.SHUT_RDWR)
        self.cut()
