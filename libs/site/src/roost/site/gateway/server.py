"""Accepts a bounded number of connections on the public port, and reads one request from each."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from http import HTTPStatus
from typing import Final

import h11
from roost.chassis.logs import get_logger
from roost.site.gateway.certificate import PublicCertificate
from roost.site.gateway.config import GatewayConfig
from roost.site.gateway.routing import Router
from roost.site.gateway.streams import CHUNK_BYTES, SETUP_S, RefusalError, Stream

_RETRY_S: Final = 0.1
_WARNING_INTERVAL_S: Final = 60.0


class Gateway:
    """The server of the public port."""

    def __init__(
        self, config: GatewayConfig, now: Callable[[], datetime], max_connections: int
    ) -> None:
        """Load the certificate. `max_connections` includes unfinished TLS handshakes."""
        self._now, self._max_connections = now, max_connections
        # The other three quarters are reserved for devices.
        self._router = Router(config, max_web_requests=max(1, max_connections // 4))
        self._certificate = PublicCertificate(config, now()) if config.uses_tls else None
        self._connections: set[asyncio.Task[None]] = set()
        self._awaiting_request: dict[socket.socket, asyncio.Task[None]] = {}
        self._next_warning = 0.0

    async def serve(self, listener: socket.socket) -> None:
        """Serve a listening socket until cancelled."""
        listener.settimeout(0)
        while True:
            try:
                connection, peer = await asyncio.get_running_loop().sock_accept(listener)
            except OSError as error:
                self._warn(f"cannot accept a connection: {error}")
                await asyncio.sleep(_RETRY_S)
                continue
            if await self._make_room():
                task = asyncio.create_task(self._serve_connection(connection, peer[0]))
                self._connections.add(task)
                self._awaiting_request[connection] = task
                task.add_done_callback(partial(self._release, connection))
            else:
                connection.close()
            await asyncio.sleep(0)  # A full accept queue must not starve open connections.

    async def _make_room(self) -> bool:
        """Return whether a connection fits, dropping the oldest silent one if necessary."""
        if len(self._connections) < self._max_connections:
            return True
        self._warn(f"the public port has reached its limit of {self._max_connections} connections")
        oldest = next(iter(self._awaiting_request.values()), None)
        if oldest is None:
            return False
        oldest.cancel()
        await asyncio.wait([oldest])
        return True

    def _release(self, connection: socket.socket, task: asyncio.Task[None]) -> None:
        self._connections.discard(task)
        self._awaiting_request.pop(connection, None)

    def _warn(self, why: str) -> None:
        if (now := asyncio.get_running_loop().time()) >= self._next_warning:
            self._next_warning = now + _WARNING_INTERVAL_S
            get_logger().warning("gateway.overloaded", why=why)

    async def _serve_connection(self, connection: socket.socket, peer: str) -> None:
        with suppress(OSError, h11.ProtocolError):  # The client has gone, or does not use HTTP.
            client = await self._open_stream(connection)
            try:
                http = h11.Connection(h11.SERVER, max_incomplete_event_size=CHUNK_BYTES)
                async with asyncio.timeout(SETUP_S):
                    request = await client.read_event(http)
                del self._awaiting_request[connection]
                if isinstance(request, h11.Request):
                    await self._respond(client, http, request, peer)
                await client.close()
            finally:
                client.abort()

    async def _open_stream(self, connection: socket.socket) -> Stream:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(CHUNK_BYTES)
        tls = self._certificate.context(self._now()) if self._certificate else None
        transport, protocol = await loop.connect_accepted_socket(
            lambda: asyncio.StreamReaderProtocol(reader),
            connection,
            ssl=tls,
            ssl_handshake_timeout=SETUP_S if tls else None,
        )
        return Stream(reader, asyncio.StreamWriter(transport, protocol, reader, loop))

    async def _respond(
        self, client: Stream, http: h11.Connection, request: h11.Request, peer: str
    ) -> None:
        try:
            await self._router.serve(client, http, request, peer)
        except RefusalError as refusal:
            await _refuse(client, http, request, refusal)
        except h11.RemoteProtocolError:
            if http.our_state is not h11.SEND_RESPONSE:
                raise
            failure = RefusalError(HTTPStatus.BAD_GATEWAY, "the request was interrupted")
            await _refuse(client, http, request, failure)
        if http.their_state is h11.SEND_BODY:  # A tunnel, or a request that was answered early.
            # Closing with unread input would reset the connection and lose the last response.
            with suppress(TimeoutError):
                async with asyncio.timeout(SETUP_S):
                    await client.discard_input()


async def _refuse(
    client: Stream, http: h11.Connection, request: h11.Request, refusal: RefusalError
) -> None:
    body, status = f"{refusal}\n".encode(), refusal.status
    headers = [
        ("Content-Type", "text/plain"),
        ("Content-Length", str(len(body))),
        ("Connection", "close"),
        *refusal.headers,
    ]
    head = http.send(h11.Response(status_code=status, reason=status.phrase, headers=headers))
    await client.write(head if request.method == b"HEAD" else head + body)
