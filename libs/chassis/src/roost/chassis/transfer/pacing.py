"""The flow control of a download: a window that adapts to the link."""

from collections import deque
from typing import Final

MIN_WINDOW_BYTES: Final = 32_768
INITIAL_WINDOW_BYTES: Final = 131_072
MAX_WINDOW_BYTES: Final = 4 * 1024**2
"""The most that one download makes the broker hold."""
HORIZON_S: Final = 2.0
"""Roughly how long other messages wait behind a download that saturates the link."""


class Window:
    """A limit on the bytes requested but not yet received: what arrived in the last two seconds.

    It doubles with each round trip until the link is full, and shrinks if the link slows down.
    """

    def __init__(self, now: float) -> None:
        """Start with the initial window. Times are in seconds on a monotonic clock."""
        self._recent_bytes = INITIAL_WINDOW_BYTES - MIN_WINDOW_BYTES
        self._arrivals = deque([(now, self._recent_bytes)])

    def record(self, size: int, now: float) -> None:
        """Record that bytes arrived."""
        self._arrivals.append((now, size))
        self._recent_bytes += size

    def size(self, now: float) -> int:
        """Return the number of bytes that may be outstanding."""
        while self._arrivals and self._arrivals[0][0] < now - HORIZON_S:
            self._recent_bytes -= self._arrivals.popleft()[1]
        return min(MAX_WINDOW_BYTES, MIN_WINDOW_BYTES + self._recent_bytes)
