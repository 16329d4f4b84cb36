"""Early writeback: sending a large output to disk while the rest of it is still being computed.

The proplet syncs every output when the task ends, and the kernel would leave the disk idle until
then. `roost.chassis.writeback` does the same for services, but `roost.train` cannot import it.
"""

import ctypes
import os
import sys
import threading
from collections.abc import Iterable
from contextlib import suppress
from typing import BinaryIO

STEP_BYTES = 8_000_000
_SYNC_FILE_RANGE_WRITE = 2


def write_blocks(file: BinaryIO, blocks: Iterable[memoryview]) -> None:
    """Write blocks to a file, without waiting for the disk. This makes nothing durable."""
    pending_bytes, hint = 0, None
    for block in blocks:
        pending_bytes += file.write(block)
        if pending_bytes >= STEP_BYTES and not (hint and hint.is_alive()):
            pending_bytes, hint = 0, _start_hint(file)


def _start_hint(file: BinaryIO) -> threading.Thread | None:
    """Start the disk write on a new thread, which blocks while the disk is busy; None if unable."""
    if sys.platform != "linux":
        return None
    with suppress(OSError):
        descriptor = os.dup(file.fileno())
        hint = threading.Thread(target=_hint_and_close, args=(descriptor,), name="writeback")
        try:
            hint.start()
        except RuntimeError:  # The process has reached its limit of threads, or is exiting.
            os.close(descriptor)
        else:
            return hint
    return None


def _hint_and_close(descriptor: int) -> None:
    with suppress(OSError, AttributeError):  # Some C libraries lack the function.
        _sync_file_range(descriptor)
    os.close(descriptor)


def _sync_file_range(descriptor: int) -> int:
    """Start writing a file's dirty pages, and return 0 if the kernel accepted the request."""
    whole_file = ctypes.c_int64(0), ctypes.c_int64(0)
    return int(ctypes.CDLL(None).sync_file_range(descriptor, *whole_file, _SYNC_FILE_RANGE_WRITE))
