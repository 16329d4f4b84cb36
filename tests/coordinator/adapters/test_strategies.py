"""Strategies on files: in blocks, with what they keep between rounds."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.coordinator.adapters import aggregation
from roost.coordinator.adapters.aggregate_verification import AggregatedUpdate, recompute_digest
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.core.aggregation.strategy_loader import load, strategy_names
from roost.coordinator.core.errors import StrategyError
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.formats.model import digest, encode_safetensors, parse_model
from roost.wire.refusal import RejectedError

SHAPES = {
    "w": ((70, 1000), "<f4"),
    "b": ((), "<f8"),
    "half": ((3,), "<f2"),
    "none": ((0, 2), "<f4"),
}
AS_EVER = "ad7eabaf97636169b3590805fdbe8620ebf401b344c0efdd0f53d6299eebcd38"
Tensors = dict[str, Any]


def tensors(seed: int) -> Tensors:
    """Return a model's tensors."""
    rng = np.random.default_rng(seed)
    return {
        name: np.asarray(rng.standard_normal(shape)).astype(t)
        for name, (shape, t) in SHAPES.items()
    }


@pytest.fixture
def models(tmp_path: Path) -> ModelCache:
    """The coordinator's models."""
    return ModelCache(tmp_path / "models", lambda: 5.0)


@pytest.fixture
def updates(tmp_path: Path) -> list[AggregatedUpdate]:
    """Five updates of different weight."""
    found = []
    for number in range(5):
        path = tmp_path / f"u{number}"
        path.write_bytes(encode_safetensors(tensors(number + 1), {}))
        found.append(AggregatedUpdate(str(number), number + 1, path))
    return found


def add(models: ModelCache, content: bytes) -> str:
    """Put a model among the coordinator's, and return its digest."""
    name = digest(parse_model(content).tensors)
    models.path(name).write_bytes(content)
    return name


def run(models: ModelCache, base: str, updates: list[AggregatedUpdate], by: Strategy | None) -> str:
    """Average updates and return the model's digest."""
    weights = [each.num_samples for each in updates]
    paths, metrics = [each.path for each in updates], [each.metrics for each in updates]
    return models.aggregate(base, paths, weights, "r", by, metrics).digest


def test_fedavg_matches_the_recorded_digest(
    models: ModelCache, updates: list[AggregatedUpdate]
) -> None:
    """The digest was recorded before strategies were introduced (ROUND-020)."""
    base = add(models, encode_safetensors(tensors(0), {}))
    assert run(models, base, updates, None) == AS_EVER
    assert run(models, base, updates, load("fedavg")) == AS_EVER


