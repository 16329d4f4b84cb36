"""Early writeback: writing a large file to disk while the rest of it is still being produced."""

import os
import sys
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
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
        self._hint: Future[object] | None = None

    def write(self, data: bytes | memoryview) -> None:
        """Write bytes at the file's position, and start the disk write once enough are pending."""
        self._pending_bytes += self._file.write(data)
        if self._pending_bytes >= STEP_BYTES and (self._hint is None or self._hint.done()):
            self._pending_bytes = 0
            self._file.flush()
            self._hint = _submit_hint(self._file.fileno())


def _submit_hint(descriptor: int) -> Future[object] | None:
    """Start the disk write on another thread, because that blocks while the disk is busy."""
    if (start_writing := _load_sync_file_range()) is None:
        return None
    with suppress(OSError, RuntimeError):  # The process may be exiting.
        # The caller may close its descriptor at any time, and a duplicate would keep its lock.
        reopened = os.open(f"/proc/self/fd/{descriptor}", os.O_RDONLY)
        hint = _thread().submit(start_writing, reopened)
        hint.add_done_callback(lambda _hint: os.close(reopened))
        return hint
    return None


@cache
def _thread() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(1, thread_name_prefix="writeback")


@cache
def _load_sync_file_range() -> Callable[[int], object] | None:
    """Return a function that starts writing a descriptor's dirty pages, or None if unsupported."""
    if sys.platform != "linux":
        return None
    try:
        from ctypes import CDLL, c_int64  # noqa: PLC0415 - most processes never need it

        sync_file_range = CDLL(None).sync_file_range
    except (ImportError, OSError, AttributeError):
        return None
    whole_file = c_int64(0), c_int64(0)
    return lambda descriptor: sync_file_range(descriptor, *whole_file, _SYNC_FILE_RANGE_WRITE)
