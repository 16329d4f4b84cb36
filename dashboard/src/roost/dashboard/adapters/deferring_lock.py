"""A lock that postpones writes until the next read."""

import threading
from collections import deque
from collections.abc import Callable
from typing import Final

MAX_DEFERRED: Final = 256
"""The number of writes that run together. It bounds their memory and a reader's wait."""


class DeferringLock:
    """A lock that runs all deferred writes, in order, whenever it is acquired.

    Writes cost less CPU together than one by one, because the processor's caches stay warm.
    """

    def __init__(self) -> None:
        """Create a released lock without deferred writes."""
        self._lock = threading.Lock()
        self._writes: deque[Callable[[], None]] = deque()

    def defer(self, write: Callable[[], None]) -> None:
        """Queue a write. Do not hold the lock."""
        self._writes.append(write)
        if len(self._writes) >= MAX_DEFERRED:
            self.run_deferred()

    def run_deferred(self) -> None:
        """Run the deferred writes now. Do not hold the lock."""
        with self:
            pass

    def __enter__(self) -> None:
        self._lock.acquire()
        try:
            for _ in range(len(self._writes)):  # A flood of newer writes must not stall a reader.
                self._writes.popleft()()
        except BaseException:
            self._lock.release()
            raise

    def __exit__(self, *_error: object) -> None:
        self._lock.release()
