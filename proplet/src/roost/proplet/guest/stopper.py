"""Stopping a run from another thread, immediately or after a grace period."""

import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager


class Stopper:
    """A handle for stopping a running guest or program from another thread.

    Attributes:
        stopped: Whether the run must be killed now.
        is_requested: Whether a stop was requested, including one whose grace period is not over.
    """

    def __init__(self) -> None:
        self._event = -1  # without an eventfd, callers poll ``stopped``
        if sys.platform == "linux":
            self._event = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self.stopped = self.is_requested = False
        self._notifiers: list[Callable[[], None]] = []
        self._lock = threading.Lock()

    def stop(self) -> None:
        """Kill the run now, or as soon as it starts."""
        self.stopped = self.is_requested = True
        if sys.platform == "linux":
            os.eventfd_write(self._event, 1)

    def terminate(self, grace_s: float) -> None:
        """Ask the run to exit, and kill it after `grace_s`, or now if it cannot be asked."""
        with self._lock:
            if not self._notifiers:
                self.stop()
                return
            was_requested, self.is_requested = self.is_requested, True
            for notify in () if was_requested else reversed(self._notifiers):
                notify()
        timer = threading.Timer(grace_s, self.stop)
        timer.daemon = True
        timer.start()

    @contextmanager
    def on_terminate(self, notify: Callable[[], None] | None) -> Iterator[None]:
        """Register a way to ask the run to exit, if any. The innermost one is called first."""
        if notify is None:
            yield
            return
        with self._lock:
            self._notifiers.append(notify)
            if self.is_requested:
                notify()
        try:
            yield
        finally:
            with self._lock:
                self._notifiers.remove(notify)

    def fileno(self) -> int:
        """Return a file descriptor that becomes readable when ``stop`` is called."""
        return self._event

    def __del__(self) -> None:
        if self._event >= 0:
            os.close(self._event)
