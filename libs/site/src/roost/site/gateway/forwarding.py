"""Streams one HTTP request to the dashboard or the phone bridge, and its response back."""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import Final

import h11
from roost.site.gateway.streams import STALL_S, Stream, run_until_first_exit

_REPLACED: Final = (b"host", b"connection", b"keep-alive", b"upgrade", b"forwarded", b"x-real-ip")
_UNTRUSTED_PREFIXES: Final = (b"x-forwarded-", b"proxy-")


def rewrite_request(
    request: h11.Request, host: str, target: bytes, *, omit: Collection[bytes] = ()
) -> h11.Request:
    """Address a request to the public host, and drop its claims about the client's address."""
    headers = [(b"host", host.encode())] + [
        (name, value)
        for name, value in request.headers
        if name not in (*_REPLACED, *omit) and not name.startswith(_UNTRUSTED_PREFIXES)
    ]
    if (
        b"upgrade" not in omit
        and dict(request.headers).get(b"upgrade", b"").lower() == b"websocket"
    ):
        headers += [(b"connection", b"upgrade"), (b"upgrade", b"websocket")]
    return h11.Request(method=request.method, target=target, headers=headers)


class Exchange:
    """One request and its response, after which the connection closes or becomes a WebSocket."""

    def __init__(self, client: Stream, incoming: h11.Connection, server: Stream) -> None:
        """Take the client's connection, with its parser after the request's head."""
        self._client, self._incoming = client, incoming
        self._server, self._outgoing = server, h11.Connection(h11.CLIENT)

    async def run(self, request: h11.Request) -> None:
        """Forward a request until its response ends or the client disconnects."""
        await self._server.write(self._outgoing.send(request))
        await run_until_first_exit(self._send_body(), self._return_response())
        if self._incoming.our_state is h11.SWITCHED_PROTOCOL:
            await self._client.write(self._outgoing.trailing_data[0])
            await run_until_first_exit(
                _copy(self._client, self._server), _copy(self._server, self._client)
            )

    async def _send_body(self) -> None:
        while self._incoming.their_state is h11.SEND_BODY:
            async with asyncio.timeout(STALL_S):
                event = await self._client.read_event(self._incoming)
            assert isinstance(event, h11.Data | h11.EndOfMessage)
            with suppress(ConnectionError):  # The server may have responded early.
                await self._server.write(self._outgoing.send(event))
        await self._client.discard_input()

    async def _return_response(self) -> None:
        while self._incoming.our_state in (h11.SEND_RESPONSE, h11.SEND_BODY):
            event = await self._server.read_event(self._outgoing)
            if isinstance(event, h11.Response):
                headers = [*event.headers, (b"connection", b"close"), (b"x-accel-buffering", b"no")]
                event = h11.Response(
                    status_code=event.status_code, reason=event.reason, headers=headers
                )
            assert isinstance(event, h11.Event)
            await self._client.write(self._incoming.send(event))


async def _copy(source: Stream, destination: Stream) -> None:
    while data := await source.read():
        await destination.write(data)
