"""The benchmark's task in pfl-research: `python in_pfl.py CLIENTS PER_ROUND ROUNDS`."""

import json
import sys

import torch
from fashion_task import ALPHA, create_model, load
from pfl.aggregate.simulate import SimulatedBackend
from pfl.aggregate.weighting import WeightByDatapoints
from pfl.algorithm import FederatedAveraging, NNAlgorithmParams
from pfl.callback.base import TrainingProcessCallback
from pfl.data import FederatedDataset
from pfl.data.dataset import Dataset
from pfl.hyperparam import NNEvalHyperParams, NNTrainHyperParams
from pfl.metrics import Metrics
from pfl.model.pytorch import PyTorchModel
from roost.coordinator.core.planning.client_sampling import sample_uniformly
from roost.train.datasets.partitioning import dirichlet_partition
from torch.utils.data import DataLoader, TensorDataset


class ShuffledDataset(Dataset):
    """A client's data, with the same loader as in the other simulators."""

    def iter(self, batch_size: int | None) -> DataLoader:
        """Return the batches of one epoch."""
        return DataLoader(TensorDataset(*self.raw_data), batch_size=batch_size, shuffle=True)


class PrintRound(TrainingProcessCallback):
    """A callback that prints the end of each round."""

    def after_central_iteration(
        self, *_args: object, central_iteration: int
    ) -> tuple[bool, Metrics]:
        """Print the round's number, and continue."""
        print(json.dumps({"event": "round", "round": central_iteration + 1}), flush=True)
        return False, Metrics()


clients, per_round, rounds = map(int, sys.argv[1:4])
(x, y), network = load("train"), create_model()
network.loss = lambda inputs, labels: torch.nn.functional.cross_entropy(network(inputs), labels)
network.metrics = lambda *_batch: {}
parts = {
    f"proplet-{n}": ShuffledDataset(dirichlet_partition((x, y), y, ALPHA, n, clients))
    for n in range(1, clients + 1)
}
sampled = (
    name
    for number in range(1, rounds + 1)
    for name in sample_uniformly((*parts,), per_round, f"try:{number:04d}")
)
data = FederatedDataset(parts.__getitem__, sampled.__next__)
FederatedAveraging().run(
    NNAlgorithmParams(rounds, rounds + 1, train_cohort_size=per_round, val_cohort_size=0),
    SimulatedBackend(data, data, [WeightByDatapoints()]),
    PyTorchModel(network, torch.optim.SGD, torch.optim.SGD(network.parameters(), lr=1.0)),
    NNTrainHyperParams(local_num_epochs=1, local_learning_rate=0.05, local_batch_size=32),
    NNEvalHyperParams(local_batch_size=None),
    [PrintRound()],
    send_metrics_to_platform=False,
)
