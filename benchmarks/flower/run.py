"""Round time of one unchanged Flower app, on Roost and in Flower's own deployment."""

import tempfile
from pathlib import Path
from typing import Any, NamedTuple

import torch  # `make torch` installs it

from benchmarks.comparison import median
from benchmarks.flower.on_roost import allow_app, run_server
from benchmarks.report import HEADLINE_RUNS
from benchmarks.rounds.run import roost_up
from benchmarks.training.flower.deployment import run_flower
from benchmarks.training.run import EXAMPLE, await_devices, row

METHOD = (
    "One unchanged Flower app on Roost (`examples/flower`) and in Flower's deployment runtime (a "
    "SuperLink and SuperNodes). It is the app of the `training` section: two local devices train "
    "`examples/pytorch/digits.py` with FedAvg, on one thread each. Flower starts a process for "
    "every message, as Roost does without `--stay`. Times are medians of whole rounds, training "
    f"included, without the first round. Each is the median of {HEADLINE_RUNS} alternating runs."
)
DEVICES, ROUNDS = 2, 4


class Comparison(NamedTuple):
    """The seconds per round and of training, and the largest difference between the models."""

    warm_s: float
    cold_s: float
    flower_s: float
    training_s: float
    difference: float


def compare() -> Comparison:
    """Run the app under Flower, then on Roost with and without `--stay`."""
    with tempfile.TemporaryDirectory() as name:
        flower, state = Path(name, "flower"), Path(name, "roost")
        flower.mkdir()
        state.mkdir()
        script = Path(name, "digits.py")
        script.write_text(EXAMPLE.read_text().partition("\n\nfit(model")[0] + "\n")
        rounds = {"flower": run_flower(script, flower, DEVICES, ROUNDS)}
        app = flower / "app"
        with roost_up(state, DEVICES) as broker:
            await_devices(state)
            for program, options in (("cold", ()), ("warm", ("--stay",))):
                allow_app(program, app, "--state", state, *options)
                config = f"devices={DEVICES} rounds={ROUNDS}"
                rounds[program] = run_server(program, app, state, config, "--broker", broker)
        ours, theirs = (torch.load(folder / "model.pt") for folder in (state, flower))
    difference = max((ours[key] - theirs[key]).abs().max().item() for key in theirs)
    warm, cold, peer = (
        median([result["seconds"] for result in rounds[side][1:]])
        for side in ("warm", "cold", "flower")
    )
    training = min(result["own"] for result in rounds["warm"])
    return Comparison(warm, cold, peer, training, difference)


def measure() -> list[dict[str, Any]]:
    """Return the median times of several comparisons, and their largest difference."""
    runs = [compare() for _ in range(HEADLINE_RUNS)]
    print(*runs, sep="\n")
    warm, cold, peer, training, _ = median(runs)
    difference = max(run.difference for run in runs)
    return [
        row(
            f"round with {training:.2f} s of training, ClientApp preloaded (`--stay`)",
            (warm, peer, "s"),
            "Flower's time",
            met=warm <= peer,
        ),
        row("round, ClientApp restarted for every message", (cold, peer, "s"), "–", met=True),
        {
            "row": f"largest difference from Flower's parameters after {ROUNDS} rounds",
            "value": difference,
            "unit": "",
            "peer": "–",
            "peer_value": None,
            "ratio": None,
            "budget": "0",
            "met": difference == 0,
        },
    ]
