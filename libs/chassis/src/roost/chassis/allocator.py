"""Control of glibc's allocator, for a process that runs for months.

Python regularly reallocates its table of interned strings, which includes the components of every
path. Each copy leaves a hole of several MB in the heap, which glibc keeps resident.
"""

import os
import sys
from contextlib import suppress
from typing import Final

TRIM_INTERVAL_S: Final = 60.0
_M_ARENA_MAX: Final = -8


def use_single_malloc_arena() -> None:
    """Make all threads share one arena, unless `MALLOC_ARENA_MAX` is set; see mallopt(3).

    By default there are up to eight per core. None reuses another's free memory, and only the first
    can be trimmed completely. Call this before starting threads.
    """
    if "MALLOC_ARENA_MAX" not in os.environ:
        _call_glibc("mallopt", _M_ARENA_MAX, 1)


def release_free_memory() -> None:
    """Return the heap's free pages to the kernel; see malloc_trim(3)."""
    _call_glibc("malloc_trim", 0)


def _call_glibc(function: str, *arguments: int) -> None:
    """Call a function of the C library, or do nothing on a system that lacks it."""
    if sys.platform != "linux":
        return
    with suppress(ImportError, OSError, AttributeError):
        from ctypes import CDLL, c_long  # noqa: PLC0415 - some Python builds lack it

        getattr(CDLL(None), function)(*map(c_long, arguments))
