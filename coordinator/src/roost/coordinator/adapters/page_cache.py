"""Reusing the page cache of aggregated updates and replaced models for the next round's files."""

import os
import sys
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

MIN_FILE_BYTES: Final = 8_000_000
_MAX_FILES: Final = 1024


class ColdFiles:
    """A thread-safe queue of files that stay on disk, but are unlikely to be read again.

    Their cached pages are freed just before a new file needs as many. In a virtual machine, writing
    to such pages is several times faster than to free ones, which the host may have reclaimed.
    """

    def __init__(self) -> None:
        """Start with no files."""
        self._paths: deque[Path] = deque(maxlen=_MAX_FILES)

    def add(self, paths: Iterable[Path]) -> None:
        """Queue files, which may be deleted at any time."""
        self._paths.extend(paths)

    def make_room(self, size: int) -> None:
        """Evict the oldest files from the page cache, until about `size` bytes are freed."""
        if sys.platform != "linux":
            return
        while size >= MIN_FILE_BYTES:
            try:
                path = self._paths.popleft()
            except IndexError:
                return
            with suppress(OSError), path.open("rb", buffering=0) as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                size -= os.fstat(file.fileno()).st_size
