"""Blockwise aggregation of spooled updates into a model file.

Memory use is one block per buffer, regardless of the model size and the number of updates. A
strategy that needs all updates at once gets smaller blocks as their number grows. Tensors are
written in name order, so the model's digest is computed in the same pass.
"""

import functools
import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import numpy as np
from roost.coordinator.adapters.background_steps import BackgroundSteps
from roost.coordinator.adapters.tensor_files import (
    BLOCK_SIZE,
    StaleUpdateStep,
    TensorWriter,
    UpdateBlockReader,
    file_layout,
)
from roost.coordinator.core.aggregation.strategy_errors import wrap_strategy_errors
from roost.coordinator.core.errors import StrategyError
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.coordinator.core.strategies.fedavg import FedAvg
from roost.protocol.round.formats.non_trainable import (
    NON_TRAINABLE,
    encode_names,
    find_non_trainable,
)
from roost.protocol.round.formats.tensorfile import (
    DTYPES,
    SafetensorsLayout,
    TensorEntry,
    block_ranges,
    digest_entry_header,
)
from roost.wire.refusal import RejectedError

_MAX_VALUES_IN_MEMORY: Final = 2_000_000
"""The number of values, across all updates, in memory for a strategy that needs them at once."""
_MIN_BLOCK_SIZE: Final = 256
_ROUNDS: Final = "rounds"
_READ_ERRORS: Final = (RejectedError, OSError, MemoryError)
"""Errors from reading the updates, which are not the strategy's fault."""
_STATE_DTYPES: Final = {DTYPES["F16"]: DTYPES["F32"], DTYPES["BF16"]: DTYPES["F32"]}


@dataclass(frozen=True, slots=True)
class AggregationPlan:
    """An aggregation strategy together with its inputs and state files.

    Attributes:
        strategy: The strategy that computes the new model.
        metrics: The training metrics of each update.
        base: The base model's safetensors file. FedAvg does not need it.
        states: The files with the strategy's state for the base model, in the order of its
            `state`. Empty if the strategy starts from scratch.
        next_states: The files to which the strategy's state for the new model is written.
        clients: The sender of each update; empty under secure aggregation.
        secret: The seed of the strategy's random numbers.
    """

    strategy: Strategy
    metrics: Sequence[Mapping[str, float]] = ()
    base: Path | None = None
    states: Sequence[Path] = ()
    next_states: Sequence[Path] = ()
    clients: Sequence[str] = ()
    secret: str = ""


FEDAVG: Final = AggregationPlan(FedAvg())


@dataclass(frozen=True, slots=True)
class AggregationResult:
    """The result of an aggregation.

    Attributes:
        digest: The digest of the new model's tensors.
        non_trainable: The number of non-trainable tensors.
        unchanged: The indices of the updates whose trainable parameters equal the base model's.
    """

    digest: str
    non_trainable: int = 0
    unchanged: tuple[int, ...] = ()


class _BlockState(dict[str, Floats]):
    """An aggregation strategy's stored state, such as momentum, for one block of parameters.

    It is keyed by the names in the strategy's `state`.
    """

    def __missing__(self, name: str) -> Floats:
        raise LookupError(f"'{name}' is not declared in the strategy's `state`")


