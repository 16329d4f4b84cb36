"""The median of each parameter (Yin et al. 2018)."""

import numpy as np
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.strategy_specs import MedianSpec


class Median(MedianSpec, Strategy):
    """The coordinate-wise median. It is robust as long as fewer than half of the updates are bad.

    It ignores sample counts, and it ignores rare data that only a few devices have.
    """

    holds_out = True

    def average(self, block: Block) -> Floats:
        """Return the median of each parameter across the updates."""
        ordered = np.sort(block.updates, axis=0)
        count = len(ordered)
        return np.asarray((ordered[(count - 1) // 2] + ordered[count // 2]) / 2)
