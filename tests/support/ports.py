"""Ports for test servers, outside the kernel's ephemeral range.

A port that was free when it was asked for may be another's by the time that its server begins:
a server of a test that runs beside, or the near end of a connection. So these lie below the
kernel's own (32768 and more, ip(7)), and each of pytest's processes has some for itself.

Other runs have the same ones: until a server listens on a port, a datagram socket there tells them
that it is taken.
"""

import os
import socket
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from typing import Final

from tests.support.waiting import wait_until

_FIRST: Final = 10_100
"""Browsers go to no port 10080, whatever listens there."""
_EACH: Final = 1_400
_WORKERS: Final = 16
_ROW: Final = 4


def _rows() -> Iterator[int]:
    """Yield numbers of this process, over and over; several runs begin at different ones."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % _WORKERS
    for number in count(os.getpid()):
        yield _FIRST + worker * _EACH + number * _ROW % _EACH


_ROWS: Final = _rows()
_HELD: Final = deque[int]()
_HELD_MAX: Final = 50


def free_port(others: int = 0) -> int:
    """Return a free port, followed by up to three more free ports on request."""
    for _ in range(_EACH // _ROW):
        first = next(_ROWS)
        if _hold(first) and all(_is_free(port) for port in range(first, first + 1 + others)):
            return first
    raise AssertionError("no port is free")


def is_open(host: str, port: int) -> bool:
    """Return whether a port accepts connections."""
    with suppress(OSError), socket.create_connection((host, port), timeout=0.5):
        return True
    return False


def wait_open(host: str, port: int, timeout_s: float) -> bool:
    """Wait until something accepts connections there; False if nothing did in time."""
    try:
        return wait_until(lambda: is_open(host, port), deadline_s=timeout_s, max_pause_s=0.05)
    except AssertionError:
        return False


def _hold(port: int) -> bool:
    """Take a port from other runs, until this one has asked for many others."""
    held = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        held.bind(("127.0.0.1", port))
    except OSError:
        held.close()
        return False
    _HELD.append(held.detach())  # the process's end closes it, without a warning
    if len(_HELD) > _HELD_MAX:
        os.close(_HELD.popleft())
    return True


def _is_free(port: int) -> bool:
    try:
        socket.create_server(("", port)).close()
    except OSError:
        return False
    return True
