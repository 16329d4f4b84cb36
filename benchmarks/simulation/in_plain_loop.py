"""FedAvg in PyTorch, on Roost's clients: `python in_plain_loop.py CLIENTS PER_ROUND ROUNDS`.

With a fourth argument, Lightning trains. Hydra then starts `once`, or for `each` client.
"""

import json
import sys

import torch
from fashion_task import ALPHA, create_model, load, train
from roost.coordinator.core.planning.client_sampling import sample_uniformly
from roost.train.datasets.partitioning import dirichlet_partition
from torch.utils.data import TensorDataset

clients, per_round, rounds = map(int, sys.argv[1:4])
if hydra_starts := sys.argv[4:]:
    from lightning_task import create_train_function

    del sys.argv[1:]
    train = create_train_function(starts_once=hydra_starts == ["once"])
(x, y), model = load("train"), create_model()
parts = {
    f"proplet-{n}": dirichlet_partition(TensorDataset(x, y), y, ALPHA, n, clients)
    for n in range(1, clients + 1)
}
weights = create_model().state_dict()
for number in range(1, rounds + 1):
    sampled = [parts[name] for name in sample_uniformly((*parts,), per_round, f"try:{number:04d}")]
    total = {name: torch.zeros_like(value, dtype=torch.float64) for name, value in weights.items()}
    for data in sampled:
        model.load_state_dict(weights)
        train(model, data)
        for name, value in model.state_dict().items():
            total[name].add_(value, alpha=len(data))
    weights = {name: (value / sum(map(len, sampled))).float() for name, value in total.items()}
    print(json.dumps({"event": "round", "round": number}), flush=True)
