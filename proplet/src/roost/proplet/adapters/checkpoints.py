"""Where a run saves how far it is, so that it goes on from there if it is killed (GUEST-071)."""

import hashlib
from dataclasses import replace
from pathlib import Path
from typing import Final

from roost.proplet.adapters.task_folders import AttemptFolder
from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.folders import remove
from roost.proplet.runtimes.port import Run

MOST_KILLS: Final = 3
"""So often a run that was killed begins again: whoever kills it once more means it."""


class Killed(Exception):  # noqa: N818 - no error: the attempt goes on
    """A run was killed after so many seconds, and can go on."""

    def __init__(self, ran_s: float) -> None:
        """Keep the seconds."""
        super().__init__()
        self.ran_s = ran_s


def open_checkpoint(folder: AttemptFolder, program: str, run: Run) -> Path:
    """Return the folder of a run, with what an earlier run of this attempt saved there.

    Each program has its own for each choice of mounts: the owner's rules go by these two, and both
    may have changed since the attempt first ran.
    """
    key = hashlib.sha256("\n".join([program, *sorted(run.mounts)]).encode()).hexdigest()
    found = folder.root / f"checkpoint-{key[:32]}"
    if found.is_symlink() or found.is_file():  # a program put it in the folder's place
        remove(found)
    found.mkdir(exist_ok=True)
    return found


def has_saved(checkpoint: Path | None) -> bool:
    """Tell whether there is something to go on from."""
    return checkpoint is not None and checkpoint.is_dir() and any(checkpoint.iterdir())


def judge_run(ended: GuestOutcome, run: Run, kills: int, *, resumed: bool) -> GuestOutcome:
    """Return the end of a run as that of its attempt.

    Args:
        ended: How the run ended.
        run: The run.
        kills: How many runs before it were killed.
        resumed: Whether it found a checkpoint when it began.

    Raises:
        Killed: another run is to follow.
    """
    if ended.killed and kills < MOST_KILLS and has_saved(run.checkpoint):
        raise Killed(ended.usage.wall_s or 0.0)
    if not resumed:
        return ended
    return replace(ended, usage=ended.usage.model_copy(update={"resumed": True}))


def remove_checkpoints(folder: AttemptFolder) -> None:
    """Remove all that the runs of an attempt saved."""
    for found in list(folder.root.glob("checkpoint-*")):
        remove(found)
