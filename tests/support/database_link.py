"""A TCP relay on loopback, which can drop traffic without closing connections."""

import socket
import threading
from contextlib import suppress
from typing import Self

from tests.support.postgresql import Server


class TcpRelay:
    """A relay to a server.

    Attributes:
        is_partitioned: Whether everything is discarded, including the end of a connection.
        cut_after: Bytes that make the relay forward a request, wait for the server's response, and
            close the connection instead of delivering it.
    """

    def __init__(self, port: int) -> None:
        self._port = port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._sockets = [self._listener]
        self.is_partitioned = False
        self.cut_after: bytes | None = None

    def __enter__(self) -> Self:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_error: object) -> None:
        for sock in self._sockets:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
            sock.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                server, cut = socket.create_connection(("127.0.0.1", self._port)), threading.Event()
                self._sockets += [client, server]
                for ends in ((client, server, True), (server, client, False)):
                    threading.Thread(target=self._relay, args=(*ends, cut), daemon=True).start()

    def _relay(
        self, source: socket.socket, target: socket.socket, is_request: bool, cut: threading.Event
    ) -> None:
        with suppress(OSError):
            while data := source.recv(65_536):
                if is_request and self.cut_after is not None and self.cut_after in data:
                    cut.set()
                if not is_request and cut.is_set():
                    if b"Z\0\0\0\5" in data:  # ReadyForQuery: the transaction has ended.
                        break
                elif not self.is_partitioned:
                    target.sendall(data)
        if not self.is_partitioned:
            with suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)


class DatabaseLink(TcpRelay):
    """A relay to PostgreSQL."""

    def __init__(self, server: Server) -> None:
        super().__init__(server.port)

    def route(self, url: str) -> str:
        """Return a URL that reaches the same database through the relay."""
        return url.replace(f":{self._port}/", f":{self.port}/")
