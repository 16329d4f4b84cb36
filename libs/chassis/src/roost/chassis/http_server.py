"""The socket and thread for an HTTP server that runs alongside a core."""

import socket
import threading
from typing import Final, Protocol

from roost.chassis.background import BackgroundComponent
from roost.chassis.errors import ChassisError

_BACKLOG: Final = 128


class Server(Protocol):
    """The subset of uvicorn's server interface used here, which avoids depending on uvicorn."""

    should_exit: bool

    def run(self, sockets: list[socket.socket] | None = None) -> None:
        """Serve requests until ``should_exit`` is set."""


def listen(who: str, host: str, port: int, setting: str) -> socket.socket:
    """Open a listening socket.

    Args:
        who: A description of the port's clients, for the error message.
        host: The address to listen on.
        port: The port, or 0 to let the system choose one.
        setting: The setting that changes the port, for the error message.

    Raises:
        ChassisError: If the address cannot be bound.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family, backlog=_BACKLOG)
    except OSError as error:
        raise ChassisError(
            f"cannot listen for {who} on {host}:{port}: {error.strerror}; choose another {setting}"
        ) from error


class ServerThread(BackgroundComponent):
    """A background component that runs an HTTP server on its own thread."""

    def __init__(self, server: Server, listening: socket.socket, close_s: float) -> None:
        """Initialize the thread without starting it.

        Args:
            server: The server to run.
            listening: The listening socket.
            close_s: How long to wait for requests in progress at shutdown.
        """
        self._server, self._socket, self._close_s = server, listening, close_s
        # Accepted connections inherit this. Without it, a response's second packet waits up to
        # 40 ms for the client to acknowledge the first.
        listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._thread = threading.Thread(
            target=server.run, args=([listening],), name="web", daemon=True
        )

    def start(self) -> None:
        """Start serving."""
        self._thread.start()

    def stop(self) -> None:
        """Stop accepting requests, wait briefly for those in progress, and close the socket."""
        self._server.should_exit = True
        self._thread.join(self._close_s)
        self._socket.close()
