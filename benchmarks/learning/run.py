"""Rounds to 97% test accuracy on MNIST, compared with the FedAvg paper.

Each of 100 proplet processes holds 600 images. Each round samples ten of them, which train a
784-200-200-10 MLP for one epoch with batch size 10. This is the row "2NN, E = 1, B = 10,
C = 0.1" of McMahan et al. 2017 (arXiv:1602.05629), table 2.
"""

import contextlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from roost.client.digits import Split, write_xy
from roost.client.mqtt.connection import BrokerConnection
from roost.modeling.architectures import accuracy
from roost.protocol.round.formats.model import parse_model
from roost.site.state_dir import StateDir

from benchmarks.rounds.run import BIN, roost_up

from .mnist import deal, fetch

METHOD = (
    "Convergence of FedAvg: rounds to 97% accuracy on MNIST's 10,000 test images. Each round "
    "samples 10 of 100 proplets with 600 images each, which train a 784-200-200-10 MLP for one "
    "epoch with batch size 10. The paper uses the same algorithm, so reaching the accuracy within "
    "its number of rounds shows correctness, not speed."
)
CLIENTS = 100
PER_ROUND = 10
TARGET = 0.97
# The paper trains on all samples.
HYPERPARAMS = {"epochs": 1, "batch_size": 10, "lr": 0.1, "holdout": 0}
FETCH_S = 60.0
#: The mount and model name, the row's label, and the paper's number of rounds.
CASES = (("alike", "IID", 87), ("shards", "non-IID, mostly two classes per device", 664))


def measure() -> list[dict[str, Any]]:
    """Return one row for each partitioning."""
    with tempfile.TemporaryDirectory() as folder:
        train, test = fetch(Path(folder))
        state = StateDir.at(Path(folder, "state"))
        for mount, _, _ in CASES:
            for number, own in enumerate(deal(train, CLIENTS, alike=mount == "alike"), 1):
                write_xy(state.mount(f"proplet-{number}", mount), own)
        with roost_up(state.root, CLIENTS) as url:
            await_proplets(state)
            return [measure_case(state, url, test, *case) for case in CASES]


def roost(state: StateDir, *words: object) -> list[str]:
    """Return the command line of a `roost` command for this Roost."""
    return [str(BIN / "roost"), *map(str, words), "--json", "--state", str(state.root)]


def await_proplets(state: StateDir) -> None:
    """Wait until all proplets are online; each takes one CPU second to start."""
    online = 0
    while online < CLIENTS:
        listed = subprocess.run(roost(state, "device", "list"), capture_output=True, check=False)
        online = listed.stdout.count(b'"status":"online"')


def measure_case(
    state: StateDir, url: str, test: Split, name: str, label: str, paper: int
) -> dict[str, Any]:
    """Train until the target is reached, or for as many rounds as the paper took."""
    init = ("model", "init", "--arch", "mlp", "--layers", "784,200,200,10", "--model", name)
    subprocess.run(roost(state, *init), check=True, capture_output=True)
    rounds, reached = 0, 0.0
    with (
        BrokerConnection.connect(url) as wire,
        contextlib.closing(learn(state, name, paper)) as models,
    ):
        for topic in models:
            rounds += 1
            reached = accuracy(parse_model(wire.fetch(topic, FETCH_S)).tensors, test.x, test.y)
            print(f"{name} round {rounds}: {reached:.2%}", file=sys.stderr, flush=True)
            if reached >= TARGET:
                break
    return {
        "row": f"{label}; final accuracy {reached:.1%}",
        "value": rounds,
        "unit": "rounds",
        "peer": "[McMahan et al. 2017](https://arxiv.org/abs/1602.05629), table 2",
        "peer_value": paper,
        "ratio": rounds / paper,
        "budget": "≤ 1",
        "met": reached >= TARGET,
    }


def learn(state: StateDir, name: str, rounds: int) -> Iterator[str]:
    """Yield the topic of each round's model; closing the generator stops the experiment."""
    order = ("--rounds", rounds, "--per-round", PER_ROUND, "--model", f"fl/models/{name}_v0")
    hyperparams = json.dumps({**HYPERPARAMS, "dataset": name})
    command = roost(
        state, "experiment", "start", "--id", name, *order, "--hyperparams", hyperparams
    )
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            for line in process.stdout:
                event = json.loads(line)
                if "outcome" in event:  # a round's result; the last line is the experiment's
                    yield event["model_topic"]
        finally:
            stop = roost(state, "experiment", "stop", name)
            subprocess.run(stop, check=False, capture_output=True)
            process.communicate()


if __name__ == "__main__":
    print(json.dumps(measure(), indent=1))
