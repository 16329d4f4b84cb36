"""Process inspection, using /proc on Linux and psutil on macOS."""

import os
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

_MIN_GROWTH_BYTES = 1024 * 1024
"""The memory growth in bytes that counts as progress; importing modules takes more."""
_POLL_S = 1.0
_BUSY_TIME_FACTOR = 0.1


class ProcessStats(NamedTuple):
    """A process's id, resident memory, and whether it is running or waiting for CPU or disk."""

    pid: int
    bytes: int
    is_busy: bool


if sys.platform == "linux":
    from roost.proplet.worker.process_tree import descendant_pids, resident_bytes

    def has_exited(pid: int) -> bool:
        """Return whether a process has exited, even if its parent has not reaped it yet."""
        with suppress(FileNotFoundError, ProcessLookupError):
            return _state(pid) in "ZX" and len(list(Path(f"/proc/{pid}/task").iterdir())) == 1
        return True

    def sample_process_tree(pid: int) -> Iterator[ProcessStats]:
        """Yield a process and all its descendants."""
        for member in (pid, *descendant_pids(pid)):
            with suppress(OSError):
                yield ProcessStats(member, resident_bytes(member), _state(member) in "RD")

    def has_open_file(pid: int, file: Path) -> bool:
        """Return whether a process has a file open; False if this user cannot inspect it."""
        with suppress(OSError):
            for descriptor in list(Path(f"/proc/{pid}/fd").iterdir()):
                with suppress(OSError):
                    if descriptor.samefile(file):
                        return True
        return False

    def command_line(pid: int) -> list[str]:
        """Return the arguments of a process, or none if it has exited."""
        with suppress(OSError):
            return os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes()).split("\0")
        return []

    def _state(pid: int) -> str:
        return Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(") ")[2][0]

else:
    import psutil

    def has_exited(pid: int) -> bool:
        """Return whether a process has exited, even if its parent has not reaped it yet."""
        with suppress(psutil.NoSuchProcess):
            return bool(psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
        return True

    def sample_process_tree(pid: int) -> Iterator[ProcessStats]:
        """Yield a process and all its descendants."""
        with suppress(psutil.Error):
            root = psutil.Process(pid)
            for process in (root, *root.children(recursive=True)):
                with suppress(psutil.Error):
                    is_busy = process.status() in (psutil.STATUS_RUNNING, psutil.STATUS_DISK_SLEEP)
                    yield ProcessStats(process.pid, process.memory_info().rss, is_busy)

    def has_open_file(pid: int, file: Path) -> bool:
        """Return whether a process has a file open; False if this user cannot inspect it."""
        with suppress(psutil.Error):
            return str(file.resolve()) in {item.path for item in psutil.Process(pid).open_files()}
        return False

    def command_line(pid: int) -> list[str]:
        """Return the arguments of a process, or none if it has exited."""
        with suppress(psutil.Error):
            return list(psutil.Process(pid).cmdline())
        return []


class StartupTimeout:
    """A startup timeout that is extended while the child processes are still loading.

    Processes count as loading while their total memory reaches new highs. While one is merely busy
    (computing, or waiting for CPU or disk), time counts at a tenth of its rate. It still counts,
    because a service in a crash loop stays busy forever.

    Args:
        pid: The parent of the processes.
        stall_s: The number of seconds allowed without progress.
        sample: A function that returns a process and its descendants.
        clock: A function that returns the time in seconds.
    """

    def __init__(
        self,
        pid: int,
        stall_s: float,
        sample: Callable[[int], Iterable[ProcessStats]] = sample_process_tree,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._pid, self._stall_s, self._sample, self._clock = pid, stall_s, sample, clock
        self._peak_bytes, self._stalled_s, self._sampled_at = 0, 0.0, clock()

    def has_expired(self) -> bool:
        """Return whether the processes have stalled for too long. Call this repeatedly."""
        now = self._clock()
        if now - self._sampled_at >= min(_POLL_S, self._stall_s):
            others = [process for process in self._sample(self._pid) if process.pid != os.getpid()]
            is_busy = any(process.is_busy for process in others)
            self._stalled_s += (now - self._sampled_at) * (_BUSY_TIME_FACTOR if is_busy else 1)
            self._sampled_at = now
            if (
                total_bytes := sum(process.bytes for process in others)
            ) >= self._peak_bytes + _MIN_GROWTH_BYTES:
                self._peak_bytes, self._stalled_s = total_bytes, 0.0
        return self._stalled_s > self._stall_s
