"""The memory and open files that this machine allows, from which other limits follow."""

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

if sys.platform != "win32":
    import resource

TARGET_OPEN_FILES: Final = 65_536
"""The target limit. The broker needs one file per client, and Linux defaults to 1,024."""
_KNOWN_PROPLET_BYTES: Final = 4096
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


def usable_open_files() -> int:
    """Return the open-file limit that a process has, or can raise toward `TARGET_OPEN_FILES`."""
    limit = TARGET_OPEN_FILES
    if sys.platform != "win32":
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        limit = max(soft, limit if hard == resource.RLIM_INFINITY else min(hard, limit))
    return limit


def known_proplet_limit(minimum: int) -> int:
    """Return how many proplets a service can track in a quarter of the memory, or `minimum`."""
    memory = usable_memory()
    is_known = memory < sys.maxsize
    return max(minimum, memory // 4 // _KNOWN_PROPLET_BYTES) if is_known else minimum
