"""Detection that a stream's program has handled a message (TASK-207)."""

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Final

SILENT_HANDLING_S: Final = 30.0
"""A program that prints nothing has handled a message if it outlives it by this many seconds."""


class FirstMessageWatch(AbstractContextManager["FirstMessageWatch"]):
    """A watch that calls back once per run, when the program has handled a message.

    All runs of an attempt share it, and each run ends its context. Lines that a program prints
    without input, such as a banner, do not count, even if a message is waiting in a later run.
    """

    def __init__(self, on_handled: Callable[[], None] = lambda: None) -> None:
        """Start with a program that has received no message."""
        self._on_handled = on_handled
        self._lock = threading.Lock()
        self._timer: threading.Timer | None = None
        self._is_reported = False
        self._lines = self._banner_lines = 0

    def __exit__(self, *_: object) -> None:
        with self._lock:
            if self._timer is not None:
                self._timer.cancel()
            self._timer, self._is_reported, self._lines = None, False, 0

    def record_input(self) -> None:
        """Record that a message is being passed to the program."""
        with self._lock:
            if self._timer is None:
                self._timer = threading.Timer(SILENT_HANDLING_S, self._on_survived)
                self._timer.daemon = True
                self._timer.start()

    def record_output(self, lines: int) -> None:
        """Record that the program has printed lines."""
        with self._lock:
            self._lines += lines
            if self._timer is None:
                self._banner_lines = max(self._banner_lines, self._lines)
            elif self._lines > self._banner_lines:
                self._timer.cancel()
                self._report()

    def _on_survived(self) -> None:
        with self._lock:
            if self._timer is threading.current_thread():  # Otherwise its run has ended.
                self._report()

    def _report(self) -> None:
        if not self._is_reported:
            self._is_reported = True
            self._on_handled()
