"""A layer-wise aggregation rule."""

import numpy as np
from pydantic import Field
from roost.coordinator.core.strategies import Block, Floats, Strategy


class LayerClip(Strategy):
    """FedAvg that clips each update's change per tensor, except for biases, and can add noise."""

    limit: float = Field(default=0.3, gt=0, description="maximum norm of a tensor's change")
    noise: float = Field(default=0.0, ge=0, description="standard deviation of the noise")

    measures_per_tensor = True

    def measure(self, block: Block) -> Floats:
        """Return each update's squared change."""
        return np.asarray(((block.updates - block.base) ** 2).sum(axis=1))

    def average(self, block: Block) -> Floats:
        """Return the mean of the clipped updates."""
        if block.name.endswith("bias"):
            return block.mean()
        mean = block.mean_step(self.limit / np.maximum(self.limit, np.sqrt(block.measured)))
        return mean + block.rng.normal(0, self.noise, block.size) if self.noise else mean
