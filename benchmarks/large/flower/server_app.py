"""A Flower server app that records when each round ends, and a row of changes per tensor."""

import json
import time
from pathlib import Path

from flwr.app import ArrayRecord, Context
from flwr.serverapp import Grid, ServerApp
from flwr.serverapp.strategy import FedAvg
from synthetic import make_model

app = ServerApp()


@app.main()
def main(grid: Grid, context: Context) -> None:
    """Run the rounds once all devices are connected."""
    config = context.run_config
    while len(list(grid.get_node_ids())) < config["devices"]:
        time.sleep(0.1)
    ends, initial = [], list(make_model(config["millions"]).values())
    result = FedAvg(fraction_evaluate=0.0, min_available_nodes=config["devices"]).start(
        grid=grid,
        initial_arrays=ArrayRecord(initial),
        num_rounds=config["rounds"],
        evaluate_fn=lambda _round, _arrays: ends.append(time.monotonic()),
    )
    tensors = zip(result.arrays.to_numpy_ndarrays(), initial, strict=True)
    changes = [(after[-1] - before[-1]).tolist() for after, before in tensors]
    partial = Path(config["folder"]) / "rounds.partial"
    partial.write_text(json.dumps({"ends": ends, "changes": changes}))
    partial.rename(partial.with_suffix(".json"))
