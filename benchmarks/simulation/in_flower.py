"""Run the task in Flower's simulation engine: `python in_flower.py CLIENTS PER_ROUND ROUNDS`."""

import json
import sys

from fashion_task import create_model
from flower_client import app as client
from flwr.app import ArrayRecord, Context
from flwr.serverapp import Grid, ServerApp
from flwr.serverapp.strategy import FedAvg
from flwr.simulation import run_simulation

clients, per_round, rounds = map(int, sys.argv[1:])
server = ServerApp()


def report(number: int, _arrays: ArrayRecord) -> None:
    """Print a line for each round, as `roost try --json` does."""
    if number:
        print(json.dumps({"event": "round", "round": number}), flush=True)


@server.main()
def main(grid: Grid, _context: Context) -> None:
    """Run the rounds, without evaluation."""
    strategy = FedAvg(per_round / clients, fraction_evaluate=0.0, min_available_nodes=clients)
    arrays = ArrayRecord(create_model().state_dict())
    result = strategy.start(grid, arrays, num_rounds=rounds, evaluate_fn=report)
    assert len(result.train_metrics_clientapp) == rounds


run_simulation(
    server, client, clients, backend_config={"client_resources": {"num_cpus": 1, "num_gpus": 0}}
)
