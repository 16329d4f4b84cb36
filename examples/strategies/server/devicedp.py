"""Differential privacy for whole devices (DP-FedAvg; McMahan et al. 2018)."""

from functools import cache

import numpy as np
from pydantic import Field
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.task import accounting

MARGIN = 1.001
"""Extra noise, so that rounding the stored spend to float32 cannot exceed the budget."""
MIN_SHARE = 0.1
"""A round with less than this fraction of an even share of the budget would be mostly noise."""


class DeviceDp(Strategy):
    """The unweighted mean of clipped updates with Gaussian noise, within a privacy budget.

    It hides each device from those who get the models, but not from the server. The page
    device-dp.md lists what else it does not cover.
    """

    epsilon: float = Field(default=8.0, ge=0.1, le=100, description="budget for all rounds")
    delta: float = Field(default=1e-5, ge=1e-12, le=1e-3, description="far below 1 / devices")
    rounds: int = Field(default=10, ge=1, le=1000, description="rounds that the budget must last")
    clip: float = Field(default=1.0, gt=0, description="maximum norm of an update's change")

    state = ("spend", "done")

    def choose_noise(self, spend: float = 0.0, done: int = 0) -> float:
        """Return the noise multiplier that spreads the remaining budget over the remaining rounds.

        Args:
            spend: The sum of 1 / noise ** 2 over earlier rounds, which is how Gaussian noise
                composes.
            done: The number of earlier rounds.

        Raises:
            ValueError: If no round or too little budget remains.
        """
        budget = (MARGIN * calibrate_noise(self.epsilon, self.delta)) ** -2
        share = (budget - spend) / (self.rounds - done) if done < self.rounds else 0.0
        if share < MIN_SHARE * budget / self.rounds:
            spent = compute_epsilon(spend**-0.5, self.delta)
            raise ValueError(
                f"{done} rounds have spent epsilon {spent:.2g}; a resume keeps that budget, "
                f"so start a new experiment with --rounds {done} --strategy "
                f"devicedp:epsilon={min(100, 1.5 * max(spent, self.epsilon)):.2g},"
                f"rounds={2 * done},clip={self.clip:g},delta={self.delta:g}"
            )
        return float(share**-0.5)

    def measure(self, block: Block) -> Floats:
        """Return each update's squared change."""
        return np.asarray(((block.updates - block.base) ** 2).sum(axis=1))

    def average(self, block: Block) -> Floats:
        """Return the noisy mean. It ignores sample counts, which would let one device dominate."""
        multiplier = self.choose_noise(block.state["spend"].max(), int(block.state["done"].max()))
        block.state["spend"] += multiplier**-2
        block.state["done"] += 1
        factors = self.clip / np.maximum(self.clip, np.sqrt(block.measured))
        clipped = ((block.updates - block.base) * factors[:, None]).sum(axis=0)
        noise = multiplier * self.clip * draw_normal(block)
        return np.asarray(block.base + (clipped + noise) / len(factors))


def compute_epsilon(noise: float, delta: float) -> float:
    """Return the epsilon of one noisy sum that includes every device."""
    return accounting.epsilon(accounting.gaussian(noise, 1), delta)


@cache
def calibrate_noise(epsilon: float, delta: float) -> float:
    """Find the smallest noise multiplier that keeps one sum within epsilon, by bisection."""
    low, high = 1e-3, 1e5
    for _ in range(40):
        middle = (low * high) ** 0.5
        is_enough = compute_epsilon(middle, delta) <= epsilon
        low, high = (low, middle) if is_enough else (middle, high)
    return high


def draw_normal(block: Block) -> Floats:
    """Draw standard normal values from the cryptographic generator, by the Box-Muller method."""
    bits = np.frombuffer(block.random_bytes(16 * block.size), "<u8").reshape(2, -1)
    radius, angle = ((bits >> 11) + 1) / 2**53
    return np.asarray(np.sqrt(-2 * np.log(radius)) * np.cos(2 * np.pi * angle))
