"""FedAvgM (Hsu et al. 2019)."""

from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.strategy_specs import FedAvgMSpec


class FedAvgM(FedAvgMSpec, Strategy):
    """FedAvg with server momentum, which is more stable on strongly non-IID data."""

    state = ("step",)
    sums_only = True

    def average(self, block: Block) -> Floats:
        """Apply the updates' mean change to the base model, with momentum from earlier rounds."""
        step = self.momentum * block.state["step"] + (block.mean() - block.base)
        block.state["step"] = step
        return block.base + self.lr * step
