"""A script's loop over epochs, which goes on from its last checkpoint after a kill."""

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from roost.train import checkpoint_file
from roost.train.errors import Misused
from roost.train.printing import count, warn
from roost.train.states import State, generators
from roost.train.tasks import Task

# SD cards wear out: short trainings write nothing, long ones at most 200 kB a second.
_LEAST_S = 10.0
_BYTES_A_SECOND = 200e3
_SETTING = "checkpoint_s"


@dataclass
class Checkpoint:
    """That of one loop in one round.

    Attributes:
        task: The round's.
        file: Where it lies.
        states: Returns all that an epoch changes, by name, but for shared random numbers.
        about: What tells this loop from others beside the task.
        clock: Seconds.
    """

    task: Task
    file: Path
    states: Callable[[], Mapping[str, State]]
    about: object
    clock: Callable[[], float] = time.monotonic
    _due_at: float = field(init=False)

    def __post_init__(self) -> None:
        """Begin to count the time."""
        assert self.task.base is not None
        self._wait(self.task.base.stat().st_size)

    def resume(self) -> int:
        """Put back what was saved, and return after how many epochs that was; else 0."""
        if not self.file.exists() or self._training is None:
            return 0
        found = checkpoint_file.read(self.file, self._training)
        if found is None:
            return 0
        done, saved = found
        for name, state in self._all().items():
            if name in saved:
                state.put(saved[name])
        return int(done)

    def save_if_due(self, done: int) -> None:
        """Save how it is after so many epochs; what goes wrong costs no more than this."""
        if self.clock() < self._due_at:
            return
        try:
            if self._training is not None:
                saved = {name: state.get() for name, state in self._all().items()}
                self._wait(checkpoint_file.write(self.file, self._training, (done, saved)))
        except Exception as problem:  # noqa: BLE001 - a script's objects may raise anything
            warn(f"no checkpoint was saved, so a kill would cost all epochs: {problem!r}")
            self._due_at = float("inf")

    @cached_property
    def _training(self) -> bytes | None:
        return checkpoint_file.training_of(self.task, self.about)

    def _all(self) -> dict[str, State]:
        return {**self.states(), **dict(generators())}

    def _wait(self, size: int) -> None:
        seconds = self.task.settings.get(_SETTING, max(_LEAST_S, size / _BYTES_A_SECOND))
        if type(seconds) not in (int, float) or not seconds >= 0:
            raise Misused(f"the hyperparameter {_SETTING} is {seconds!r:.40}: give seconds, from 0")
        self._due_at = self.clock() + seconds


def go_through(numbers: range, opened: Callable[[], Checkpoint | None]) -> Iterator[int]:
    """Yield the numbers of the epochs that are left, and save between them.

    Args:
        numbers: Of all epochs.
        opened: Returns the checkpoint, if there is one by now: a fresh estimator joins its round in
            the first epoch only.
    """
    checkpoint, done = None, 0
    try:
        while done < len(numbers):
            if checkpoint is None and done <= 1 and len(numbers) > 1 and (checkpoint := opened()):
                done = max(done, checkpoint.resume())
            elif checkpoint is not None:
                checkpoint.save_if_due(done)
            count({"epoch": done, "epochs": len(numbers)})
            yield numbers[done]
            done += 1
    finally:
        count({})
