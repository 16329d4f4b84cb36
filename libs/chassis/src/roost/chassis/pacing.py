"""The flow control of a transfer: a window that adapts to the link."""

import math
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
RATE_MEMORY_S: Final = 60.0
"""How long a transfer's rate is assumed to hold for the next transfer."""
_SAMPLE_BYTES: Final = 1_000_000
"""The bytes after which a transfer's rate is no longer just a rate limiter's first burst."""
_FAST_WINDOW_BYTES: Final = 2_000_000


class LinkRate:
    """The latest measured rate in one direction of a connection, from which a transfer starts.

    A transfer of a few megabytes would otherwise be over before its window has grown.
    """

    def __init__(self) -> None:
        """Start with an unknown rate."""
        self.forget()

    def forget(self) -> None:
        """Discard the rate, because a new connection may use another network."""
        self._sample = (0.0, -math.inf)

    def record(self, bytes_per_s: float, now: float) -> None:
        """Replace the rate. Times are in seconds on a monotonic clock."""
        self._sample = (bytes_per_s, now)

    def initial_window(self, now: float) -> int:
        """Return the bytes that a new transfer may have in flight: half a second's worth."""
        bytes_per_s, measured_at = self._sample
        expected = bytes_per_s * HORIZON_S / _MAX_GAIN if now < measured_at + RATE_MEMORY_S else 0
        return min(MAX_WINDOW_BYTES, max(INITIAL_WINDOW_BYTES, int(expected)))

    def is_fast(self, now: float) -> bool:
        """Return whether messages of a megabyte would hardly delay other messages."""
        return self.initial_window(now) >= _FAST_WINDOW_BYTES


class Window:
    """A limit on the bytes in flight: roughly what the link delivered in the last two seconds.

    It grows with each round trip until the link is full, and shrinks if the link slows down.
    """

    def __init__(self, now: float, link: LinkRate | None = None) -> None:
        """Start from a link's rate, and update it. Times are in seconds on a monotonic clock."""
        self._started_at, self._link = now, link or LinkRate()
        self._initial_bytes = self._link.initial_window(now)
        self._recent_bytes = 0
        self._recent_since = now  # When the link began to carry the recent bytes.
        self._arrivals: deque[tuple[float, int]] = deque()

    def record(self, size: int, now: float) -> None:
        """Record that bytes were delivered."""
        self._arrivals.append((now, size))
        self._recent_bytes += size
        self._expire(now)
        elapsed_s = now - self._recent_since
        if elapsed_s >= HORIZON_S or (elapsed_s > 0 and self._recent_bytes >= _SAMPLE_BYTES):
            self._link.record(self._recent_bytes / elapsed_s, now)

    def _expire(self, now: float) -> None:
        while self._arrivals and self._arrivals[0][0] < now - HORIZON_S:
            self._recent_since, size = self._arrivals.popleft()
            self._recent_bytes -= size

    def size(self, now: float) -> int:
        """Return the number of bytes that may be in flight."""
        self._expire(now)
        elapsed_s = now - self._started_at
        if elapsed_s >= HORIZON_S:
            return min(MAX_WINDOW_BYTES, MIN_WINDOW_BYTES + self._recent_bytes)
        # Extrapolate, but not far: a rate limiter lets the first bytes through in a burst.
        expected = self._recent_bytes * HORIZON_S / max(elapsed_s, HORIZON_S / _MAX_GAIN)
        return min(MAX_WINDOW_BYTES, max(self._initial_bytes, int(expected)))

    @property
    def is_local(self) -> bool:
        """Whether the link is so fast that the cost per message matters more than latency."""
        return self._recent_bytes > _LOCAL_BYTES_PER_S * HORIZON_S
