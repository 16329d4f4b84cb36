"""The gateway and the client's tunnel, with sockets of the test as destinations."""

import asyncio
import random
import socket
import ssl
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path

import pytest
from roost.chassis.network.connector import open_connection
from roost.chassis.network.errors import TunnelError
from roost.chassis.network.route import TunnelRoute
from roost.site.gateway.config import GatewayConfig
from roost.site.gateway.server import Gateway
from roost.site.tls import certificates

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

NOW = datetime(2026, 1, 1, tzinfo=UTC)
TLS_START = b"\x16"
MAX_CONNECTIONS = 3


class Site:
    """A running gateway, whose destinations the test accepts connections for."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self._stack, self.files = stack, (folder / "chain.pem", folder / "key.pem")
        self.certificate = self.renew()
        self.broker, self.dashboard, self.bridge, public = (self.listen() for _ in range(4))
        self.address = public.getsockname()
        self.url = f"https://127.0.0.1:{self.address[1]}"
        config = GatewayConfig(
            url="https://roost.example",
            site=folder,
            certificate=self.files,
            brokers=(self.broker.getsockname(),),
            enrollment=self.listen().getsockname(),
            dashboard=self.dashboard.getsockname(),
            bridge=self.bridge.getsockname(),
        )
        gateway, stopped = Gateway(config, lambda: NOW, MAX_CONNECTIONS), threading.Event()

        async def serve() -> None:
            task = asyncio.create_task(gateway.serve(public))
            await asyncio.to_thread(stopped.wait)
            task.cancel()

        thread = threading.Thread(target=asyncio.run, args=(serve(),))
        thread.start()
        stack.callback(thread.join)
        stack.callback(stopped.set)

    def renew(self) -> str:
        """Replace the certificate files, and return the certificate."""
        pems = certificates.issue_certificate(certificates.create_ca("ca", NOW), ["site"], NOW)
        for file, pem in zip(self.files, pems, strict=True):
            file.write_bytes(pem)
        return pems[0].decode()

    def own(self, connection: socket.socket) -> socket.socket:
        """Close a socket when the test ends."""
        connection.settimeout(DEADLINE_S)
        return self._stack.enter_context(connection)

    def listen(self) -> socket.socket:
        """Open a loopback port."""
        return self.own(socket.create_server(("127.0.0.1", 0)))

    def accept(self, listener: socket.socket) -> socket.socket:
        """Return the gateway's next connection to a destination."""
        return self.own(listener.accept()[0])

    def tunnel(self, address: tuple[str, int] | None = None) -> socket.socket:
        """Open a tunnel, by default to the broker."""
        route = TunnelRoute(self.url, {})
        return self.own(open_connection(address or self.broker.getsockname(), DEADLINE_S, route))

    def request(self, start: str, *headers: str) -> socket.socket:
        """Send the head of an HTTPS request."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        client = self.own(context.wrap_socket(socket.create_connection(self.address)))
        lines = [f"{start} HTTP/1.1", "Host: localhost", *headers, "", ""]
        client.sendall("\r\n".join(lines).encode())
        return client


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(stack, tmp_path)


def read(connection: socket.socket, size: int = -1) -> bytes:
    with connection.makefile("rb") as stream:
        return stream.read(size)


def test_a_tunnel_carries_large_streams_in_both_directions_concurrently(site: Site) -> None:
    """NET-002."""
    data = TLS_START + random.Random(0).randbytes(12_000_000)
    client, server = site.tunnel(), site.accept(site.broker)
    with ThreadPoolExecutor(4) as pool:
        for end in (client, server):
            pool.submit(end.sendall, data)
        assert all(pool.map(lambda end: read(end, len(data)) == data, (client, server)))
    server.sendall(b"last")
    server.close()
    assert read(client) == b"last"


def test_the_last_bytes_arrive_although_the_client_exits(site: Site) -> None:
    script = f"""
from roost.chassis.network import connector, route
tunnel = route.TunnelRoute({site.url!r}, {{}})
with connector.open_connection({site.broker.getsockname()}, 60, tunnel) as connection:
    connection.sendall({TLS_START!r} * 200_000)
