"""The heartbeat file, through which a job on another host learns that it must exit (PROJ-084).

The file holds a counter. The job compares only its content, because the two hosts' clocks differ,
and opens it for each read, which makes NFS bypass its caches.
"""

from __future__ import annotations

import time

INTERVAL_S = 0.5
_STOP = b"stop"
_WIDTH = 20


class HeartbeatWriter:
    """The proplet's side of a heartbeat file."""

    def __init__(self, path: str) -> None:
        self._path, self._count, self._due_at = path, 0, 0.0

    def beat(self) -> None:
        """Advance the counter, unless that was done very recently."""
        if (now := time.monotonic()) >= self._due_at:
            self._count, self._due_at = self._count + 1, now + INTERVAL_S / 2
            self._write(b"%d" % self._count)

    def request_stop(self) -> None:
        """Tell the job to exit."""
        self._write(_STOP)

    def _write(self, content: bytes) -> None:
        try:  # Overwriting in place also works on a full disk.
            with open(self._path, "r+b") as file:  # noqa: PTH123
                file.write(content.ljust(_WIDTH))
        except OSError:
            return


class HeartbeatReader:
    """The job's side of a heartbeat file.

    It counts reads instead of time, so a file server's outage or a suspended job is no timeout.
    """

    def __init__(self, path: str, stale_s: float) -> None:
        self._path, self._stale_s = path, stale_s
        self._last, self._unchanged = b"", 0

    def find_stop_reason(self) -> str | None:
        """Read the file, and return why the job must exit, or None. Call it every `INTERVAL_S`."""
        try:
            with open(self._path, "rb") as file:  # noqa: PTH123
                content = file.read(_WIDTH)
        except FileNotFoundError:
            return "its task was removed"
        except OSError:
            content = self._last
        if content.startswith(_STOP):
            return "its task was stopped"
        self._last, self._unchanged = content, self._unchanged + 1 if content == self._last else 0
        if self._unchanged * INTERVAL_S >= self._stale_s:
            return f"its proplet sent no heartbeat for {self._stale_s:g} s"
        return None
