"""Repetition of an idempotent request whose answer is not retained (WIRE-085)."""

import queue
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from roost.chassis.received_message import ReceivedMessage

FIRST_DELAY_S: Final = 2.0
_SLOW_LINK_BYTES_PER_S: Final = 10_000


class Repetition:
    """A request that is sent again, with doubling delays, while its sender reads an inbox."""

    def __init__(self, send: Callable[[], None], size: int = 0) -> None:
        """Schedule the first repetition, allowing a slow link the time to carry `size` bytes."""
        delay_s = FIRST_DELAY_S + size / _SLOW_LINK_BYTES_PER_S
        self._send, self._delay_s = send, delay_s
        self._due_at = time.monotonic() + delay_s

    def read(
        self, inbox: queue.SimpleQueue[ReceivedMessage], timeout_s: float
    ) -> ReceivedMessage | None:
        """Return the next message, or None on timeout."""
        deadline = time.monotonic() + timeout_s
        while True:
            with suppress(queue.Empty):
                return inbox.get(timeout=max(0.0, min(deadline, self._due_at) - time.monotonic()))
            if time.monotonic() >= deadline:
                return None
            self._send()
            self._delay_s *= 2
            self._due_at = time.monotonic() + self._delay_s
