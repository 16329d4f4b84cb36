"""The example strategy for differential privacy per device."""

from pathlib import Path
from runpy import run_path

import numpy as np
import pytest

EXAMPLE = run_path(str(Path(__file__).parents[2] / "examples/strategies/server/devicedp.py"))
DeviceDp = EXAMPLE["DeviceDp"]


@pytest.mark.parametrize(
    ("epsilon", "delta", "rounds"), [(8.0, 1e-5, 10), (3.0, 1e-5, 10), (1.0, 1e-7, 200)]
)
def test_epsilon_matches_the_renyi_accountant_and_is_not_below_the_tightest(epsilon, delta, rounds):
    dp = pytest.importorskip("dp_accounting")
    noise = DeviceDp(epsilon=epsilon, delta=delta, rounds=rounds).choose_noise()
    renyi = dp.rdp.RdpAccountant().compose(dp.GaussianDpEvent(noise), rounds).get_epsilon(delta)
    assert epsilon == pytest.approx(renyi, rel=0.03)
    assert epsilon >= dp.get_epsilon_gaussian(noise / rounds**0.5, delta)


@pytest.mark.parametrize("size", [0.01, 1e6])
def test_one_device_moves_the_model_by_at_most_the_clipping_norm(size):
    """Its sample count has no effect. The noise is the same, because the secret is."""
    base, *others = np.random.default_rng(0).normal(size=(4, 100))
    strategy, weights = DeviceDp(clip=0.5), [1, 1, 1, 10**9]
    without = strategy.combine(base, [*others, base], weights)
    moved = strategy.combine(base, [*others, base + size], weights) - without
    assert np.linalg.norm(moved) == pytest.approx(min(0.5, 10 * size) / 4)


def test_the_noise_is_normal_with_the_calibrated_deviation():
    strategy, zeros = DeviceDp(clip=2.0), np.zeros(200_000)
    first, second = (strategy.combine(zeros, [zeros] * 4, rounds=n) for n in (1, 2))
    noise = first / (strategy.choose_noise() * 2.0 / 4)
    moments = [np.mean(noise**power) for power in (1, 2, 3, 4)]
    assert moments == pytest.approx([0, 1, 0, 3], abs=0.05)
    assert abs(np.corrcoef(first, second)[0, 1]) < 0.01


@pytest.mark.parametrize(("epsilon", "rounds"), [(10.0, 20), (12.0, 30)])
def test_a_larger_budget_lasts_for_its_remaining_rounds_and_is_never_exceeded(epsilon, rounds):
    state = {}

    def train(**settings):
        DeviceDp(**settings).combine([0.0], [[1.0]], state=state)
        state["spend"] = state["spend"].astype(np.float32)  # As for a float32 model.
        return EXAMPLE["compute_epsilon"](float(state["spend"][0]) ** -0.5, 1e-5)

    assert 7.9 < [train() for _ in range(10)][-1] <= 8
    for total in (10, 20):
        with pytest.raises(ValueError, match="10 rounds have spent epsilon 8;"):
            train(rounds=total)
    spent = [train(epsilon=epsilon, rounds=rounds) for _ in range(rounds - 10)]
    assert 0.99 * epsilon < spent[-1] <= epsilon
