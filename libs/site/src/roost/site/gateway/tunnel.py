"""The server's end of a tunnel: a WebSocket that carries one TLS connection."""

import asyncio
from contextlib import suppress
from http import HTTPStatus
from typing import Final

import h11
from roost.site.gateway.config import Address
from roost.site.gateway.streams import (
    SETUP_S,
    RefusalError,
    Stream,
    connect_to,
    run_until_first_exit,
)
from wsproto import ConnectionType, WSConnection
from wsproto.connection import ConnectionState
from wsproto.events import AcceptConnection, BytesMessage, CloseConnection, Ping, TextMessage
from wsproto.frame_protocol import CloseReason
from wsproto.utilities import RemoteProtocolError

_TLS_HANDSHAKE: Final = 0x16


async def serve_tunnel(client: Stream, request: h11.Request, name: str, address: Address) -> None:
    """Accept a WebSocket and relay it to a TLS listener until either side closes.

    Raises:
        RefusalError: If the request is not a WebSocket upgrade, or the listener is unreachable.
    """
    websocket = WSConnection(ConnectionType.SERVER)
    try:
        websocket.receive_data(h11.Connection(h11.CLIENT).send(request))
    except (RemoteProtocolError, h11.ProtocolError, ValueError):
        text = "this path needs a WebSocket; proxies must forward the Upgrade header"
        raise RefusalError(HTTPStatus.UPGRADE_REQUIRED, text, ("Upgrade", "websocket")) from None
    async with connect_to(name, address) as server:
        await client.write(websocket.send(AcceptConnection()))
        with suppress(OSError):
            await run_until_first_exit(
                _upload(client, websocket, server), _download(server, websocket, client)
            )
    await client.write(websocket.send(CloseConnection(CloseReason.NORMAL_CLOSURE)))


async def _upload(client: Stream, websocket: WSConnection, server: Stream) -> None:
    """Forward the client's bytes. wsproto yields partial frames, so no frame is buffered whole."""
    async with asyncio.timeout(SETUP_S) as first_byte:
        while data := await client.read():
            websocket.receive_data(data)
            for event in websocket.events():
                if isinstance(event, BytesMessage) and event.data:
                    if first_byte.when() is not None and event.data[0] != _TLS_HANDSHAKE:
                        return
                    first_byte.reschedule(None)
                    await server.write(event.data)
                elif isinstance(event, Ping):
                    await client.write(websocket.send(event.response()))
                elif isinstance(event, CloseConnection | TextMessage):
                    return


async def _download(server: Stream, websocket: WSConnection, client: Stream) -> None:
    while (data := await server.read()) and websocket.state is ConnectionState.OPEN:
        await client.write(websocket.send(BytesMessage(data)))
