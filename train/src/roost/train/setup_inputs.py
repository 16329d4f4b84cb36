"""Detection of a loaded script whose setup code has read another task's inputs (CODE-012).

Setup code precedes the script's first round. It runs once per process, but a process receives
further tasks after an evaluation, after creating version 0, and in a loop over ``rounds``.
"""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from roost.train.setup_files import MAX_CHECKED_PATHS, SetupFiles
from roost.train.tasks import Task

_FILE_CLOCK_LAG_S = 0.01
"""File times come from a coarser clock than `time.time`."""


class SetupInputs:
    """The task values, data folders and files that a script's setup code has read."""

    def __init__(self) -> None:
        self._values: dict[str, tuple[Callable[[Task], object], str]] = {}
        self._folders: dict[Path, float] = {}
        self._files: SetupFiles | None = None

    def watch_files(self, files: SetupFiles) -> None:
        """Start recording the files that the setup reads."""
        self._files = files
        files.watch()

    def record_value(self, name: str, read: Callable[[Task], object], task: Task) -> None:
        """Record that the setup depends on ``read(task)``."""
        if name not in self._values:
            self._values[name] = read, repr(read(task))  # The script may modify the value.

    def record_folder(self, folder: Path) -> None:
        """Record that the setup depends on the current files of a folder."""
        self._folders.setdefault(folder.absolute(), time.time() - _FILE_CLOCK_LAG_S)

    def are_stale(self, previous: Task, task: Task, *, has_trained: bool) -> bool:
        """Return whether the script must start afresh for ``task``, which follows ``previous``.

        A loop that ``has_trained`` retains its variables for the rest of its experiment.
        """
        if (task.local_step is None) != (previous.local_step is None):
            return True  # A local baseline shares no optimizer state with federated training.
        is_same_experiment = task.experiment == previous.experiment
        if task.is_cost_query or (has_trained and is_same_experiment):
            return False
        if any(repr(read(task)) != value for read, value in self._values.values()):
            return True
        if task.experiment and is_same_experiment:
            return False
        if self._files is not None and self._files.have_changed():
            return True
        return any(_may_have_changed(*entry) for entry in self._folders.items())


def _may_have_changed(folder: Path, since: float) -> bool:
    """Return whether a folder's contents changed after a Unix time, or are too many to check."""
    remaining = MAX_CHECKED_PATHS
    for parent, _, files in os.walk(folder, followlinks=True):
        remaining -= len(files) + 1
        if remaining < 0:
            return True
        for name in ("", *files):
            with suppress(OSError):  # a broken link
                if Path(parent, name).stat().st_ctime >= since:
                    return True
    return False
