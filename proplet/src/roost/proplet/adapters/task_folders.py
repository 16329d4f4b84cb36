"""The on-disk layout of task attempts."""

import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from roost.chassis.files import safe_filename
from roost.proplet.guest.untrusted_dirs import LEFTOVER_PATTERN, remove_tree


@dataclass(frozen=True, slots=True)
class AttemptFolder:
    """The directory ``tasks/{task_id}/{attempt}/``, with inputs, outputs and stdout."""

    root: Path

    @property
    def inputs(self) -> Path:
        """The directory that the guest sees as ``/in``."""
        return self.root / "in"

    @property
    def out(self) -> Path:
        """The directory that the guest sees as ``/out``."""
        return self.root / "out"

    @property
    def stdout(self) -> Path:
        """The file that captures the guest's standard output."""
        return self.root / "stdout"

    @property
    def blob_list(self) -> Path:
        """The file that lists the manifests of the output blobs, one JSON line each."""
        return self.root / "offered"

    def sealed_output(self, name: str) -> Path:
        """Return the path of an output's private copy, whether or not it exists."""
        return self.root / f"sealed-{name}"


@dataclass(frozen=True, slots=True)
class TaskFolders:
    """The directories of all attempts."""

    root: Path
    _removing: threading.Lock = field(default_factory=threading.Lock, init=False, compare=False)

    def attempt(self, task_id: str, attempt: int) -> AttemptFolder:
        """Return the folder of an attempt, whether or not it exists."""
        return AttemptFolder(self.root / safe_filename(task_id) / str(attempt))

    def attempts(self, task_id: str) -> Iterator[tuple[int, AttemptFolder]]:
        """Yield the attempts of a task that are on disk."""
        try:
            paths = sorted((self.root / safe_filename(task_id)).iterdir())
        except (FileNotFoundError, NotADirectoryError):  # Another thread may just have removed it.
            return
        for path in paths:
            if path.name.isdecimal():
                yield int(path.name), AttemptFolder(path)

    def all_attempts(self) -> Iterator[AttemptFolder]:
        """Yield every attempt on disk."""
        for folder in sorted(self.root.iterdir()) if self.root.is_dir() else []:
            for _, attempt in self.attempts(folder.name):
                yield attempt

    def blob_lists(self) -> Iterator[Path]:
        """Yield the path of each attempt's blob list, whether or not the file exists."""
        return (attempt.blob_list for attempt in self.all_attempts())

    def finish_removals(self) -> None:
        """Finish any removals that were interrupted when an earlier process was killed."""
        for task in list(self.root.iterdir()) if self.root.is_dir() else []:
            with suppress(OSError):  # the next start tries again
                for path in list(task.glob(LEFTOVER_PATTERN)):
                    remove_tree(path)
                if not any(task.iterdir()):
                    task.rmdir()

    def remove(self, attempt: AttemptFolder) -> None:
        """Remove an attempt, and the task's folder once it is empty. Thread-safe."""
        task = attempt.root.parent
        with self._removing:
            remove_tree(attempt.root)
            if task.is_dir() and not any(task.iterdir()):
                task.rmdir()
