"""The C allocator's settings for a process that runs for months on a small device."""

import os
import sys
from contextlib import suppress
from typing import Final

_M_ARENA_MAX: Final = -8


def use_single_malloc_arena() -> None:
    """Make all threads share one glibc arena, unless `MALLOC_ARENA_MAX` is set; see mallopt(3).

    By default there are up to eight arenas per core, and none reuses another's free memory. Python
    regularly reallocates its table of interned strings, which includes the components of every
    path, on whichever thread fills it. Each arena would eventually retain a copy of several MB.
    Call this before starting threads.
    """
    if sys.platform != "linux" or "MALLOC_ARENA_MAX" in os.environ:
        return
    with suppress(ImportError, OSError, AttributeError):  # Other C libraries lack the function.
        from ctypes import CDLL  # noqa: PLC0415 - some Python builds lack it

        CDLL(None).mallopt(_M_ARENA_MAX, 1)
