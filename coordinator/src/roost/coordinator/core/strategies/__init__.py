"""The aggregation strategy interface: `Strategy` and the `Block` of parameters that it receives.

Each module in this package is one strategy, looked up by module name. The manual explains
how to write another.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, ClassVar

import numpy as np
from roost.coordinator.core.aggregation.round_plan import Client, RoundPlan
from roost.coordinator.core.aggregation.weighted_average import Floats, weighted_mean
from roost.protocol.round.formats.tensorfile import Array
from roost.protocol.round.strategy_specs import StrategySpec

__all__ = ["Block", "Client", "ClientStrategy", "Floats", "RoundPlan", "Strategy"]


class Block:
    """A flat slice of one tensor, taken from the base model and from every update.

    A large model is processed in many blocks to keep memory use low.

    Attributes:
        size: The number of parameters in the block.
        name: The tensor's name.
        shape: The shape of the whole tensor.
        offset: The index of the block's first value in the flattened tensor.
        metrics: Each participant's training metrics, by name.
        state: The strategy's state for these parameters, by name, initially zeros. Whatever
            `average` leaves here is stored with the new model.
        rounds: The number of rounds that have contributed to the state, including this one.
        measured: The result of `measure`, summed over all blocks of the model, or of this tensor
            if the strategy sets `measures_per_tensor`.
    """

    def __init__(
        self,
        size: int,
        base: Callable[[], Array],
        read: Callable[[], Iterator[Array]],
        weights: Sequence[int],
        metrics: Sequence[Mapping[str, float]] = (),
        *,
        clients: Sequence[str] = (),
        secret: str = "",
    ) -> None:
        """Create a block that reads its values lazily.

        Args:
            size: The number of parameters.
            base: Returns the base model's values.
            read: Yields each update's values in order. Each is consumed before the next is read.
            weights: The sample count of each update.
            metrics: The training metrics of each update.
            clients: The sender of each update; empty under secure aggregation.
            secret: The round's secret, from which random numbers are derived.
        """
        self.size = size
        self.name, self.offset = "", 0
        self.shape: tuple[int, ...] = (size,)
        self._clients, self._secret, self._draws = clients, secret, 0
        self._base, self._read, self._samples = base, read, weights
        self.metrics = metrics
        self.state: dict[str, Floats] = {}
        self.rounds = 1
        self.measured: Floats = np.zeros(0)

    @property
    def clients(self) -> tuple[str, ...]:
        """The id of each update's sender."""
        if not self._clients:
            raise LookupError("secure aggregation hides the clients; remove `takes_total`")
        return tuple(self._clients)

    @cached_property
    def rng(self) -> "np.random.Generator":
        """A random generator for this block of this round, seeded with a secret of the server."""
        key = hashlib.sha256(self._take_seed()).digest()
        return np.random.Generator(np.random.Philox(key=int.from_bytes(key[:16])))

    def random_bytes(self, count: int) -> bytes:
        """Return the next bytes of this block's cryptographic generator.

        The generator is SHAKE-256, keyed by the round's secret. Unlike `rng`, it suits noise for
        differential privacy.
        """
        return hashlib.shake_256(b"%d %b" % (self._draws, self._take_seed())).digest(count)

    @property
    def is_random(self) -> bool:
        """Whether the strategy has used `rng` or `random_bytes`."""
        return self._draws > 0

    def _take_seed(self) -> bytes:
        # Stored: 0.2.0
        if not self._secret:
            raise LookupError("an earlier release started this round without a secret; repeat it")
        self._draws += 1
        return f"{self._secret} {self.offset} {self.name}".encode()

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
        measures_per_tensor: Whether `Block.measured` covers one tensor, for a layer-wise rule.
    """

    state: ClassVar[tuple[str, ...]] = ()
    sums_only: ClassVar[bool] = False
    holds_out: ClassVar[bool] = False
    measures_per_tensor: ClassVar[bool] = False

    @property
    def name(self) -> str:
        """The strategy's name, which is the name of its module."""
        return type(self).__module__.rpartition(".")[2]

    def measure(self, block: Block) -> Floats:
        """Return a block's contribution to whole-update statistics, such as squared norms.

        This is called on every block of the model, or of the tensor, before `average` is called on
        the first. Override it only if `average` needs such statistics.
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
            start.size,
            lambda: start,
            lambda: iter(rows),
            weights or [1] * count,
            all_metrics,
            clients=[f"proplet-{number + 1}" for number in range(count)],
            secret=f"test {rounds}",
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


class ClientStrategy(Strategy):
    """A strategy that also selects each round's clients, or gives each its own hyperparameters.

    It needs an experiment, and cannot be combined with secure aggregation, because it could isolate
    a client in a sum. Unless `average` is overridden, it aggregates with FedAvg.
    """

    addresses_clients = True

    def select(self, plan: RoundPlan) -> Iterable[Client | str]:
        """Return the clients that train in a round, or their ids. The default is Roost's sample."""
        return plan.selected

    def configure(self, client: Client, plan: RoundPlan) -> Mapping[str, Any]:  # noqa: ARG002 - for subclasses
        """Return the hyperparameters that override the experiment's when one client trains."""
        return {}

    def average(self, block: Block) -> Floats:
        """Return the mean of the updates, weighted by sample count."""
        return block.mean()
