"""The per-device step budget that makes all devices finish a round together (``--work``)."""

from collections.abc import Container, Iterable, Iterator, Mapping
from typing import TypeVar

import numpy as np
from roost.train.errors import UsageError
from roost.train.output.progress_output import warn
from roost.train.weights.dtypes import BF16, is_float, widen
from roost.train.weights.tensors import Array, Tensor, Views, as_views, map_blocks, to_arrays

Batch = TypeVar("Batch")

STEPS_METRIC = "steps"


class StepBudget:
    """A task's step budget, and the number of steps that the script took.

    Args:
        env: The task's environment variables.

    Attributes:
        given: The number of steps assigned; 0 lets the script decide.
        taken: The number of those steps that the script has used.
    """

    def __init__(self, env: Mapping[str, str]) -> None:
        self.given = int(env.get("STEPS") or 0)
        self.taken = 0
        self._scale = float(env.get("UPDATE_SCALE") or 1)

    def take_all(self) -> int:
        """Claim the whole training step budget and return it, for a script with its own loop."""
        self.taken = self.given
        return self.given

    def batches(self, loader: Iterable[Batch]) -> Iterator[Batch]:
        """Yield one batch per remaining step, cycling through the loader as needed."""
        before = -1
        while before < self.taken < self.given:  # stop if the loader is a used-up generator
            before = self.taken
            for batch in loader:
                self.taken += 1
                yield batch
                if self.taken >= self.given:
                    return

    def check_taken(self, *, is_summed: bool) -> None:
        """Warn if the script ignored its step budget.

        Raises:
            UsageError: If it did so under secure aggregation, where the server cannot detect it.
        """
        if not self.given or self.taken:
            return
        problem = (
            f"the round assigns {self.given} steps to this device (--work), but the script ignores "
            "them; take batches from `fl.batches(loader)`, or the step count from `fl.steps(n)`"
        )
        if is_summed:
            raise UsageError(problem)
        warn(problem)

    def scaled(
        self, base: Mapping[str, Array], new: dict[str, Array], fixed: Container[str]
    ) -> dict[str, Array]:
        """Return the result of ``scaled_views`` for arrays."""
        return to_arrays(self.scaled_views(as_views(base), as_views(new), fixed))

    def scaled_views(self, base: Views, new: Views, fixed: Container[str]) -> Views:
        """Return the trained tensors with their deltas multiplied by the round's update scale.

        Args:
            base: The round's model.
            new: The trained tensors.
            fixed: The names of the non-trainable tensors, which are not scaled.
        """
        if not self.taken or self._scale == 1:
            return new
        return {
            name: tensor
            if name in fixed or not is_float(tensor.dtype)
            else self._scale_tensor(base[name], tensor)
            for name, tensor in new.items()
        }

    def _scale_tensor(self, base: Tensor, new: Tensor) -> Tensor:
        dtype = np.dtype(np.float32) if new.dtype == BF16 else new.dtype

        def scale(before: Array, after: Array) -> Array:
            before = widen(before)
            scaled: Array = before + self._scale * (widen(after) - before)
            return scaled.astype(dtype, copy=False)

        return map_blocks(scale, dtype, base, new)
