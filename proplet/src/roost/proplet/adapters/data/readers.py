"""The runs that read each dataset, so that its removal can stop them (OWNER-021)."""

import os
import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from roost.chassis.files import safe_filename
from roost.proplet.errors import DataRefusedError
from roost.proplet.guest import Stopper

_REMOVED_DIR: Final = "removed-datasets"
"""The folder of a proplet's state with an empty file for each dataset that its owner removed."""


class DatasetReaders:
    """A register of the runs that have mounted datasets."""

    def __init__(self, data_dir: Path | None = None, state_dir: Path | None = None) -> None:
        """Track the readers of the datasets in a folder.

        Args:
            data_dir: The folder of the datasets. With None, no dataset is ever missing.
            state_dir: The folder with the records of earlier removals, or None if it has none.
        """
        self._data_dir, self._state_dir = data_dir, state_dir
        self._changed = threading.Condition()
        self._runs: dict[Stopper, Collection[str]] = {}
        self._stopped: dict[Stopper, str] = {}
        self._removed: set[str] = set()

    def refuse_removed(self, wanted: Collection[str]) -> None:
        """Raise `DataRefusedError` if the owner has removed a wanted dataset, even if optional."""
        for name in (name.removesuffix("?") for name in wanted):
            if self._is_missing(name) and self._was_removed(name):
                raise _removed_error(name)

    @contextmanager
    def reading(self, mounts: Collection[str], stopper: Stopper) -> Iterator[None]:
        """Register a run for the duration of a block.

        Raises:
            DataRefusedError: If one of its datasets is removed before the block ends.
        """
        with self._changed:
            if removed := next(filter(self._is_missing, mounts), None):
                raise _removed_error(removed)
            self._runs[stopper] = mounts
        try:
            yield
        finally:
            with self._changed:
                del self._runs[stopper]
                removed = self._stopped.pop(stopper, None)
                self._changed.notify_all()
            if removed is not None:
                raise _removed_error(removed)

    def stop(self, dataset: str, timeout_s: float) -> bool:
        """Kill the readers of a dataset that no longer exists; return whether they have ended."""
        with self._changed:
            runs = [run for run, mounts in self._runs.items() if dataset in mounts]
            runs = runs if self._is_missing(dataset) else []
            self._removed = self._removed | {dataset}
            for run in runs:
                if not run.is_requested:  # Otherwise the core has already decided its outcome.
                    self._stopped[run] = dataset
                run.stop()
            return self._changed.wait_for(lambda: not self._runs.keys() & runs, timeout_s)

    def _was_removed(self, dataset: str) -> bool:
        is_recorded = self._state_dir is not None and os.path.exists(  # noqa: PTH110 - never raises
            _record(self._state_dir, dataset)
        )
        return is_recorded or dataset in self._removed

    def _is_missing(self, dataset: str) -> bool:
        return self._data_dir is not None and not (self._data_dir / dataset).is_dir()


def record_removal(state_dir: Path, dataset: str) -> None:
    """Record that the owner removed a dataset, so that tasks are told why it is missing."""
    with suppress(OSError):  # Without the record, only the reason for a failure is vaguer.
        _record(state_dir, dataset).parent.mkdir(exist_ok=True)
        _record(state_dir, dataset).touch()


def _record(state_dir: Path, dataset: str) -> Path:
    return state_dir / _REMOVED_DIR / safe_filename(dataset)


def _removed_error(dataset: str) -> DataRefusedError:
    return DataRefusedError(f"the device's owner removed the dataset '{dataset}'", hint="")
