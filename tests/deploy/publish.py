"""Opens a container's port on the machine: `python publish.py ADDRESS PORT HOST PORT`.

Docker does this for each line of a service's `ports`.
"""

from __future__ import annotations

import asyncio
import sys

_PIECE = 65_536


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Relay data until the end of the stream."""
    try:
        while piece := await reader.read(_PIECE):
            writer.write(piece)
            await writer.drain()
    except OSError:  # one of the two is gone
        return
    finally:
        writer.close()


async def main(address: str, port: int, host: str, inner: int) -> None:
    """Serve for ever."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            there = await asyncio.open_connection(host, inner)
        except OSError:  # the container does not listen
            writer.close()
            return
        await asyncio.gather(copy(reader, there[1]), copy(there[0], writer))

    server = await asyncio.start_server(serve, address, port)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], int(sys.argv[2]), sys.argv[3], int(sys.argv[4])))
