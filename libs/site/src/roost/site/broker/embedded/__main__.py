"""The embedded broker's process: `python -m roost.site.broker.embedded FILE.toml`."""

import asyncio
import logging
import socket
import sys
import tomllib
from contextlib import suppress
from pathlib import Path
from typing import Final, cast

from roost.chassis.clock import boot_time
from roost.site.broker.embedded.connection import Connection
from roost.site.broker.embedded.router import Router

HOST: Final = "127.0.0.1"
_TICK_S: Final = 0.5
_READ_BYTES: Final = 1024 * 1024


class _ClientProtocol(asyncio.BufferedProtocol):
    """The socket of one client. All clients read into the same buffer."""

    def __init__(self, router: Router, buffer: memoryview) -> None:
        self._router, self._buffer = router, buffer

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = transport.get_extra_info("socket")
        self._connection = Connection(self._router, cast("asyncio.Transport", transport))

    def get_buffer(self, _size_hint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, size: int) -> None:
        self._connection.receive(self._buffer[:size])

    def resume_writing(self) -> None:
        self._connection.flush()

    def eof_received(self) -> None:
        self.connection_lost(None)

    def connection_lost(self, error: Exception | None) -> None:
        if isinstance(error, ConnectionError):
            # asyncio stops reading when a write fails, but the client's last packets may be unread.
            with suppress(OSError), self._socket.dup() as remainder:
                while size := remainder.recv_into(self._buffer):
                    self.buffer_updated(size)
        self._connection.close()
        self._router.flush()


async def serve(port: int) -> None:
    """Run the broker until the process is signalled."""
    router, buffer = Router(boot_time), memoryview(bytearray(_READ_BYTES))
    server = await asyncio.get_running_loop().create_server(
        lambda: _ClientProtocol(router, buffer), HOST, port, backlog=socket.SOMAXCONN
    )
    while server.is_serving():
        await asyncio.sleep(_TICK_S)
        router.tick()


def main() -> None:
    """Serve the port that the configuration file names."""
    port = tomllib.loads(Path(sys.argv[1]).read_text(encoding="utf-8"))["port"]
    logging.basicConfig(level=logging.WARNING, format="%(levelname)s: %(message)s")
    try:
        asyncio.run(serve(port))
    except OSError as error:
        sys.exit(f"cannot listen on {HOST}:{port}: {error}")
    except KeyboardInterrupt:
        pass


if __name__ == "__main__":
    main()
