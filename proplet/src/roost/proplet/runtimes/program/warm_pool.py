"""A warm pool of program processes that stay loaded between tasks, where the owner allows it."""

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.logs import get_logger
from roost.proplet.guest.cross_platform_process import CrossPlatformWorkerProcess
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.data_overlays import follow_owner_changes
from roost.proplet.runtimes.program.process import ProgramProcess
from roost.proplet.runtimes.program.workspace import Workspace
from roost.proplet.runtimes.program.wrapped_job import WrappedJob

IDLE_S: Final = 900.0


@dataclass(slots=True)
class ProgramWorker:
    """A program's process and its directories.

    Attributes:
        name: The program's name.
        entry: The program's settings when the process started.
        mounts: The data that it can read. A task with other mounts gets another process.
        workspace: Its directories.
        process: The process.
        fingerprint: A fingerprint of the overlaid directories and mounts when the process started.
        tasks: The number of tasks it has been given.
        idle_since: The time at which its last task finished.
        policy: The owner's settings in its environment. Other settings need another process.
        layer: The instance of its writable layer, or None. Another layer needs another process.
        series: The first component of its latest task's id.
        refreshed_at: The Unix time at which its views of the data were last updated.
        job: The job that the process submits, if it is a wrapper.
    """

    name: str
    entry: ProgramEntry
    mounts: Mapping[str, Path]
    workspace: Workspace
    process: ProgramProcess | CrossPlatformWorkerProcess
    fingerprint: int = 0
    tasks: int = 1
    idle_since: float = 0.0
    policy: str | None = None
    layer: str | None = None
    series: str = ""
    refreshed_at: float = field(default_factory=time.time)
    job: WrappedJob | None = None

    def refresh_data(self) -> bool:
        """Show the idle process the owner's current data. Return False if that fails."""
        since, self.refreshed_at = self.refreshed_at, time.time()
        try:
            views = follow_owner_changes(self.workspace, self.mounts, since)
        except OSError:
            return False
        process = self.process
        return not views or (
            isinstance(process, ProgramProcess) and process.refresh_overlays(views)
        )

    def stop(self, *, immediately: bool = True) -> None:
        """Stop the process and remove its directories.

        Args:
            immediately: If False, let the program shut down gracefully first.
        """
        if immediately:
            self.process.terminate()
        else:
            self.process.shut_down()
        try:
            self.workspace.remove()
        except OSError as error:  # the next start sweeps it
            get_logger().warning("files.left", folder=str(self.workspace.root), why=str(error))


@dataclass
class WarmPool:
    """The pool of idle processes that are waiting for a task.

    Attributes:
        max_idle: The pool size. Beyond it, the process that has been idle longest is stopped.
        clock: Returns the time in seconds.
    """

    max_idle: int
    clock: Callable[[], float] = time.monotonic
    _idle: list[ProgramWorker] = field(default_factory=list)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def idle_count(self) -> int:
        """The number of idle processes."""
        return len(self._idle)

    def acquire(
        self, name: str, entry: ProgramEntry, mounts: Mapping[str, Path], series: str = ""
    ) -> ProgramWorker | None:
        """Take the most recently used matching idle process, preferably of `series`, or None."""
        with self._lock:
            newest_first = self._idle[::-1]
            for worker in sorted(newest_first, key=lambda idle: idle.series != series):
                if (worker.name, worker.entry, worker.mounts) == (name, entry, mounts):
                    self._idle.remove(worker)
                    return worker
        return None

    def release(self, worker: ProgramWorker) -> None:
        """Add a process to the pool, stopping any excess process in the background."""
        worker.idle_since = self.clock()
        with self._lock:
            self._idle.append(worker)
            excess, self._idle = self._idle[: -self.max_idle], self._idle[-self.max_idle :]
        _dismiss(excess)

    def evict_stale(self, allowed: Mapping[str, ProgramEntry]) -> None:
        """Stop processes that were idle too long, or whose program was reconfigured or removed."""
        cutoff = self.clock() - IDLE_S
        with self._lock:
            expired = [
                worker
                for worker in self._idle
                if worker.idle_since < cutoff or allowed.get(worker.name) != worker.entry
            ]
            self._idle = [worker for worker in self._idle if worker not in expired]
        for thread in _dismiss(expired):
            thread.join()

    def evict_readers(self, mount: str) -> None:
        """Kill the processes that have mounted a dataset, since they may hold it in memory."""
        with self._lock:
            readers = [worker for worker in self._idle if mount in worker.mounts]
            self._idle = [worker for worker in self._idle if mount not in worker.mounts]
        for worker in readers:
            worker.stop()


def _dismiss(workers: Iterable[ProgramWorker]) -> list[threading.Thread]:
    """Stop processes gracefully and concurrently, and return the threads that do so."""
    threads = []
    for worker in workers:
        thread = threading.Thread(target=worker.stop, kwargs={"immediately": False}, daemon=True)
        thread.start()
        threads.append(thread)
    return threads
