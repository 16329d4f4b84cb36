"""FedAdam (Reddi et al. 2021), with Adam's bias correction."""

import math

from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.strategy_specs import FedAdamSpec


class FedAdam(FedAdamSpec, Strategy):
    """Server-side Adam, with an adaptive step size per parameter. For sparse and non-IID data.

    Try several values of `lr`, usually from 0.01 to 0.1, since the best one depends on the model.
    """

    state = ("step", "square")
    sums_only = True

    def average(self, block: Block) -> Floats:
        """Apply a bias-corrected Adam step, using the mean change as the pseudo-gradient."""
        change = block.mean() - block.base
        step = self.beta1 * block.state["step"] + (1 - self.beta1) * change
        square = self.next_square(block.state["square"], change**2)
        block.state.update(step=step, square=square)
        correction = math.sqrt(1 - self.beta2**block.rounds) / (1 - self.beta1**block.rounds)
        return block.base + self.lr * correction * step / (square**0.5 + self.tau)

    def next_square(self, last: Floats, now: Floats) -> Floats:
        """Return the second-moment estimate, updated with the current squared step."""
        return self.beta2 * last + (1 - self.beta2) * now
