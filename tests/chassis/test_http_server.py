"""What all HTTP servers of the services have in common."""

import socket

from roost.chassis.http_server import ServerThread, listen


class _Silent:
    should_exit = False

    def run(self, sockets: list[socket.socket] | None = None) -> None:
        """Answer nobody."""


def test_accepted_sockets_have_tcp_nodelay() -> None:
    """Otherwise a two-packet response would take 40 ms longer."""
    with listen("a test", "127.0.0.1", 0, "port") as listening:
        ServerThread(_Silent(), listening, 0.0)
        with socket.create_connection(listening.getsockname()), listening.accept()[0] as accepted:
            assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
