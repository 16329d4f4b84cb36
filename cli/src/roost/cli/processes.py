"""What other processes do: on Linux by /proc, on macOS by psutil."""

import os
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

#: A process that loads its modules grows by more.
_GROWTH = 1024 * 1024
_LOOK_S = 1.0
_BUSY_PART = 0.1


class Seen(NamedTuple):
    """A process, what it has in memory, and whether it wants a processor or a disk."""

    pid: int
    bytes: int
    is_busy: bool


if sys.platform == "linux":
    from roost.proplet.worker.processes import below, resident

    def has_ended(pid: int) -> bool:
        """Whether a process holds nothing any more, though its parent may not know yet."""
        with suppress(FileNotFoundError, ProcessLookupError):
            return _state(pid) in "ZX" and len(list(Path(f"/proc/{pid}/task").iterdir())) == 1
        return True

    def family(pid: int) -> Iterator[Seen]:
        """A process and all below it."""
        for each in (pid, *below(pid)):
            with suppress(OSError):
                yield Seen(each, resident(each), _state(each) in "RD")

    def _state(pid: int) -> str:
        return Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(") ")[2][0]

else:
    import psutil

    def has_ended(pid: int) -> bool:
        """Whether a process holds nothing any more, though its parent may not know yet."""
        with suppress(psutil.NoSuchProcess):
            return bool(psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
        return True

    def family(pid: int) -> Iterator[Seen]:
        """A process and all below it."""
        with suppress(psutil.Error):
            root = psutil.Process(pid)
            for each in (root, *root.children(recursive=True)):
                with suppress(psutil.Error):
                    is_busy = each.status() in (psutil.STATUS_RUNNING, psutil.STATUS_DISK_SLEEP)
                    yield Seen(each.pid, each.memory_info().rss, is_busy)


class Patience:
    """How long to wait for processes that start: for as long as they go on loading.

    They do while they have more in memory than ever before. While one only computes, or waits for
    a processor or a disk, time counts a tenth: a service that fails again and again does so for
    ever.

    Args:
        pid: the process that starts them.
        quiet_s: for how long they may stand still.
        look: tells of that process and all below it.
        clock: seconds.
    """

    def __init__(
        self,
        pid: int,
        quiet_s: float,
        look: Callable[[int], Iterable[Seen]] = family,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._pid, self._quiet_s, self._look, self._clock = pid, quiet_s, look, clock
        self._most, self._still_s, self._looked_at = 0, 0.0, clock()

    def is_over(self) -> bool:
        """Whether they have stood still for too long; to be asked again and again."""
        now = self._clock()
        if now - self._looked_at >= min(_LOOK_S, self._quiet_s):
            others = [each for each in self._look(self._pid) if each.pid != os.getpid()]
            is_busy = any(each.is_busy for each in others)
            self._still_s += (now - self._looked_at) * (_BUSY_PART if is_busy else 1)
            self._looked_at = now
            if (found := sum(each.bytes for each in others)) >= self._most + _GROWTH:
                self._most, self._still_s = found, 0.0
        return self._still_s > self._quiet_s
