"""A loopback link of limited bandwidth that is cut at regular intervals."""

import socket
import threading
import time
from contextlib import suppress

from tests.support.tcp_gate import TcpGate

PERIOD_S, OUTAGE_S = 20, 3
BYTES_PER_S = 5_000_000


class UnreliableLink(TcpGate):
    """A relay that drops all connections every `PERIOD_S`, once `start_cutting` is called.

    Attributes:
        cuts: The number of outages so far.
        relayed_bytes: The traffic in both directions.
    """

    def __init__(self, target_port: int) -> None:
        """Start relaying to a loopback port."""
        self.cuts = self.relayed_bytes = 0
        self._sockets: set[socket.socket] = set()
        self._stopped = threading.Event()
        super().__init__(target_port)

    def start_cutting(self) -> None:
        """Start the outages."""
        threading.Thread(target=self._cut_repeatedly, daemon=True).start()

    def stop(self) -> None:
        """End the outages and stop listening."""
        self._stopped.set()
        super().stop()

    def _cut_repeatedly(self) -> None:
        while not self._stopped.wait(PERIOD_S - OUTAGE_S):
            self.close()
            self.cuts += 1
            while self._sockets:
                _disconnect(self._sockets.pop())
            self._stopped.wait(OUTAGE_S)
            self.open()

    def _relay(self, source: socket.socket, target: socket.socket, **_: bool) -> None:
        self._sockets.add(source)
        with suppress(OSError):
            while (data := source.recv(2**18)) and self._is_open:
                target.sendall(data)
                self.relayed_bytes += len(data)
                time.sleep(len(data) / BYTES_PER_S)
        _disconnect(target)


def _disconnect(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
