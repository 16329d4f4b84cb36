"""The gateway's connections, with bounded buffers and deadlines."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from typing import Any, Final

import h11
from roost.site.gateway.config import Address

CHUNK_BYTES: Final = 65_536
SETUP_S: Final = 10.0
STALL_S: Final = 300.0


class RefusalError(Exception):
    """A request that the gateway answers itself."""

    def __init__(self, status: HTTPStatus, text: str, *headers: tuple[str, str]) -> None:
        super().__init__(text)
        self.status, self.headers = status, headers


class Stream:
    """A connection to a client or a destination."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        writer.transport.set_write_buffer_limits(CHUNK_BYTES)

    async def read(self) -> bytes:
        """Return the next chunk, or no bytes at the end of the stream."""
        return await self._reader.read(CHUNK_BYTES)

    async def read_event(self, http: h11.Connection) -> object:
        """Return the next part of an HTTP message."""
        while (event := http.next_event()) is h11.NEED_DATA:
            http.receive_data(await self.read())
        return event

    async def write(self, data: bytes | bytearray | None) -> None:
        """Send data, and wait while the peer is behind."""
        if self._writer.is_closing():
            raise ConnectionResetError
        self._writer.write(data or b"")
        async with asyncio.timeout(STALL_S):
            await self._writer.drain()

    async def discard_input(self) -> None:
        """Read until the peer closes the connection."""
        while await self.read():
            pass

    async def close(self) -> None:
        """Deliver buffered data, within a deadline, and close the connection."""
        try:
            with suppress(OSError):
                if not self._writer.is_closing():
                    self._writer.close()
                async with asyncio.timeout(SETUP_S):
                    await self._writer.wait_closed()
        finally:
            self.abort()

    def abort(self) -> None:
        """Close the connection immediately."""
        with suppress(AttributeError):  # Python 3.11 raises it for a closed TLS transport.
            self._writer.transport.abort()


@asynccontextmanager
async def connect_to(
    name: str, address: Address, tls: ssl.SSLContext | None = None
) -> AsyncIterator[Stream]:
    """Connect to a destination until the block ends.

    Raises:
        RefusalError: If it is unreachable.
    """
    try:
        async with asyncio.timeout(SETUP_S):
            stream = Stream(*await asyncio.open_connection(*address, ssl=tls, limit=CHUNK_BYTES))
    except OSError as error:
        raise RefusalError(HTTPStatus.BAD_GATEWAY, f"{name} is not running") from error
    try:
        yield stream
    finally:
        await stream.close()


async def run_until_first_exit(*directions: Coroutine[Any, Any, None]) -> None:
    """Run coroutines until one returns or raises, and cancel the others."""
    tasks = [asyncio.create_task(direction) for direction in directions]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for task in done:
        task.result()
