"""Moving a process's heap to huge pages, which makes its forks start and exit much faster."""

import ctypes
import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

_MADV_COLLAPSE: Final = 25
_MIN_RESIDENT_SHARE: Final = 0.75
"""Collapsing allocates the untouched pages of a mapping, so sparse mappings are left alone."""
_ANONYMOUS_MAPPING: Final = re.compile(
    rb"^(\w+)-(\w+) rw-p \w+ 00:00 0 *(?:\[heap\])?\n(?:.*\n)*?Anonymous: +(\d+) kB", re.MULTILINE
)


def collapse_heap() -> None:
    """Back this process's heap with transparent huge pages, on Linux 6.1 and later.

    A fork copies one page table entry per page, and its exit removes them again. With PyTorch
    loaded, that takes longer than a small client's training. Forks still copy 4 KiB on a write.
    """
    if sys.platform == "linux":
        with suppress(OSError):  # There is no /proc.
            madvise = ctypes.CDLL(None).madvise
            madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
            for start, size in dense_mappings(Path("/proc/self/smaps").read_bytes()):
                madvise(start, size, _MADV_COLLAPSE)  # A failure leaves the pages as they are.


def dense_mappings(smaps: bytes) -> list[tuple[int, int]]:
    """Return the address and size in bytes of each mostly resident, private, anonymous mapping."""
    return [
        (int(start, 16), size)
        for start, end, resident_kb in _ANONYMOUS_MAPPING.findall(smaps)
        if int(resident_kb) * 1024 >= _MIN_RESIDENT_SHARE * (size := int(end, 16) - int(start, 16))
    ]
