"""FedAvg (McMahan et al. 2017)."""

from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.strategy_specs import FedAvgSpec


class FedAvg(FedAvgSpec, Strategy):
    """The mean of the updates, each weighted by its number of samples."""

    sums_only = True

    def average(self, block: Block) -> Floats:
        """Return the weighted mean."""
        return block.mean()
