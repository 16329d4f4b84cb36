"""What a container or a unit of systemd leaves this process of the machine's memory and processors.

The files are those of cgroup 2; where they are missing there is no limit.
"""

import math
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

_OWN: Final = "0::"


def memory_limit(root: Path) -> int | None:
    """Return the bytes that this process and its neighbours may use; None: no limit."""
    return min((limit for limit, _ in _memory(root)), default=None)


def memory_left(root: Path) -> int | None:
    """Return how many of them are free, but for what the kernel gives back; None: no limit."""
    return min((max(0, limit - used) for limit, used in _memory(root)), default=None)


def processors(root: Path = Path("/")) -> int:
    """Return how many processors this process may use, at least one."""
    if sys.platform != "linux":
        return os.cpu_count() or 1
    found = float(len(os.sched_getaffinity(0)))
    for folder in _folders(root):
        with suppress(OSError, ValueError):
            quota, period = (folder / "cpu.max").read_text().split()
            found = min(found, int(quota) / int(period))
    return max(1, math.ceil(found))


def _memory(root: Path) -> Iterator[tuple[int, int]]:
    for folder in _folders(root):
        with suppress(OSError, ValueError):  # "max" is no number
            limit = int((folder / "memory.max").read_text())
            lines = (folder / "memory.stat").read_text().splitlines()
            kept = sum(int(line.split()[1]) for line in lines if line.startswith("inactive_file "))
            yield limit, int((folder / "memory.current").read_text()) - kept


def _folders(root: Path) -> Iterator[Path]:
    """Yield the group of this process and those around it: each may have a limit."""
    with suppress(OSError):
        lines = (root / "proc/self/cgroup").read_text().splitlines()
        for own in (line.removeprefix(_OWN) for line in lines if line.startswith(_OWN)):
            place = Path(own)
            for folder in (place, *place.parents):
                yield root / "sys/fs/cgroup" / folder.relative_to("/")
