"""A TCP relay on loopback that simulates an outage of the server behind it."""

import math
import socket
import threading
from contextlib import suppress


class TcpGate:
    """A relay to a loopback port. While it is closed, it drops every connection.

    Attributes:
        target_port: The port to which new connections are relayed.
        is_stalled: Whether `stall_after` is holding back a client's data.
    """

    def __init__(self, target_port: int) -> None:
        self.target_port, self._is_open = target_port, True
        self.is_stalled, self._allowance, self._resumed = False, math.inf, threading.Event()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def open(self) -> None:
        """End the outage."""
        self._is_open = True

    def close(self) -> None:
        """Start an outage."""
        self._is_open = False

    def stall_after(self, size: int) -> None:
        """Relay about `size` more bytes from the clients, and hold back the rest until `resume`."""
        self._resumed.clear()
        self._allowance = size

    def resume(self) -> None:
        """End a stall without losing any data."""
        self.is_stalled, self._allowance = False, math.inf
        self._resumed.set()

    def stop(self) -> None:
        """Stop listening."""
        self.resume()
        self.close()
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=[client], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        target = ("127.0.0.1", self.target_port)
        with suppress(OSError), client, socket.create_connection(target) as server:
            responses = threading.Thread(target=self._relay, args=[server, client], daemon=True)
            responses.start()
            self._relay(client, server, can_stall=True)
            responses.join()

    def _relay(
        self, source: socket.socket, target: socket.socket, *, can_stall: bool = False
    ) -> None:
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(65_536)) and self._is_open:
                if can_stall:
                    self._allowance -= len(data)
                    if self._allowance < 0:
                        self.is_stalled = True
                        self._resumed.wait()
                target.sendall(data)
        for end in (source, target):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