"""
    with Process([sys.executable, "-c", script]):
        assert len(read(site.accept(site.broker))) == 200_000


@pytest.mark.parametrize("sender", [0, 1], ids=["client", "server"])
def test_a_peer_that_does_not_read_stops_the_sender(site: Site, sender: int) -> None:
    """NET-007."""
    end = (site.tunnel(), site.accept(site.broker))[sender]
    end.settimeout(0.3)
    chunk, sent = TLS_START * 2**20, 0
    with suppress(TimeoutError):
        while sent < 2**28:
            sent += end.send(chunk)
    assert sent < 2**28


def test_a_tunnel_reaches_no_other_port(site: Site) -> None:
    """NET-005."""
    for listener in (site.listen(), site.dashboard):
        with pytest.raises(TunnelError, match="HTTP 404"):
            site.tunnel(listener.getsockname())


def test_a_tunnel_carries_only_tls(site: Site) -> None:
    """NET-005."""
    site.tunnel().sendall(b"\x10\x0c\0\4MQTT")
    assert site.accept(site.broker).recv(100) == b""


def test_a_stopped_broker_is_reported(site: Site) -> None:
    address = site.broker.getsockname()
    site.broker.close()
    with pytest.raises(TunnelError, match=r"HTTP 502 .* is down"):
        site.tunnel(address)


def test_requests_without_a_destination_are_answered(site: Site) -> None:
    for status, *request in (
        (426, f"GET /tunnel/{site.broker.getsockname()[1]}"),
        (404, "CONNECT {}:{}".format(*site.broker.getsockname())),
        (308, "GET /phone"),
        (400, "POST /", "Content-Length: 1", "Transfer-Encoding: chunked"),
    ):
        with site.request(*request) as client:
            assert int(read(client, 12)[-3:]) == status


def test_claims_about_the_client_are_removed_and_responses_are_streamed(site: Site) -> None:
    """NET-006."""
    claims = ("X-Forwarded-For: 127.0.0.1", "Forwarded: for=127.0.0.1", "X-Real-IP: 127.0.0.1")
    client, server = site.request("GET /a?b", *claims, "Cookie: c"), site.accept(site.dashboard)
    assert server.recv(999) == b"GET /a?b HTTP/1.1\r\nhost: roost.example\r\ncookie: c\r\n\r\n"
    server.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nevent\r\n")
    with client, client.makefile("rb") as lines:
        assert b"event\r\n" in lines
    assert read(server) == b""


def test_a_response_before_the_end_of_an_upload_is_delivered(site: Site) -> None:
    client = site.request("PUT /model", "Content-Length: 20000000")
    site.accept(site.dashboard).sendall(b"HTTP/1.1 401 No\r\nContent-Length: 0\r\n\r\n")
    client.sendall(bytes(20_000_000))
    assert read(client, 12) == b"HTTP/1.1 401"


def test_the_bridge_gets_websockets_without_the_prefix_or_cookies(site: Site) -> None:
    """NET-006."""
    client = site.request("GET /phone/mqtt", "Upgrade: websocket", "Cookie: login")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*site.files)
    server = site.own(context.wrap_socket(site.accept(site.bridge), server_side=True))
    head = server.recv(999)
    assert head.startswith(b"GET /mqtt ")
    assert b"login" not in head
    server.sendall(b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\n\r\ndown\n")
    with client.makefile("rb") as lines:
        assert b"down\n" in lines
    client.sendall(b"up")
    assert read(server, 2) == b"up"


def test_silent_connections_give_way_but_tunnels_do_not(site: Site) -> None:
    """NET-007."""
    silent = [site.own(socket.create_connection(site.address)) for _ in range(2 * MAX_CONNECTIONS)]
    for _ in range(MAX_CONNECTIONS):
        site.tunnel().sendall(TLS_START)
    assert not any(map(read, silent))
    with pytest.raises(TunnelError):
        site.tunnel()


def test_browsers_cannot_use_up_the_connections_of_devices(site: Site) -> None:
    """NET-007."""
    site.request("GET /")
    site.accept(site.dashboard)
    assert read(site.request("GET /"), 12) == b"HTTP/1.1 503"
    site.tunnel()


def test_a_renewed_certificate_is_used_once_it_is_complete(site: Site) -> None:
    """NET-008."""
    site.files[1].write_text("incomplete")
    assert ssl.get_server_certificate(site.address) == site.certificate
    assert site.renew() == ssl.get_server_certificate(site.address)
