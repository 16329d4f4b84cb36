"""The memory that a broker may spend on messages for slow and offline subscribers (BROKER-008)."""

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

if sys.platform == "linux":
    import resource

_MIN_QUEUE_BYTES: Final = 128 * 1024**2
MAX_C_INT: Final = 2**31 - 1
"""The largest C int. Mosquitto 2.1 rejects larger values, and 2.0 treats them as unlimited."""
_CONTAINER_LIMIT: Final = Path("/sys/fs/cgroup/memory.max")


def usable_memory(pid: int = 0) -> int:
    """Return the bytes that the machine, a container and `ulimit -v` allow a process.

    Args:
        pid: The process, or 0 for this one.
    """
    limits = [sys.maxsize]
    if sys.platform != "win32":
        limits.append(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"))
    if sys.platform == "linux":
        with suppress(PermissionError):  # The process has switched to another user.
            limits.append(resource.prlimit(pid, resource.RLIMIT_AS)[0])
        with suppress(OSError, ValueError):  # Without a limit, the file is absent or has `max`.
            limits.append(int(_CONTAINER_LIMIT.read_text()))
    return min(limit for limit in limits if limit > 0)


def queue_limit() -> int:
    """Return the bytes that a broker may queue: an eighth of the memory, from 128 MiB to 2 GiB."""
    return min(max(usable_memory() // 8, _MIN_QUEUE_BYTES), MAX_C_INT)
