"""The memory and disk space that this device can give to tasks."""

import os
import shutil
import sys
from pathlib import Path
from typing import Final

from roost.proplet import cgroup

DISK_RESERVE_MB: Final = 256
"""Disk space that is not offered to tasks, so that the proplet can always store its state."""
_MB: Final = 1024 * 1024


def total_memory_mb(root: Path = Path("/")) -> int:
    """Return the device's memory in MiB, or the limit of this process's cgroup if that is lower.

    Args:
        root: The directory that contains ``proc`` and ``sys``.
    """
    if sys.platform == "linux":
        memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    else:
        import psutil  # noqa: PLC0415 - not installed on Linux

        memory = int(psutil.virtual_memory().total)
    return max(1, min(memory, cgroup.memory_limit(root) or memory) // _MB)


def disk_available_mb(folder: Path) -> int:
    """Return the MiB that tasks may still write to the file system of an existing folder."""
    return max(0, shutil.disk_usage(folder).free // _MB - DISK_RESERVE_MB)
