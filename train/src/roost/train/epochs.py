"""An epoch loop that resumes from its last checkpoint after the script is killed."""

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from roost.train.checkpoints import checkpoint_file
from roost.train.checkpoints.checkpoint_state import StateAccessors, random_generator_states
from roost.train.errors import UsageError
from roost.train.output.progress_output import report_counters, warn
from roost.train.tasks import Task

# Limit SD card wear: short runs write nothing, and long ones average at most 200 kB/s.
_MIN_INTERVAL_S = 10.0
_MAX_BYTES_PER_S = 200e3
_SETTING = "checkpoint_s"


@dataclass
class Checkpoint:
    """The checkpoint of one epoch loop in one round.

    Attributes:
        task: The round's task.
        file: The checkpoint's path.
        states: Returns all state that an epoch changes, by name, except global random generators.
        about: A value that distinguishes this loop from others in the same task.
        clock: Returns the current time in seconds.
        is_read_only: Whether another rank saves the checkpoint, and this one only resumes from it.
    """

    task: Task
    file: Path
    states: Callable[[], Mapping[str, StateAccessors]]
    about: object
    clock: Callable[[], float] = time.monotonic
    is_read_only: bool = False
    _due_at: float = field(init=False)

    def __post_init__(self) -> None:
        """Schedule the first save."""
        assert self.task.base is not None
        self._schedule_save(self.task.base.stat().st_size)

    def resume(self) -> int:
        """Restore the saved state and return the number of completed epochs, or 0 if none."""
        if not self.file.exists() or self._run_digest is None:
            return 0
        content = checkpoint_file.read(self.file, self._run_digest)
        if content is None:
            return 0
        done, saved = content
        for name, state in self._all_states().items():
            if name in saved:
                state.put(saved[name])
        return int(done)

    def save_if_due(self, done: int) -> None:
        """Save the state after ``done`` epochs if due; on failure, warn and stop checkpointing."""
        if self.is_read_only or self.clock() < self._due_at:
            return
        try:
            if self._run_digest is not None:
                saved = {name: state.get() for name, state in self._all_states().items()}
                self._schedule_save(
                    checkpoint_file.write(self.file, self._run_digest, (done, saved))
                )
        except Exception as error:  # noqa: BLE001 - a script's objects may raise anything
            warn(f"cannot save a checkpoint, so an interruption would lose progress: {error!r}")
            self._due_at = float("inf")

    @cached_property
    def _run_digest(self) -> bytes | None:
        return checkpoint_file.training_run_digest(self.task, self.about)

    def _all_states(self) -> dict[str, StateAccessors]:
        return {**self.states(), **dict(random_generator_states())}

    def _schedule_save(self, size: int) -> None:
        seconds = self.task.settings.get(_SETTING, max(_MIN_INTERVAL_S, size / _MAX_BYTES_PER_S))
        if type(seconds) not in (int, float) or not seconds >= 0:
            raise UsageError(
                f"hyperparameter {_SETTING} must be 0 or more seconds, got {seconds!r:.40}"
            )
        self._due_at = self.clock() + seconds


def iterate_epochs(numbers: range, opened: Callable[[], Checkpoint | None]) -> Iterator[int]:
    """Yield the remaining epoch numbers, saving checkpoints between epochs.

    Args:
        numbers: All epoch numbers.
        opened: Returns the checkpoint, or None if there is none yet: an unfitted estimator joins
            its round only during the first epoch.
    """
    checkpoint, done = None, 0
    try:
        while done < len(numbers):
            if checkpoint is None and done <= 1 and len(numbers) > 1 and (checkpoint := opened()):
                done = max(done, checkpoint.resume())
            elif checkpoint is not None:
                checkpoint.save_if_due(done)
            report_counters({"epoch": done, "epochs": len(numbers)})
            yield numbers[done]
            done += 1
    finally:
        report_counters({})
