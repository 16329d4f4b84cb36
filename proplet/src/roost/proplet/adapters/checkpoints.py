"""Checkpoint directories, which let a task resume in a later run or attempt (GUEST-070 ff.)."""

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from roost.proplet.adapters.task_folders import AttemptFolder
from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.untrusted_dirs import fingerprint_files, remove_tree
from roost.proplet.runtimes.interface import RunRequest

MAX_RESUMES: Final = 20
"""The maximum number of immediate restarts of one attempt."""
MAX_KILLS: Final = 3
"""The number of restarts after which a killed run also needs a new checkpoint to restart."""
_NO_CHECKPOINT: Final = (
    "It had saved no new checkpoint to continue from; make it save one sooner (a script has the "
    "setting `checkpoint_s`), or ask the device's owner for a longer job"
)
_PATTERN: Final = "checkpoint-*"


class ResumableKillError(Exception):
    """A signal that a run was killed and can resume from its checkpoint."""

    def __init__(self, ran_s: float) -> None:
        """Record how many seconds the run lasted."""
        super().__init__()
        self.ran_s = ran_s


@dataclass(frozen=True, slots=True)
class CheckpointWatch:
    """A run's checkpoint directory as it was when the run started.

    Attributes:
        folder: The directory, or None if the run has none.
        version: A value that changes with any of its files, or None if it had no files.
    """

    folder: Path | None
    version: int | None

    @classmethod
    def start(cls, folder: Path | None) -> "CheckpointWatch":
        """Record the state of a checkpoint directory."""
        if folder is None or folder.is_symlink():
            return cls(folder, None)
        return cls(folder, fingerprint_files(folder))

    def raise_if_resumable(self, ended: GuestOutcome, resumes: int) -> GuestOutcome:
        """Raise if a run should restart within its attempt; otherwise return its outcome.

        Args:
            ended: The run's outcome.
            resumes: The number of earlier restarts.

        Raises:
            ResumableKillError: If the run was killed or preempted, and may resume (GUEST-071).
        """
        if (ended.killed or ended.preempted) and resumes < MAX_RESUMES:
            version = self.start(self.folder).version
            may_repeat = ended.killed and resumes < MAX_KILLS
            if version is not None and (version != self.version or may_repeat):
                raise ResumableKillError(ended.usage.wall_s or 0.0)
            if ended.preempted and self.folder is not None:
                ended = replace(ended, message=f"{ended.message}. {_NO_CHECKPOINT}")
        if self.version is None:
            return ended
        return replace(ended, usage=ended.usage.model_copy(update={"resumed": True}))


def checkpoint_name(program: str, mounts: Iterable[str]) -> str:
    """Return the name of a program's checkpoint directory for a set of mounts."""
    key = hashlib.sha256("\n".join([program, *sorted(mounts)]).encode()).hexdigest()
    return f"checkpoint-{key[:32]}"


def open_checkpoint(folder: AttemptFolder, program: str, run: RunRequest) -> Path:
    """Return a run's checkpoint directory, including anything that earlier runs saved there.

    The checkpoint of another program or other mounts is deleted. The owner's rules depend on both,
    and either may have changed since the task first ran.
    """
    checkpoint = folder.root / checkpoint_name(program, run.mounts)
    is_replaced = checkpoint.is_symlink() or checkpoint.is_file()  # by the program
    remove_checkpoints(folder, keep=None if is_replaced else checkpoint)
    checkpoint.mkdir(exist_ok=True)
    return checkpoint


def pass_checkpoints_on(folder: AttemptFolder, successor: AttemptFolder) -> None:
    """Move an attempt's checkpoints to the attempt that replaces it."""
    for checkpoint in list(folder.root.glob(_PATTERN)):
        successor.root.mkdir(exist_ok=True)
        checkpoint.rename(successor.root / checkpoint.name)


def remove_checkpoints(folder: AttemptFolder, keep: Path | None = None) -> None:
    """Remove all checkpoints of an attempt, except `keep`."""
    for checkpoint in list(folder.root.glob(_PATTERN)):
        if checkpoint != keep:
            remove_tree(checkpoint)