class _BlockSource:
    """A reader that supplies an aggregation strategy with blocks of the model and the updates."""

    def __init__(
        self,
        recipe: AggregationPlan,
        paths: Sequence[Path],
        weights: Sequence[int],
        origin: Path | None,
        late: Mapping[Path, StaleUpdateStep] | None,
        stack: ExitStack,
    ) -> None:
        self._recipe, self._weights = recipe, weights
        self.updates = stack.enter_context(closing(UpdateBlockReader(paths, origin, late)))
        self._base = stack.enter_context(
            closing(UpdateBlockReader([recipe.base] if recipe.base else []))
        )
        self._states = stack.enter_context(closing(UpdateBlockReader(recipe.states)))
        metadata = [file_layout(path).metadata for path in recipe.states[:1]]
        self.rounds = 1 + sum(int(fields[_ROUNDS]) for fields in metadata)
        self._step = BLOCK_SIZE
        if not recipe.strategy.sums_only:
            self._step = max(_MIN_BLOCK_SIZE, min(BLOCK_SIZE, _MAX_VALUES_IN_MEMORY // len(paths)))
        self._measured = np.zeros(0)

    def measure(self, entries: Sequence[TensorEntry], tensors: Sequence[int]) -> None:
        """Run the strategy's `measure` pass over some tensors, if it defines one."""
        strategy = self._recipe.strategy
        if type(strategy).measure is not Strategy.measure:
            all_blocks = (
                block for tensor in tensors for _, block in self.iter_blocks(tensor, entries)
            )
            with wrap_strategy_errors(strategy, _READ_ERRORS):
                measured = map(strategy.measure, all_blocks)
                self._measured = functools.reduce(np.add, measured, np.zeros(()))

    def iter_blocks(
        self, tensor: int, entries: Sequence[TensorEntry]
    ) -> Iterator[tuple[int, Block]]:
        """Yield the start offset and the content of each block of a tensor."""
        for start, stop in block_ranges(entries[tensor].size, self._step):
            yield start, self._block(entries[tensor], tensor, start, stop)

    def _block(self, entry: TensorEntry, *where: int) -> Block:
        _, start, stop = where
        block = Block(
            stop - start,
            lambda: next(self._base.read(*where)),
            lambda: self.updates.read(*where),
            self._weights,
            self._recipe.metrics,
            clients=self._recipe.clients,
            secret=self._recipe.secret,
        )
        block.name, block.shape, block.offset = entry.name, entry.shape, start
        names = self._recipe.strategy.state
        stored = [np.array(values, np.float64) for values in self._states.read(*where)]
        block.state = _BlockState(
            zip(names, stored or [np.zeros(block.size) for _ in names], strict=True)
        )
        block.rounds, block.measured = self.rounds, self._measured
        return block


# Stored: 0.1.0, for `all_trainable`.
def aggregate_updates(
    paths: Sequence[Path],
    weights: Sequence[int],
    base: SafetensorsLayout,
    into: Path,
    recipe: AggregationPlan = FEDAVG,
    origin: Path | None = None,
    stale_steps: Mapping[Path, StaleUpdateStep] | None = None,
    *,
    all_trainable: bool = False,
    padding: int = 0,
) -> AggregationResult:
    """Aggregate updates and write the result as a safetensors file.

    Args:
        paths: The updates' files, in summation order.
        weights: The ``num_samples`` of each update.
        base: The tensor names, types and shapes of the result. Its metadata is copied too.
        into: The output file. It is neither synced nor renamed.
        recipe: The strategy and its inputs.
        origin: The base model's safetensors file, which delta updates are added to.
        stale_steps: The stale updates, which were trained from older models.
        all_trainable: Whether to treat non-trainable tensors like all others, as earlier Roost
            releases did.
        padding: The number of bytes to leave free in the output's header.

    Raises:
        RejectedError: If a value exceeds the range of its type (not_finite).
        StrategyError: If the strategy raises an exception or returns an invalid result.
    """
    entries = base.entries
    with ExitStack() as stack:
        stack.enter_context(np.errstate(all="ignore"))  # Non-finite results are rejected.
        pieces = _BlockSource(recipe, paths, weights, origin, stale_steps, stack)
        declared = pieces.updates.non_trainable
        names = [entry.name for entry in entries]
        fixed = (
            frozenset[str]()
            if all_trainable
            else find_non_trainable(names, declared, base.metadata)
        )
        pieces.updates.non_trainable_indices = {i for i, name in enumerate(names) if name in fixed}
        strategy = recipe.strategy
        if not strategy.measures_per_tensor:
            pieces.measure(entries, range(len(entries)))
        subject = (
            "the mean"
            if isinstance(strategy, FedAvg)
            else f"the result of strategy '{strategy.name}'"
        )
        metadata = {**base.metadata, **({NON_TRAINABLE: encode_names(fixed)} if fixed else {})}
        model = stack.enter_context(
            closing(TensorWriter(into, entries, metadata, subject, padding))
        )
        wide = [replace(e, dtype=_STATE_DTYPES.get(e.dtype, e.dtype)) for e in entries]
        rounds = {_ROUNDS: str(pieces.rounds)}
        subject = f"the state of strategy '{strategy.name}'"
        states = [
            stack.enter_context(closing(TensorWriter(path, wide, rounds, subject)))
            for path in recipe.next_states
        ]
        sha = hashlib.sha256()
        background = stack.enter_context(closing(BackgroundSteps()))  # It stops before files close.
        for tensor, entry in enumerate(entries):
            header = digest_entry_header(entry.name, entry.dtype, entry.shape)
            background.add(functools.partial(sha.update, header))
            if strategy.measures_per_tensor:
                pieces.measure(entries, [tensor])
            for start, block in pieces.iter_blocks(tensor, entries):
                make = strategy.average_non_trainable if entry.name in fixed else strategy.average
                data = model.encode(tensor, _apply_strategy(strategy, make, block))
                if block.is_random:
                    _check_noise_covers(strategy, fixed)
                background.add(functools.partial(model.write, tensor, start, data))
                background.add(functools.partial(sha.update, data), len(data))
                for file, values in zip(states, block.state.values(), strict=True):
                    file.write(tensor, start, file.encode(tensor, values))
        background.finish()
        unchanged = pieces.updates.unchanged if len(fixed) < len(names) else ()
        return AggregationResult(sha.hexdigest(), len(fixed), tuple(sorted(unchanged)))


def _apply_strategy(strategy: Strategy, make: Callable[[Block], Floats], block: Block) -> Floats:
    """Call one of a strategy's methods on a block, and validate and return its result.

    Raises:
        StrategyError: If the method raises an exception, if the result or state is not as long
            as the block, or if the state has undeclared names.
    """
    with wrap_strategy_errors(strategy, _READ_ERRORS):
        result = make(block)
    subject = f"strategy '{strategy.name}'"
    if result is None:
        raise StrategyError(f"{subject}: `{make.__name__}` returned None")
    for name, values in {"the result": result, **block.state}.items():
        if np.shape(values) != (block.size,):
            mismatch = f"shape {np.shape(values)}, expected ({block.size},)"
            raise StrategyError(f"{subject}: {name} has {mismatch}")
    if tuple(block.state) != strategy.state:
        raise StrategyError(f"{subject} stored {[*block.state]}, which does not match its `state`")
    return result


def _check_noise_covers(strategy: Strategy, non_trainable: frozenset[str]) -> None:
    """Reject a strategy that draws random numbers, but leaves some tensors to a plain mean."""
    is_default = type(strategy).average_non_trainable is Strategy.average_non_trainable
    if non_trainable and is_default and not strategy.holds_out:
        raise StrategyError(
            f"strategy '{strategy.name}' draws random numbers, but non-trainable tensors such as "
            f"{min(non_trainable)!r} would bypass it and get no noise; define "
            "`average_non_trainable`, or `keep` those tensors on the devices"
        )
