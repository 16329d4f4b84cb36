"""A paho callback that closes a connection without triggering its last will."""

import select
import ssl
import time
from contextlib import suppress
from typing import Any, Final

_CLOSE_TIMEOUT_S: Final = 2.0
_DISCARD_BYTES: Final = 65_536


def await_broker_close(_client: object, _userdata: object, sock: Any) -> None:
    """Discard incoming data after a DISCONNECT until the broker closes, or for two seconds.

    Closing a socket with unread data resets the connection. The broker may then never read the
    DISCONNECT, and publishes the last will.
    """
    deadline = time.monotonic() + _CLOSE_TIMEOUT_S
    with suppress(OSError, ValueError):  # `select` rejects a very high descriptor.
        while (left_s := deadline - time.monotonic()) > 0:
            try:
                if not sock.recv(_DISCARD_BYTES):
                    return
            except (BlockingIOError, ssl.SSLWantReadError):
                select.select([sock], [], [], left_s)
