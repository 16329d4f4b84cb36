"""Early writeback: writing a large file to disk while the rest of it is still being produced."""

import sys
from collections.abc import Callable
from functools import cache
from typing import BinaryIO, Final

STEP_BYTES: Final = 1_900_000
_SYNC_FILE_RANGE_WRITE: Final = 2


class Writeback:
    """A writer for a file that will be synced, which makes that sync short.

    Otherwise the kernel leaves the disk idle until the sync. This is only a hint, and only on
    Linux: it makes nothing durable, and write errors are still reported by the sync.
    """

    def __init__(self, file: BinaryIO) -> None:
        """Write to an open file."""
        self._file, self._pending_bytes = file, 0

    def write(self, data: bytes | memoryview) -> None:
        """Write bytes at the file's position, and start the disk write once enough are pending."""
        self._pending_bytes += self._file.write(data)
        if self._pending_bytes >= STEP_BYTES:
            self._pending_bytes = 0
            self._file.flush()
            _load_hint()(self._file.fileno())


@cache
def _load_hint() -> Callable[[int], object]:
    """Return a function that starts writing a file descriptor's dirty pages, without waiting."""
    if sys.platform != "linux":
        return lambda _descriptor: None
    try:
        from ctypes import CDLL, c_int64  # noqa: PLC0415 - most processes never need it

        sync_file_range = CDLL(None).sync_file_range
    except (ImportError, OSError, AttributeError):
        return lambda _descriptor: None
    whole_file = c_int64(0), c_int64(0)
    return lambda descriptor: sync_file_range(descriptor, *whole_file, _SYNC_FILE_RANGE_WRITE)
