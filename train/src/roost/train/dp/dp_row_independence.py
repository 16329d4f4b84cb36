"""Check that a row's gradient is the same whichever other rows are in its batch.

Clipping bounds the influence of one row only if that holds. No message here may contain anything
computed from the data.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Generator, Sequence
from functools import partial
from typing import Any, NoReturn, TypeVar

import numpy as np
from roost.train.dp.dp_probe_rows import ProbeRows
from roost.train.dp.dp_probe_steps import ProbeSteps, Sketch
from roost.train.dp.per_sample_gradients import SampleGradients

Result = TypeVar("Result")
Probing = Generator[Any, None, Result]
"""Yields batches for the script's loop, and returns a result."""
Batch = tuple[int, ...]
"""Positions among the probe rows."""

_TOLERANCE, _LOW_PRECISION_TOLERANCE = 5e-3, 0.1
"""Allowed change of a row's gradient, relative to its norm."""
_NEGLIGIBLE = 1e-2
"""Share of a typical row's gradient norm below which a row's gradient may be mostly rounding."""
_TRIALS = 3
"""Rounding can flip a ReLU, so a difference must recur with this many sets of parameters."""
_UNREPEATABLE = (
    "cannot verify that each row's gradient is independent of the other rows, as epsilon "
    "requires: the same batch gave different gradients. Draw random numbers with PyTorch, and "
    "do not let the loss depend on the clock or on earlier batches"
)


class _NoStepError(Exception):
    """The training script skipped a DP-SGD test batch, or failed on it."""


class RowIndependenceCheck:
    """A DP-SGD check that compares the same rows' gradients across different batches.

    Args:
        rows: The rows to compare.
        steps: Runs the script on them.
        gradients: The hooks on the model.
        fail: Ends the task with a message.

    Attributes:
        is_checked: Whether the script completed the check.
    """

    def __init__(
        self,
        rows: ProbeRows,
        steps: ProbeSteps,
        gradients: SampleGradients,
        fail: Callable[[str], NoReturn],
    ) -> None:
        self._rows, self._steps, self._gradients, self._fail = rows, steps, gradients, fail
        self._all = tuple(range(rows.count))
        self._min_size = 1
        self.is_checked = False

    def check(self, batch_size: int) -> Probing[None]:
        """Yield test batches to detect gradients that depend on other rows of the batch.

        The batches are small or, if the script skips those, have ``batch_size`` rows.
        """
        for size in (1, batch_size):
            self._min_size = size
            try:
                yield from self._check()
            except _NoStepError:
                continue
            self.is_checked = True
            return

    def _check(self) -> Probing[None]:
        # A repeated row stands for a batch of one, on which `squeeze()` breaks many scripts.
        for seed, batch in enumerate([(0, 0), (1, 1, 1), self._all[2:]]):
            tensor = yield from self._difference(batch, batch, len(batch), seed)
            if tensor is None:
                continue
            everything = len(self._all)
            if (yield from self._difference(self._all, self._all, everything, seed)):
                self._fail(_UNREPEATABLE)
            reverse = self._all[::-1]
            if not (yield from self._difference(reverse, reverse, everything, seed)):
                yield from self._check_reduction(tensor, seed)
                self._fail(_dependence_message(tensor))
            # Gradients depend on the position, as with noise from NumPy. Keep the position and
            # the batch size, and replace only the rows that follow. That may affect only the last
            # kept row, whose gradient a dead ReLU can hide, so try several.
            for kept in sorted({1, *(everything * quarter // 4 for quarter in (1, 2, 3))}):
                batch_with_others = (*self._all[:kept], *[0] * (everything - kept))
                tensor = yield from self._difference(batch_with_others, self._all, kept, seed)
                if tensor is not None:
                    self._fail(_dependence_message(tensor))

    def _check_reduction(self, tensor: str, seed: int) -> Probing[None]:
        """Fail if the script's loss reduction (sum or mean) differs from the declared one.

        In that case, repeating the whole batch doubles or halves each row's gradient.
        """
        once = yield from self._probe(self._all, seed, 0)
        twice = yield from self._probe(self._all * 2, seed, 0)
        for factor, actual, declared in ((2, "sum", "mean"), (0.5, "mean", "sum")):
            scaled = {name: rows * factor for name, rows in once.items()}
            if self._compare(scaled, twice, self._all, len(self._all)) is None:
                self._fail(
                    f"the gradient of {tensor!r} for one row depends on the batch size, which "
                    f"would exceed epsilon: the loss is a {actual} over the batch, but "
                    f'`fl.private` expects a {declared}. Pass `loss_reduction="{actual}"` to it'
                )

    def _difference(self, batch: Batch, rows: Batch, count: int, seed: int) -> Probing[str | None]:
        """Check whether rows get the same gradients in a test batch as among all probe rows.

        The first ``count`` gradients of ``batch`` are compared with those of ``rows``.

        Returns:
            The tensor that differs most, or None if they agree.
        """
        tensor = None
        for trial in range(_TRIALS):
            expected = yield from self._probe(self._all, seed, trial)
            actual = yield from self._probe(batch, seed, trial)
            if (tensor := self._compare(expected, actual, rows, count)) is None:
                break
        return tensor

    def _probe(self, batch: Batch, seed: int, trial: int) -> Probing[Sketch]:
        batch *= math.ceil(self._min_size / len(batch))
        sketch = yield from self._steps.run(
            partial(self._rows.batch, batch), len(batch), seed, trial
        )
        if sketch is None:
            raise _NoStepError
        return sketch

    def _compare(
        self, expected: Sketch, actual: Sketch, rows: Sequence[int], count: int
    ) -> str | None:
        selected = list(rows[:count])
        errors, squares = {}, np.zeros(len(self._all))
        for name in sorted(expected.keys() | actual.keys()):
            # A tensor that a batch does not use has a gradient of zero.
            before = expected.get(name, np.zeros((len(self._all), 1)))[: len(self._all)]
            after = actual.get(name, np.zeros((count, 1)))[:count]
            errors[name] = np.square(after - before[selected]).sum(1)
            squares += np.square(before).sum(1)
        norms = np.sqrt(squares)
        is_coarse = self._gradients.is_low_precision
        tolerance = _LOW_PRECISION_TOLERANCE if is_coarse else _TOLERANCE
        allowed = tolerance * (norms[selected] + _NEGLIGIBLE * np.median(norms)) + 1e-6
        if not (np.sqrt(sum(errors.values())) > allowed).any():
            return None
        return max(errors, key=lambda name: errors[name].sum())


def _dependence_message(tensor: str) -> str:
    return (
        f"the gradient of {tensor!r} for one row depends on the other rows in its batch, which "
        'would exceed epsilon. Compute one loss per row with `reduction="none"`, apply class '
        "weights or average over tokens within each row, then take `.mean()` over the rows. Use "
        "no batch statistics, mixup or pairwise losses, and mask padding or pad to a fixed length"
    )
