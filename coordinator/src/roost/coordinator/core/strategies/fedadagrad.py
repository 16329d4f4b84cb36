"""FedAdagrad (Reddi et al. 2021)."""

from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.strategy_specs import FedAdagradSpec


class FedAdagrad(FedAdagradSpec, Strategy):
    """Server-side Adagrad: a parameter's steps shrink the more it has moved.

    The step size only decreases, so it does not suit models trained for hundreds of rounds.
    """

    state = ("squares",)
    sums_only = True

    def average(self, block: Block) -> Floats:
        """Apply an Adagrad step: the mean change over the root of its accumulated squares."""
        change = block.mean() - block.base
        squares = block.state["squares"] + change**2
        block.state["squares"] = squares
        return block.base + self.lr * change / (squares**0.5 + self.tau)
