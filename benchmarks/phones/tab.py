"""The memory of a browser's content process, as Linux reports it."""

from contextlib import suppress
from pathlib import Path

import psutil

_MARKERS = ("WebKitWebProcess", "--type=renderer")


class Tab:
    """The largest content process of the browser that this process started.

    Chromium also resets the peak at times, so only its maximum over several rounds is meaningful.

    Attributes:
        idle_mb: Its resident memory when this object was created.
    """

    def __init__(self) -> None:
        """Find the process, and reset its peak."""
        sizes = {}
        for process in psutil.Process().children(recursive=True):
            with suppress(psutil.Error):
                if any(marker in " ".join(process.cmdline()) for marker in _MARKERS):
                    sizes[process.memory_info().rss] = process.pid
        self._folder = Path(f"/proc/{sizes[max(sizes)]}")
        self.idle_mb = max(sizes) / 1e6
        self._idle_file_mb = self._read_mb("RssFile")
        self.take_peak_mb()

    def take_peak_mb(self) -> float:
        """Return the peak resident memory since the last call.

        Library pages that Linux has reclaimed still count, because their loss would hide growth.
        """
        peak_mb = self._read_mb("VmHWM") + max(0, self._idle_file_mb - self._read_mb("RssFile"))
        (self._folder / "clear_refs").write_text("5")
        return peak_mb

    def _read_mb(self, field: str) -> float:
        status = (self._folder / "status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) * 1024 / 1e6
