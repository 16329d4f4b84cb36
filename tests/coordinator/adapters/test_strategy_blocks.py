"""Blocks identify their tensor and clients, and have independent secret random numbers."""

import numpy as np
import pytest
from roost.coordinator.adapters.aggregation import AggregationPlan, aggregate_updates
from roost.coordinator.adapters.tensor_files import file_layout
from roost.coordinator.core.errors import StrategyError
from roost.coordinator.core.strategies import Block, Strategy
from safetensors.numpy import load_file, save_file

TENSORS = {"a": np.ones((1500, 1000)), "b": np.ones(3), "c": np.ones(3)}


class _Noise(Strategy):
    def average(self, block):
        return block.rng.random(block.size)


class _Position(Strategy):
    measures_per_tensor = True

    def measure(self, block):
        return block.updates.sum(axis=1)

    def average(self, block):
        assert (block.shape, block.clients) == (TENSORS[block.name].shape, ("x", "y"))
        assert block.size < TENSORS["a"].size
        return (block.offset + np.arange(block.size)) / block.measured[0]


@pytest.fixture
def aggregate(tmp_path):
    def run(strategy, tensors=TENSORS, **fields):
        file, result = tmp_path / "update", tmp_path / "result"
        save_file(tensors, file)
        plan = AggregationPlan(strategy, base=file, **fields)
        aggregate_updates([file, file], [1, 1], file_layout(file), result, plan, file)
        return load_file(result)

    return run


def test_layer_wise_rule_spans_the_blocks_of_one_tensor(aggregate):
    for values in aggregate(_Position(), clients=("x", "y")).values():
        np.testing.assert_array_equal(values.ravel(), np.arange(values.size) / values.size)


def test_no_two_blocks_or_secrets_share_random_numbers(aggregate):
    """ROUND-130."""
    first, again, other = (
        np.concatenate(
            [values for _, values in sorted(aggregate(_Noise(), secret=s).items())], None
        )
        for s in "sst"
    )
    np.testing.assert_array_equal(first, again)
    assert np.unique([first, other]).size == 2 * first.size


def test_noise_cannot_silently_miss_non_trainable_tensors(aggregate):
    class NoiseEverywhere(_Noise):
        average_non_trainable = _Noise.average

    tensors = {"w": np.ones(1), "bn.running_mean": np.ones(1)}
    with pytest.raises(StrategyError, match=r"'bn\.running_mean' would bypass it"):
        aggregate(_Noise(), tensors, secret="s")
    assert aggregate(NoiseEverywhere(), tensors, secret="s")["bn.running_mean"] < 1


@pytest.mark.parametrize(
    ("strategy", "message"), [(_Noise(), "without a secret"), (_Position(), "hides the clients")]
)
def test_missing_secret_or_clients_are_reported(aggregate, strategy, message):
    with pytest.raises(StrategyError, match=message):
        aggregate(strategy)


def test_disk_error_is_not_blamed_on_the_strategy(aggregate):
    """The coordinator retries such a round instead of failing it."""

    class Unreadable(Strategy):
        def average(self, _block):
            raise OSError("I/O error")

    with pytest.raises(OSError, match="I/O error"):
        aggregate(Unreadable())


def test_random_bytes_differ_between_draws_blocks_and_secrets_and_can_be_replayed():
    def draw_twice(secret, offset=0):
        block = Block(1, list, list, [1], secret=secret)
        block.offset = offset
        return block.random_bytes(16), block.random_bytes(16)

    assert draw_twice("a") == draw_twice("a")
    assert len({*draw_twice("a"), *draw_twice("a", 1), *draw_twice("b")}) == 6
