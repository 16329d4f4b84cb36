"""The flow control of a transfer: a window that adapts to the link."""

from collections import deque
from typing import Final

MIN_WINDOW_BYTES: Final = 32_768
INITIAL_WINDOW_BYTES: Final = 131_072
MAX_WINDOW_BYTES: Final = 4 * 1024**2
"""The most that one transfer makes the broker hold."""
HORIZON_S: Final = 2.0
"""Roughly how long other messages wait behind a transfer that saturates the link."""
_MAX_GAIN: Final = 4
_LOCAL_BYTES_PER_S: Final = 16_000_000


class Window:
    """A limit on the bytes in flight: roughly what the link delivered in the last two seconds.

    It grows with each round trip until the link is full, and shrinks if the link slows down.
    """

    def __init__(self, now: float) -> None:
        """Start with the initial window. Times are in seconds on a monotonic clock."""
        self._started_at = now
        self._recent_bytes = 0
        self._arrivals: deque[tuple[float, int]] = deque()

    def record(self, size: int, now: float) -> None:
        """Record that bytes were delivered."""
        self._arrivals.append((now, size))
        self._recent_bytes += size

    def size(self, now: float) -> int:
        """Return the number of bytes that may be in flight."""
        while self._arrivals and self._arrivals[0][0] < now - HORIZON_S:
            self._recent_bytes -= self._arrivals.popleft()[1]
        elapsed_s = now - self._started_at
        if elapsed_s >= HORIZON_S:
            return min(MAX_WINDOW_BYTES, MIN_WINDOW_BYTES + self._recent_bytes)
        # Extrapolate, but not far: a rate limiter lets the first bytes through in a burst.
        expected = self._recent_bytes * HORIZON_S / max(elapsed_s, HORIZON_S / _MAX_GAIN)
        return min(MAX_WINDOW_BYTES, max(INITIAL_WINDOW_BYTES, int(expected)))

    @property
    def is_local(self) -> bool:
        """Whether the link is so fast that the cost per message matters more than latency."""
        return self._recent_bytes > _LOCAL_BYTES_PER_S * HORIZON_S
