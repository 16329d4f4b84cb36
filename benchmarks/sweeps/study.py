"""A small study of FedAvg and FedDyn: `python study.py roost`, or `loop` for plain PyTorch."""

import sys
from itertools import product

import roost.train as fl
import torch
from numpy.typing import NDArray
from roost.coordinator.core.strategies import Block, Strategy
from roost.train.datasets.partitioning import dirichlet_partition
from sklearn.datasets import load_digits
from torch.nn.utils import parameters_to_vector, vector_to_parameters

CLIENTS, PER_ROUND, ROUNDS, TRAINING_ROWS = 20, 5, 20, 1400
GRID = list(product((0.0, 0.1), (0.1, 1.0), range(3)))
"""FedDyn's penalty (0 for FedAvg), the Dirichlet concentration and the seed."""
Tensors = list[torch.Tensor]


@fl.cache
def load() -> tuple[torch.Tensor, torch.Tensor]:
    """Return the images and their labels."""
    x, y = load_digits(return_X_y=True)
    return torch.tensor(x / 16).float(), torch.tensor(y)


def create_network() -> torch.nn.Module:
    """Return an untrained MLP."""
    return torch.nn.Sequential(torch.nn.Linear(64, 32), torch.nn.ReLU(), torch.nn.Linear(32, 10))


def score(network: torch.nn.Module, x: torch.Tensor, y: torch.Tensor) -> dict[str, float]:
    """Return the accuracy on the test rows."""
    hits = network(x[TRAINING_ROWS:]).argmax(1) == y[TRAINING_ROWS:]
    return {"accuracy": hits.float().mean().item()}


def train(network: torch.nn.Module, duals: Tensors, rows: Tensors, penalty: float) -> None:
    """Take 20 full-batch steps with FedDyn's correction, and update the client's state."""
    start = [parameter.detach().clone() for parameter in network.parameters()]
    triples = list(zip(network.parameters(), start, duals, strict=True))
    optimizer = torch.optim.SGD(network.parameters(), lr=0.1)
    for _ in range(20):
        optimizer.zero_grad()
        torch.nn.functional.cross_entropy(network(rows[0]), rows[1]).backward()
        for parameter, first, dual in triples:
            parameter.grad += penalty * (parameter.detach() - first) - dual
        optimizer.step()
    for parameter, first, dual in triples:
        dual.sub_(penalty * (parameter.detach() - first))


def client() -> None:
    """Train or evaluate on one simulated device."""
    (x, y), network = load(), create_network()
    data = x[:TRAINING_ROWS], y[:TRAINING_ROWS]
    rows = fl.shard(data, labels=data[1], alpha=fl.settings["alpha"])
    duals = torch.nn.ParameterList(map(torch.zeros_like, network.parameters()))
    duals.requires_grad_(requires_grad=False)
    fl.evaluate(lambda: score(network, x, y), samples=len(y) - TRAINING_ROWS)
    with fl.round({"network": network, "duals": duals}, samples=len(rows[0]), keep="duals.*"):
        train(network, duals, rows, fl.settings["penalty"])


class FedDyn(Strategy):
    """FedDyn's server."""

    state = ("drift",)

    def average(self, block: Block) -> NDArray:
        """Return the mean update, corrected by the accumulated drift."""
        block.state["drift"] -= (block.updates - block.base).sum(0) / CLIENTS
        return block.updates.mean(0) - block.state["drift"]


def run_in_roost() -> None:
    """Simulate each configuration on one worker."""
    from roost.simulation import simulate  # noqa: PLC0415 - the loop must not pay for it

    for penalty, alpha, seed in GRID:
        simulate(
            client,
            devices=CLIENTS,
            per_round=PER_ROUND,
            rounds=ROUNDS,
            seed=seed,
            workers=1,
            strategy=FedDyn if penalty else None,
            hyperparams={"alpha": alpha, "penalty": penalty},
        )


def run_in_loop() -> None:
    """Run each configuration in this process, with one evaluation per round."""
    x, y = load()
    data = x[:TRAINING_ROWS], y[:TRAINING_ROWS]
    for penalty, alpha, seed in GRID:
        torch.manual_seed(seed)
        network = create_network()
        parts = [dirichlet_partition(data, data[1], alpha, n + 1, CLIENTS) for n in range(CLIENTS)]
        duals = [list(map(torch.zeros_like, network.parameters())) for _ in parts]
        base = parameters_to_vector(network.parameters()).detach()
        state = torch.zeros_like(base)
        for _ in range(ROUNDS):
            updates, sampled = [], torch.randperm(CLIENTS)[:PER_ROUND].tolist()
            for n in sampled:
                vector_to_parameters(base.clone(), network.parameters())
                train(network, duals[n], parts[n], penalty)
                updates.append(parameters_to_vector(network.parameters()).detach())
            stacked, sizes = torch.stack(updates), torch.tensor([len(parts[n][1]) for n in sampled])
            state -= (stacked - base).sum(0) / CLIENTS
            base = stacked.mean(0) - state if penalty else sizes.float() @ stacked / sizes.sum()
            vector_to_parameters(base.clone(), network.parameters())
            score(network, x, y)


if __name__ == "__main__":
    {"roost": run_in_roost, "loop": run_in_loop}[sys.argv[1]]()
