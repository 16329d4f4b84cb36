"""Reading large MQTT packets without an allocation and a copy for each TCP or TLS read."""

import socket
import ssl
from functools import cache
from typing import Final

LARGE_PACKET_BYTES: Final = 65_536
MAX_BUFFER_BYTES: Final = 1_114_112
"""The size of the reusable buffer, which holds any chunk or piece with its topic and properties."""
_KEPT_BLOCK_BYTES: Final = 4 * 1024**2


@cache
def keep_freed_buffers() -> None:
    """Make glibc reuse freed payload buffers instead of returning each one to the kernel.

    Otherwise page faults take a third of a transfer's CPU time. Freeing one large block raises the
    allocator's dynamic thresholds to its size (see ``M_MMAP_THRESHOLD`` in mallopt(3)).
    """
    bytes(_KEPT_BLOCK_BYTES)


class PacketBuffer:
    """A reusable buffer for the body of one large packet at a time, allocated on first use."""

    def __init__(self) -> None:
        self._buffer = memoryview(b"")

    def receive(self, sock: socket.socket, filled: int, size: int, head: memoryview) -> int:
        """Read as much of a body as is available, and return how many bytes the buffer now holds.

        Args:
            sock: A non-blocking socket.
            filled: The number of bytes that earlier calls read.
            size: The size of the body.
            head: The next bytes of the body, if they were already read from the socket.

        Raises:
            OSError: If the connection is lost.
        """
        if not self._buffer:
            keep_freed_buffers()
            self._buffer = memoryview(bytearray(MAX_BUFFER_BYTES))
        self._buffer[filled : filled + len(head)] = head
        filled += len(head)
        try:
            while filled < size:
                count = sock.recv_into(self._buffer[filled:size])
                if not count:
                    raise ConnectionResetError("the broker closed the connection")
                filled += count
        except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            pass
        return filled

    def view(self, size: int) -> memoryview:
        """Return a complete body, which is valid until the next call of ``receive``."""
        return self._buffer[:size]
