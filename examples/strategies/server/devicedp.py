"""Differential privacy for whole devices (DP-FedAvg; McMahan et al. 2018)."""

from functools import cache

import numpy as np
from pydantic import Field
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.task import accounting

MARGIN = 1.001
"""Extra noise, so that rounding the stored spend to float32 cannot exceed the budget."""


class DeviceDp(Strategy):
    """The unweighted mean of clipped updates with Gaussian noise, within a privacy budget.

    It hides each device from those who get the models, but not from the server. The page
    device-dp.md lists what else it does not cover.
    """

    epsilon: float = Field(default=8.0, ge=0.1, le=100, description="budget for all rounds")
    delta: float = Field(default=1e-5, ge=1e-12, le=1e-3, description="far below 1 / devices")
    rounds: int = Field(default=10, ge=1, le=1000, description="rounds that the budget must last")
    clip: float = Field(default=1.0, gt=0, description="maximum norm of an update's change")

    state = ("spend",)

    @property
    def noise(self) -> float:
        """The noise multiplier: the standard deviation of the noise on the sum, over `clip`."""
        return MARGIN * calibrate_noise(self.epsilon, self.delta, self.rounds)

    def measure(self, block: Block) -> Floats:
        """Return each update's squared change."""
        return np.asarray(((block.updates - block.base) ** 2).sum(axis=1))

    def average(self, block: Block) -> Floats:
        """Return the noisy mean. It ignores sample counts, which would let one device dominate."""
        # Gaussian mechanisms compose by adding 1 / noise ** 2, even if the settings change.
        spend = block.state["spend"] = block.state["spend"] + self.noise**-2
        if (total := compute_epsilon(spend.max() ** -0.5, self.delta)) > self.epsilon:
            raise ValueError(
                f"round {block.rounds} would bring epsilon to {total:.3g}, above {self.epsilon:g}; "
                "to continue, set a larger epsilon and the total number of rounds"
            )
        factors = self.clip / np.maximum(self.clip, np.sqrt(block.measured))
        clipped = ((block.updates - block.base) * factors[:, None]).sum(axis=0)
        noise = self.noise * self.clip * draw_normal(block)
        return np.asarray(block.base + (clipped + noise) / len(factors))


def compute_epsilon(noise: float, delta: float, rounds: int = 1) -> float:
    """Return the epsilon of some rounds, as if a device took part in all of them."""
    return accounting.epsilon(accounting.gaussian(noise, 1, rounds), delta)


@cache
def calibrate_noise(epsilon: float, delta: float, rounds: int) -> float:
    """Find the smallest noise multiplier that keeps the rounds within epsilon, by bisection."""
    low, high = 1e-3, 1e5
    for _ in range(40):
        middle = (low * high) ** 0.5
        is_enough = compute_epsilon(middle, delta, rounds) <= epsilon
        low, high = (low, middle) if is_enough else (middle, high)
    return high


def draw_normal(block: Block) -> Floats:
    """Draw standard normal values from the cryptographic generator, by the Box-Muller method."""
    bits = np.frombuffer(block.random_bytes(16 * block.size), "<u8").reshape(2, -1)
    radius, angle = ((bits >> 11) + 1) / 2**53
    return np.asarray(np.sqrt(-2 * np.log(radius)) * np.cos(2 * np.pi * angle))
