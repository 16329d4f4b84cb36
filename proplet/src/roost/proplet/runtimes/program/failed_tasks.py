"""The inputs of a device's latest failed program tasks, which its owner can replay (PROG-080)."""

import hashlib
import stat
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from pydantic import BaseModel, ValidationError
from roost.proplet.device_resources import disk_available_mb
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.interface import RunnableImage, RunRequest
from roost.proplet.runtimes.program.runtime import Program
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason

FAILED_DIR: Final = "failed"
MAX_TASKS: Final = 3
MAX_AGE_S: Final = 7 * 86_400.0
MAX_EARLIER_BYTES: Final = 256 * 1024 * 1024
"""The total size of inputs above which only the newest task is stored."""
_RECORD: Final = "record.json"
_MB: Final = 1024 * 1024
_AFTER_RUNNING: Final = (
    FailureReason.EXIT_CODE,
    FailureReason.TIME_LIMIT,
    FailureReason.MEMORY_LIMIT,
    FailureReason.STDOUT_LIMIT,
    FailureReason.OUTPUT_LIMIT,
    FailureReason.OUTPUT_MISSING,
)
"""The reasons that show that the device accepted the task, including any script's signature."""


class FailedTask(BaseModel):
    """A failed attempt, with the proplet's settings that its program ran with.

    Attributes:
        at: The Unix time of the failure.
        size: The size of its inputs in bytes.
        has_script: Whether the program ran a script from the task, after verifying its signature.
        public_seeds: Whether the device allowed public seeds, as all did before 0.5.0.
    """

    task_id: str
    attempt: int
    program: str
    message: str
    at: float
    size: int
    has_script: bool
    args: tuple[str, ...]
    env: dict[str, str]
    mounts: dict[str, Path]
    hidden: tuple[Path, ...]
    threads: int | None
    shard: str | None
    public_seeds: bool = True


@dataclass(frozen=True)
class FailedTasks:
    """A bounded store of failed tasks. It is a cache: unreadable entries are deleted.

    Attributes:
        folder: The directory with one subdirectory per task.
        clock: Returns the Unix time.
    """

    folder: Path
    clock: Callable[[], float] = time.time
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def add(self, image: RunnableImage, run: RunRequest, outcome: AttemptOutcome) -> None:
        """Move a run's inputs into the store, if a program ran with them and failed.

        Raises:
            OSError: If the disk fails.
        """
        is_failure = isinstance(image, Program) and outcome.reason in _AFTER_RUNNING
        if not is_failure or run.inputs.is_symlink():
            return
        assert isinstance(image, Program)
        with self._lock:
            self.folder.mkdir(mode=0o700, exist_ok=True)
            inputs = self.inputs(run.task_id)
            remove_tree(inputs.parent)
            inputs.mkdir(parents=True)
            size = sum(_move_regular_file(file, inputs) for file in list(run.inputs.iterdir()))
            task = FailedTask(
                task_id=run.task_id,
                attempt=run.attempt,
                program=image.name,
                message=outcome.message,
                at=self.clock(),
                size=size,
                has_script=image.entry.script,
                args=run.args,
                env=dict(run.env),
                mounts={name: path.absolute() for name, path in run.mounts.items()},
                hidden=image.programs.hidden,
                threads=image.programs.threads,
                shard=image.programs.shard,
                public_seeds=image.programs.public_seeds,
            )
            if size <= disk_available_mb(self.folder) * _MB:
                inputs.with_name(_RECORD).write_text(task.model_dump_json(), encoding="utf-8")
        self.expire()

    def inputs(self, task_id: str) -> Path:
        """Return the directory with a stored task's inputs."""
        return self.folder / hashlib.sha256(task_id.encode()).hexdigest()[:32] / "in"

    def read(self) -> list[FailedTask]:
        """Return the stored tasks, newest first."""
        tasks = []
        for file in self.folder.glob(f"*/{_RECORD}"):
            with suppress(OSError, ValidationError):
                tasks.append(FailedTask.model_validate_json(file.read_bytes()))
        return sorted(tasks, key=lambda task: task.at, reverse=True)

    def expire(self) -> None:
        """Delete the tasks that are too old or too many."""
        self.prune(MAX_TASKS)

    def prune(self, limit: int) -> bool:
        """Delete old tasks and all but the newest `limit`. Return whether any were deleted."""
        with self._lock, suppress(OSError):
            unwanted, size = set(self.folder.iterdir()), 0
            for index, task in enumerate(self.read()[:limit]):
                size += task.size
                if self.clock() - task.at < MAX_AGE_S and (not index or size <= MAX_EARLIER_BYTES):
                    unwanted.discard(self.inputs(task.task_id).parent)
            for folder in unwanted:
                remove_tree(folder)
            return bool(unwanted)
        return False


def _move_regular_file(file: Path, folder: Path) -> int:
    """Move a file to a folder and return its size. Delete a link or anything else instead."""
    moved = file.rename(folder / file.name)  # Check afterwards, when the program cannot swap it.
    status = moved.lstat()
    if stat.S_ISREG(status.st_mode):
        return status.st_size
    remove_tree(moved)
    return 0