@pytest.mark.parametrize("name", strategy_names())
def test_strategy_result_is_independent_of_block_size(
    models: ModelCache, updates: list[AggregatedUpdate], monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    base = add(models, encode_safetensors(tensors(0), {}))
    found = []
    for length in (100_000, 999):
        monkeypatch.setattr(aggregation, "BLOCK_SIZE", length)
        made = run(models, base, updates, load(name))
        found.append(parse_model(models.path(made).read_bytes()).tensors)
    for tensor, numbers in found[0].items():
        np.testing.assert_allclose(numbers, found[1][tensor], rtol=1e-5)


@pytest.mark.parametrize("form", ["json", "safetensors"])
def test_momentum_carries_over_and_rolls_back_with_the_model(
    models: ModelCache, updates: list[AggregatedUpdate], form: str
) -> None:
    """State is stored per resulting model, so a repeated round gives the same result.

    ROUND-071.
    """
    content = b'{"w":[1.0,2.0],"b":0.5}'
    if form == "safetensors":
        content = encode_safetensors({"w": np.asarray([1, 2], "<f2"), "b": np.asarray(0.5)}, {})
    for number, each in enumerate(updates):
        values = {"w": np.asarray([number, 3.0]), "b": np.asarray(1.0)}
        each.path.write_bytes(encode_safetensors(values, {}))
    by = load("fedavgm", {"momentum": 0.5})
    first = add(models, content)
    second = run(models, first, updates, by)
    third = run(models, second, updates, by)
    step = np.asarray([8 / 3 - 1, 1.0])  # the weighted mean is 8/3 and 3
    w = parse_model(models.path(second).read_bytes()).tensors["w"]
    np.testing.assert_allclose(w, [8 / 3, 3.0], rtol=1e-3)
    w = parse_model(models.path(third).read_bytes()).tensors["w"]
    np.testing.assert_allclose(w, [8 / 3, 3.0] + step / 2, rtol=1e-3)
    assert run(models, second, updates, by) == third, "as after a kill, or from the older version"
    assert len(by.state) == len(models.states.existing_paths(third, by)) == 1
    assert models.states.existing_paths(first, by) == []


def test_verification_uses_stored_strategy_state_and_raises_if_missing(
    models: ModelCache, updates: list[AggregatedUpdate], tmp_path: Path
) -> None:
    """ROUND-059."""
    content, by = encode_safetensors(tensors(0), {}), load("fedadam")
    base = add(models, content)
    made = run(models, base, updates, by)
    assert recompute_digest(content, base, updates, by) == made
    base, content = made, models.path(made).read_bytes()
    made = run(models, base, updates, by)
    assert recompute_digest(content, base, updates, by) != made
    assert recompute_digest(content, base, updates, by, tmp_path / "models") == made
    models.states.clean_up([base], 6.0)
    assert recompute_digest(content, base, updates, by, tmp_path / "models") == made
    models.states.clean_up([], 5.0)  # all of it is newer
    models.states.clean_up([], 6.0)
    with pytest.raises(FileNotFoundError):
        recompute_digest(content, base, updates, by, tmp_path / "models")


@pytest.mark.parametrize("damaged", [b"", b"no tensors"])
def test_corrupt_strategy_state_is_discarded_and_rebuilt(
    models: ModelCache, updates: list[AggregatedUpdate], damaged: bytes
) -> None:
    base, by = add(models, encode_safetensors(tensors(0), {})), load("fedadam")
    made = run(models, base, updates, by)
    for path in models.states.existing_paths(made, by):
        path.write_bytes(damaged)
    assert models.states.existing_paths(made, by) == []
    assert run(models, base, updates, by) == made
    assert len(models.states.existing_paths(made, by)) == 2


class Odd(Strategy):
    """Does what it is told."""

    state = ("kept",)
    spoil: Callable[[Block], Floats]

    def average(self, block: Block) -> Floats:
        """Make something wrong."""
        return self.spoil(block)


def _forget(block: Block) -> Floats:
    del block.state["kept"]
    return block.base


def _shorten(block: Block) -> Floats:
    block.state["kept"] = block.base[:1]
    return block.base


def _undeclared(block: Block) -> Floats:
    return block.base + block.state["step"]


def _nothing(_: Block) -> Any:
    return None


def _overflow(block: Block) -> Floats:
    block.state["kept"] = block.base + np.inf
    return block.base


@pytest.mark.parametrize(
    ("spoil", "why"),
    [
        (lambda block: block.base[1:], "the result has shape .*, expected "),
        (
            lambda block: block.base / 0,
            "result of strategy 'test_strategies' for tensor 'b' is not f",
        ),
        (_nothing, "`average` returned None"),
        (_undeclared, r"'test_strategies', line \d+: LookupError: 'step' is not declared"),
        (lambda block: block.metrics[0]["loss"], r"'test_strategies', line \d+: KeyError: 'loss'"),
        (_forget, "does not match its `state`"),
        (_shorten, "kept has shape"),
        (_overflow, "state of strategy 'test_strategies' for tensor 'b' is not finite"),
    ],
)
def test_invalid_strategy_result_raises_and_leaves_no_files(
    models: ModelCache, updates: list[AggregatedUpdate], spoil: Callable[[Block], Floats], why: str
) -> None:
    base = add(models, encode_safetensors(tensors(0), {}))
    with pytest.raises((StrategyError, RejectedError), match=why):
        run(models, base, updates, Odd(spoil=spoil))
    assert models.states.existing_paths(base, Odd(spoil=spoil)) == []
    assert [each.name for each in models.incoming_path("x").parent.iterdir()] == []


def test_aggregate_fsync_is_deferred_to_the_state_commit(
    tmp_path: Path, updates: list[AggregatedUpdate]
) -> None:
    """The model server can receive the model in the meantime (ROUND-014)."""
    later: list[Path] = []
    models = ModelCache(tmp_path / "models", lambda: 5.0, later.append)
    made = run(models, add(models, encode_safetensors(tensors(0), {})), updates, None)
    assert later == [models.path(made)]
