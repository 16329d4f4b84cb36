"""FedAvg with a bound on the norm of each update (Sun et al. 2019)."""

import numpy as np
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.strategy_specs import NormClipSpec


class NormClip(NormClipSpec, Strategy):
    """FedAvg with norm clipping of each update, so that no device can move the model far.

    Updates are weighted by self-reported sample counts, so cap those with `max_samples`.
    """

    holds_out = True

    def measure(self, block: Block) -> Floats:
        """Return the squared norm of each update's difference from the base model."""
        return np.asarray(((block.updates - block.base) ** 2).sum(axis=1))

    def average(self, block: Block) -> Floats:
        """Return the base model plus the mean of the updates' norm-clipped changes."""
        lengths = np.sqrt(block.measured)
        longest = self.norm or np.median(lengths)
        return block.mean_step(np.where(lengths > longest, longest / lengths, 1))
