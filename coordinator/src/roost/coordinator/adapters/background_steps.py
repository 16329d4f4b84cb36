"""A second thread for writing and hashing a model, which then overlap with computing it."""

from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final, TypeAlias

_BATCH_BYTES: Final = 1024 * 1024

Step: TypeAlias = Callable[[], object]


class BackgroundSteps:
    """A queue of steps that run in order, holding at most two batches. Close it after use.

    A step's exception is raised by a later call of `add` or `finish`, and no later step runs.
    """

    def __init__(self) -> None:
        """Start with no steps. The thread starts only if a whole batch arrives."""
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="write")
        self._running: Future[None] | None = None
        self._batch: list[Step] = []
        self._batch_bytes = 0

    def add(self, step: Step, size: int = 0) -> None:
        """Queue a step that keeps `size` bytes in memory until it has run."""
        self._batch.append(step)
        self._batch_bytes += size
        if self._batch_bytes >= _BATCH_BYTES:
            self._running = self._thread.submit(_run, self._take_batch())

    def finish(self) -> None:
        """Return once all queued steps have run."""
        _run(self._take_batch())

    def close(self) -> None:
        """Wait for the running batch, and stop the thread."""
        self._thread.shutdown()

    def _take_batch(self) -> list[Step]:
        """Wait for the running batch, and return the next one."""
        if self._running is not None:
            self._running.result()
        batch, self._batch, self._batch_bytes = self._batch, [], 0
        return batch


def _run(steps: Iterable[Step]) -> None:
    for step in steps:
        step()
