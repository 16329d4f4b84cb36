"""Stopping the runs that a dataset's changed terms no longer allow (GUEST-117)."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from roost.proplet.errors import DataRefusedError
from roost.proplet.guest import Stopper


@dataclass(slots=True)
class _WatchedRun:
    """A run's check, the stamp of the rules that it last passed, and its refusal, if any."""

    authorize: Callable[[], None]
    stamp: object = None
    refusal: DataRefusedError | None = None


class ConsentWatch:
    """A register of the runs that read datasets."""

    def __init__(self) -> None:
        """Start without runs."""
        self._lock = threading.Lock()
        self._runs: dict[Stopper, _WatchedRun] = {}

    @contextmanager
    def watching(self, stopper: Stopper, authorize: Callable[[], None]) -> Iterator[None]:
        """Register a run for the duration of a block.

        Args:
            stopper: Stops the run.
            authorize: Raises `DataRefusedError` if the current terms do not allow the run.

        Raises:
            DataRefusedError: If a review stopped the run.
        """
        with self._lock:
            run = self._runs[stopper] = _WatchedRun(authorize)
        try:
            yield
        finally:
            with self._lock:
                del self._runs[stopper]
            if run.refusal is not None:
                raise run.refusal

    def review(self, read_stamp: Callable[[], object]) -> None:
        """Check each run that has not passed the current rules yet, and kill it if it fails."""
        with self._lock:
            stamp = read_stamp() if self._runs else None
            for stopper, run in self._runs.items():
                if run.stamp == stamp or stopper.stopped:
                    continue
                try:
                    run.authorize()
                except DataRefusedError as error:
                    if not stopper.is_requested:  # Otherwise the core has decided its outcome.
                        run.refusal = error
                    stopper.stop()
                except OSError:  # The next review tries again.
                    continue
                run.stamp = stamp
