"""Give a fork the name, command line and environment that `ps` would show after `exec`.

Unlike setproctitle, this keeps the arguments separate and `/proc/PID/environ` readable.
"""

import ctypes
import os
import struct
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

_PR_SET_NAME: Final = 15
_PR_SET_MM: Final = 35
_PR_SET_MM_MAP: Final = 14
_MM_MAP: Final = struct.Struct("11QPIi")
"""`struct prctl_mm_map` of <linux/prctl.h>."""
_BUFFERS: Final[list[object]] = []
"""The memory that the kernel reads from, which must live as long as the process."""


def set_process_identity(name: str, argv: Sequence[str], env: Mapping[str, str]) -> bool:
    """Change what /proc reports about this single-threaded process. No privilege is needed.

    Returns:
        False if the kernel refuses, as it does without CONFIG_CHECKPOINT_RESTORE.
    """
    libc, word = ctypes.CDLL(None), ctypes.c_ulong
    libc.sbrk.restype, libc.sbrk.argtypes = word, [ctypes.c_long]
    libc.prctl.argtypes = [ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p, word, word]
    strings = (*_store(argv), *_store(f"{key}={value}" for key, value in env.items()))
    # The other addresses stay as they are. Fields are numbered as in proc_pid_stat(5).
    stat = dict(enumerate(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split(), 3))
    *segments, stack = (int(stat.get(field, 0)) for field in (26, 27, 45, 46, 47, 28))
    layout = _MM_MAP.pack(*segments, libc.sbrk(0), stack, *strings, 0, 0, -1)
    if libc.prctl(_PR_SET_MM, _PR_SET_MM_MAP, layout, len(layout), 0) != 0:
        return False
    libc.prctl(_PR_SET_NAME, name.encode(), None, 0, 0)
    return True


def _store(strings: Iterable[str]) -> tuple[int, int]:
    """Copy strings to permanent memory, null-terminated, and return its start and end address."""
    content = b"".join(os.fsencode(string) + b"\0" for string in strings)
    buffer = ctypes.create_string_buffer(content)
    _BUFFERS.append(buffer)
    return ctypes.addressof(buffer), ctypes.addressof(buffer) + len(content)
