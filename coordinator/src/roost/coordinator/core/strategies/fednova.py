"""FedNova (Wang et al. 2020), for devices that train by plain SGD."""

import numpy as np
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.strategy_specs import FedNovaSpec


class FedNova(FedNovaSpec, Strategy):
    """FedAvg normalized by local steps, so devices that take more steps do not bias the model.

    Steps are derived from the sample count and batch size, unless all participants report a `steps`
    metric. Devices must train without momentum and without `proximal_mu`.
    """

    sums_only = True

    def average(self, block: Block) -> Floats:
        """Rescale each update as if all devices had taken the same number of steps."""
        if all("steps" in metrics for metrics in block.metrics):
            steps = np.asarray([max(1.0, metrics["steps"]) for metrics in block.metrics])
        else:
            steps = np.ceil(block.weights / self.batch_size)
        mean_steps = (steps * block.weights).sum() / block.weights.sum()
        return block.mean_step(mean_steps / steps)
