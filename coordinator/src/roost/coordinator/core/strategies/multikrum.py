"""Multi-Krum (Blanchard et al. 2017)."""

import numpy as np
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.strategy_specs import MultiKrumSpec


class MultiKrum(MultiKrumSpec, Strategy):
    """The mean of the updates that are closest to their neighbors. Outliers are dropped entirely.

    It ignores sample counts, and drops honest devices whose data differs from that of the others.
    It needs 2 × `attackers` + 3 updates, and compares every pair, which is slow for hundreds.
    """

    holds_out = True

    def measure(self, block: Block) -> Floats:
        """Return the pairwise squared distances between the updates."""
        updates = block.updates
        squares = np.zeros((len(updates), len(updates)))
        for number, update in enumerate(updates):
            squares[number, :number] = ((updates[:number] - update) ** 2).sum(axis=1)
        return squares + squares.T

    def average(self, block: Block) -> Floats:
        """Return the mean of the updates after dropping the `attackers` most outlying ones."""
        count = len(block.weights)
        near = np.sort(block.measured, axis=1)[:, 1 : count - self.attackers - 1]  # 0: itself
        best = np.argsort(near.sum(axis=1), kind="stable")[: count - self.attackers]
        return block.mean(np.isin(np.arange(count), best))
