"""What other processes do: on Linux by /proc, on macOS by psutil."""

import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

#: A process that loads its modules grows by more.
_GROWTH = 1024 * 1024
_LOOK_S = 1.0

if sys.platform == "linux":
    from roost.proplet.worker.processes import below, resident

    def has_ended(pid: int) -> bool:
        """Whether a process holds nothing any more, though its parent may not know yet."""
        place = Path(f"/proc/{pid}")
        with suppress(FileNotFoundError, ProcessLookupError):
            state = (place / "stat").read_text().rpartition(") ")[2][0]
            return state in "ZX" and len(list((place / "task").iterdir())) == 1
        return True

    def memory_of_all(pid: int) -> int:
        """The bytes that a process and all below it have in memory."""
        return sum(map(resident, (pid, *below(pid))))

else:
    import psutil

    def has_ended(pid: int) -> bool:
        """Whether a process holds nothing any more, though its parent may not know yet."""
        with suppress(psutil.NoSuchProcess):
            return bool(psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
        return True

    def memory_of_all(pid: int) -> int:
        """The bytes that a process and all below it have in memory."""
        found = 0
        with suppress(psutil.Error):
            root = psutil.Process(pid)
            for each in (root, *root.children(recursive=True)):
                with suppress(psutil.Error):
                    found += each.memory_info().rss
        return found


class Patience:
    """How long to wait for processes that start: for as long as they go on loading.

    They do while they have more in memory than ever before. Processor time would not tell: a
    service that fails again and again uses some for ever, and a slow SD card none.

    Args:
        pid: the process that starts them.
        quiet_s: for how long they may stand still.
        memory: the bytes of that process and all below it.
        clock: seconds.
    """

    def __init__(
        self,
        pid: int,
        quiet_s: float,
        memory: Callable[[int], int] = memory_of_all,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._pid, self._quiet_s, self._memory, self._clock = pid, quiet_s, memory, clock
        self._most = 0
        self._grew_at = self._looked_at = clock()

    def is_over(self) -> bool:
        """Whether they have stood still for too long; to be asked again and again."""
        now = self._clock()
        if now - self._looked_at >= min(_LOOK_S, self._quiet_s):
            self._looked_at = now
            if (found := self._memory(self._pid)) >= self._most + _GROWTH:
                self._most, self._grew_at = found, now
        return now - self._grew_at > self._quiet_s
