"""The aggregation strategy interface: `Strategy` and the `Block` of parameters that it receives.

Each module in this package is one strategy, looked up by module name. The manual explains
how to write another.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import ClassVar

import numpy as np
from roost.coordinator.core.weighted_average import Floats, weighted_mean
from roost.protocol.round.strategy_specs import StrategySpec
from roost.protocol.round.tensorfile import Array

__all__ = ["Block", "Floats", "Strategy"]


class Block:
    """A flat slice of one tensor, taken from the base model and from every update.

    A large model is processed in many blocks to keep memory use low.

    Attributes:
        size: The number of parameters in the block.
        metrics: Each participant's training metrics, by name.
        state: The strategy's state for these parameters, by name, initially zeros. Whatever
            `average` leaves here is stored with the new model.
        rounds: The number of rounds that have contributed to the state, including this one.
        measured: The result of `measure`, summed over all blocks of the model.
    """

    def __init__(
        self,
        size: int,
        base: Callable[[], Array],
        read: Callable[[], Iterator[Array]],
        weights: Sequence[int],
        metrics: Sequence[Mapping[str, float]] = (),
    ) -> None:
        """Create a block that reads its values lazily.

        Args:
            size: The number of parameters.
            base: Returns the base model's values.
            read: Yields each update's values in order. Each is consumed before the next is read.
            weights: The sample count of each update.
            metrics: The training metrics of each update.
        """
        self.size = size
        self._base, self._read, self._samples = base, read, weights
        self.metrics = metrics
        self.state: dict[str, Floats] = {}
        self.rounds = 1
        self.measured: Floats = np.zeros(0)

    @cached_property
    def weights(self) -> Floats:
        """The sample count of each update."""
        return np.asarray(self._samples, np.float64)

    @cached_property
    def base(self) -> Floats:
        """The base model's values."""
        return np.array(self._base(), np.float64)

    @cached_property
    def updates(self) -> Floats:
        """The updates' values, with one row per update."""
        rows = np.empty((len(self._samples), self.size))
        for row, update in zip(rows, self._read(), strict=True):
            row[:] = update
        return rows

    def mean(self, weights: Iterable[float] | None = None) -> Floats:
        """Return the mean of the updates, weighted by `weights` or by default by sample count."""
        size = self.size
        mean_weights = self._samples if weights is None else weights
        return weighted_mean(self._read(), mean_weights, np.empty(size), np.empty(size))

    def mean_step(self, factors: Floats) -> Floats:
        """Return the base model plus the sample-weighted mean of the updates' scaled steps.

        Args:
            factors: The factor by which each update's step is scaled before averaging.
        """
        weights = factors * self.weights
        share = float(weights.sum() / self.weights.sum())
        return (1 - share) * self.base + share * self.mean(weights)


class Strategy(StrategySpec):
    """An aggregation strategy, which computes a new model from the base model and the updates.

    A strategy's fields are its settings. The first paragraph of its docstring states its purpose,
    and the second what to know before choosing it.

    Attributes:
        state: The names of the arrays that it carries from round to round. Each is as large as the
            model.
        sums_only: Whether it reads updates only through `mean`. Blocks can then stay large for any
            number of updates, which is faster.
        takes_total: Whether it gives the same result for a single update that is the mean of all,
            as secure aggregation requires.
        most_updates: The maximum number of updates that it can handle.
        fewest_updates: The minimum number of updates that it requires, as a property.
        whole_updates: Whether it compares updates coordinate by coordinate. It then cannot use
            top-k sparsification, because the unchanged values would outvote the changed ones.
        holds_out: Whether it is robust, excluding bad updates and staying within the range of the
            others. It is then also applied to non-trainable tensors.
    """

    state: ClassVar[tuple[str, ...]] = ()
    sums_only: ClassVar[bool] = False
    holds_out: ClassVar[bool] = False

    @property
    def name(self) -> str:
        """The strategy's name, which is the name of its module."""
        return type(self).__module__.rpartition(".")[2]

    def measure(self, block: Block) -> Floats:
        """Return a block's contribution to whole-update statistics, such as squared norms.

        This is called on every block of the model before `average` is called on the first. Override
        it only if `average` needs such statistics.
        """
        raise NotImplementedError

    def average(self, block: Block) -> Floats:
        """Return the new model's values for a block."""
        raise NotImplementedError

    def average_non_trainable(self, block: Block) -> Floats:
        """Return the new values for a block of a non-trainable tensor, such as running variances.

        These are statistics measured on the devices, and an optimizer step could make a variance
        negative. Unless the strategy is robust, this returns their mean and leaves the state as is.
        """
        return self.average(block) if self.holds_out else block.mean()

    def combine(
        self,
        base: Sequence[float] | Array,
        updates: Sequence[Sequence[float]] | Array,
        weights: Sequence[int] = (),
        metrics: Sequence[Mapping[str, float]] = (),
        state: dict[str, Floats] | None = None,
        rounds: int = 1,
    ) -> Floats:
        """Aggregate a small, in-memory round and return the new model.

        Roost itself does not call this. It exists for testing a strategy against known values.

        Args:
            base: The base model's values.
            updates: The values of each update.
            weights: The sample count of each update. The default is 1 for each.
            metrics: The training metrics of each update.
            state: The state from earlier rounds, updated in place. Pass an empty dictionary for
                the first round.
            rounds: The number of rounds so far, including this one.
        """
        rows = [np.asarray(update, np.float64) for update in updates]
        start, count = np.asarray(base, np.float64), len(rows)
        all_metrics = metrics or [{}] * count
        block = Block(
            start.size, lambda: start, lambda: iter(rows), weights or [1] * count, all_metrics
        )
        stored = {} if state is None else state
        block.state = {name: stored.get(name, np.zeros(start.size)) for name in self.state}
        block.rounds = rounds
        with np.errstate(all="ignore"):  # As in a round, which rejects non-finite results.
            if type(self).measure is not Strategy.measure:
                block.measured = self.measure(block)
            model = self.average(block)
        stored.update(block.state)
        return model
