"""Programs that stay loaded between two tasks, as their owner allowed."""

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.logs import get_logger
from roost.proplet.guest.portable import PortableProcess
from roost.proplet.runtimes.program.entries import Entry
from roost.proplet.runtimes.program.place import Place
from roost.proplet.runtimes.program.process import Process

IDLE_S: Final = 900.0


@dataclass(slots=True)
class Worker:
    """A process, and where it lives.

    Attributes:
        name: The program's.
        entry: What the owner allowed when it was started.
        mounts: The data that it sees: a task that is to see other data gets another process.
        place: Its folders.
        process: The process.
        seen: The state of the folders with an overlay when it was started.
        tasks: How many it was given.
        idle_since: When the last one was done.
    """

    name: str
    entry: Entry
    mounts: Mapping[str, Path]
    place: Place
    process: Process | PortableProcess
    seen: int = 0
    tasks: int = 1
    idle_since: float = 0.0

    def end(self, *, at_once: bool = True) -> None:
        """End the process and remove its folders.

        Args:
            at_once: Else it may do first what it does when there is no further task.
        """
        if at_once:
            self.process.end()
        else:
            self.process.dismiss()
        try:
            self.place.remove()
        except OSError as error:  # the next start sweeps it
            get_logger().warning("files.left", folder=str(self.place.root), why=str(error))


@dataclass
class Loaded:
    """The processes that wait for a task.

    Attributes:
        most: How many may wait; above it the one that waited longest ends.
        clock: Seconds.
    """

    most: int
    clock: Callable[[], float] = time.monotonic
    _idle: list[Worker] = field(default_factory=list)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def waiting(self) -> int:
        """How many wait."""
        return len(self._idle)

    def take(self, name: str, entry: Entry, mounts: Mapping[str, Path]) -> Worker | None:
        """Return the process of such a program that waited shortest, or None."""
        with self._lock:
            for worker in reversed(self._idle):
                if (worker.name, worker.entry, worker.mounts) == (name, entry, mounts):
                    self._idle.remove(worker)
                    return worker
        return None

    def keep(self, worker: Worker) -> None:
        """Let a process wait for another task; one that is too many ends on a thread of its own."""
        worker.idle_since = self.clock()
        with self._lock:
            self._idle.append(worker)
            over, self._idle = self._idle[: -self.most], self._idle[-self.most :]
        _dismiss(over)

    def tidy(self, allowed: Mapping[str, Entry]) -> None:
        """End what waited long, and what the owner allows no more or in another way."""
        oldest = self.clock() - IDLE_S
        with self._lock:
            over = [
                worker
                for worker in self._idle
                if worker.idle_since < oldest or allowed.get(worker.name) != worker.entry
            ]
            self._idle = [worker for worker in self._idle if worker not in over]
        for ending in _dismiss(over):
            ending.join()


def _dismiss(workers: Iterable[Worker]) -> list[threading.Thread]:
    """Let processes end, all at the same time."""
    found = []
    for worker in workers:
        ending = threading.Thread(target=worker.end, kwargs={"at_once": False}, daemon=True)
        ending.start()
        found.append(ending)
    return found
