"""The trimmed mean of each parameter (Yin et al. 2018)."""

import numpy as np
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.strategy_specs import TrimmedMeanSpec


class TrimmedMean(TrimmedMeanSpec, Strategy):
    """The mean of each parameter, excluding its largest and smallest values.

    It ignores sample counts, and it ignores rare data that only a few devices have.
    """

    holds_out = True

    def average(self, block: Block) -> Floats:
        """Return the mean of each parameter after trimming both extremes."""
        ordered = np.sort(block.updates, axis=0)
        out = int(self.trim * len(ordered))
        return np.asarray(ordered[out : len(ordered) - out].mean(axis=0))
