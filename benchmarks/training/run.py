"""Per-round overhead of a PyTorch script in Roost and in Flower."""

import getpass
import json
import runpy
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import torch  # `make torch` installs it
from safetensors.torch import load_file

from benchmarks.rounds.run import BIN, roost_up
from benchmarks.training.flower.deployment import VERSION, run_flower
from benchmarks.training.memory import Memory

METHOD = (
    "Per-round overhead of a PyTorch script in Roost and Flower. Two local devices train "
    "`examples/pytorch/digits.py`, each with one thread, half of the data and the same initial "
    "model. Both systems use their production setup over loopback: a broker, services and "
    "proplets for Roost; a SuperLink and SuperNodes, which restart the script every round, for "
    "Flower. Overhead is everything except evaluating and training in the loaded script, and "
    "includes importing PyTorch. Times are for the fastest round, because other load only adds "
    "time; medians are also given. Memory is the peak of one script plus the processes that run "
    "it."
)
EXAMPLE = Path(__file__).parents[2] / "examples/pytorch/digits.py"
IN_ROOST = Path(__file__).with_name("in_roost.py")
DEVICES, ROUNDS, COLD_ROUNDS = 2, 6, 3
WARM_S, OF_FLOWER = 0.3, 0.1
TEST_DIGITS = 360
STARTS_WITHIN_S = 120

Rounds = list[dict[str, float]]


def measure() -> list[dict[str, Any]]:
    """Run the same rounds on both sides."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        script = folder / "digits.py"
        script.write_text(EXAMPLE.read_text().partition("\n\nfit(model")[0] + "\n")
        (folder / "roost").mkdir()
        with Memory("roost.proplet") as roost_mb:
            warm, cold = run_roost(folder, script)
        (folder / "flower").mkdir()
        with Memory("flower-supernode") as flower_mb:
            flower = run_flower(script, folder / "flower", DEVICES, ROUNDS)
        accuracies = {
            "roost": accuracy(script, load_file(folder / "roost/model.safetensors")),
            "flower": accuracy(script, torch.load(folder / "flower/model.pt")),
        }
    own = min(record["own"] for record in warm)
    quickest, median = (
        {
            name: of(record["seconds"] for record in rounds) - own
            for name, rounds in (("warm", warm), ("cold", cold), ("flower", flower))
        }
        for of in (min, statistics.median)
    )
    noise = 2 * (2 * accuracies["flower"] * (1 - accuracies["flower"]) / TEST_DIGITS) ** 0.5
    return [
        row(
            f"round overhead beyond {own:.2f} s of training, script preloaded (`--stay`); "
            f"medians {median['warm']:.2f} and {median['flower']:.1f} s",
            (quickest["warm"], quickest["flower"], "s"),
            f"{WARM_S} s, and {OF_FLOWER} × Flower",
            met=quickest["warm"] <= min(WARM_S, OF_FLOWER * quickest["flower"]),
        ),
        row(
            f"round overhead, script restarted every round; median {median['cold']:.1f} s",
            (quickest["cold"], quickest["flower"], "s"),
            "–",
            met=True,
        ),
        row(
            "memory per device, all processes",
            (roost_mb.most(), flower_mb.most(), "MB"),
            "–",
            met=True,
        ),
        row(
            f"accuracy after {ROUNDS} rounds",
            (100 * accuracies["roost"], 100 * accuracies["flower"], "%"),
            f"± {100 * noise:.1f} %, sampling error",
            met=abs(accuracies["roost"] - accuracies["flower"]) <= noise,
        ),
    ]


def run_roost(folder: Path, script: Path) -> tuple[Rounds, Rounds]:
    """Return the round timings with a preloaded script, and with one restarted every round."""
    state = script.parent / "roost"
    shutil.copy(IN_ROOST, script.parent)
    proplets = ",".join(f"proplet-{n}" for n in range(1, DEVICES + 1))

    def roost(*words: str) -> list[dict[str, Any]]:
        command: list[Any] = [BIN / "roost", *words[:2], "--state", state, "--json", *words[2:]]
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False, cwd=folder)
        assert done.returncode == 0, done.stdout
        return [json.loads(line) for line in done.stdout.splitlines()]

    def learn(name: str, rounds: int, *options: str) -> Rounds:
        env = ["--env", "OMP_NUM_THREADS=1", "--env", f"ROOST_SHARD={proplets}"]
        command = [sys.executable, "-m", "roost.train", str(script.parent / IN_ROOST.name)]
        roost("program", "allow", name, "--user", getpass.getuser(), *options, *env, "--", *command)
        wanted = ["--program", name, "--on", proplets, "--rounds", str(rounds)]
        output = roost("experiment", "start", *wanted)
        return [
            {"seconds": line["duration_s"], "own": line["metrics"]["seconds"]}
            for line in output
            if "round_id" in line
        ]

    with roost_up(state, DEVICES):
        await_devices(state)
        # Run this first; otherwise the preloaded script would add to its memory.
        cold = learn("cold", COLD_ROUNDS)
        # In its first round the script is still being loaded on some devices.
        warm = learn("warm", ROUNDS, "--stay")[1:]
        roost("model", "pull", "--model", "warm", "-o", str(state / "model.safetensors"))
    return warm, cold


def await_devices(state: Path) -> None:
    """Wait until all devices are online, which can outlast a command's own wait under load."""
    command: list[Any] = [BIN / "roost", "device", "list", "--state", state, "--json"]
    until = time.monotonic() + STARTS_WITHIN_S
    while time.monotonic() < until:
        output = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout
        if output.count('"online"') == DEVICES:
            return
        time.sleep(1)
    raise AssertionError("timed out waiting for the devices to start")


def accuracy(script: Path, parameters: Mapping[str, Any]) -> float:
    """Return a model's accuracy on the full test set."""
    found = runpy.run_path(str(script))
    found["model"].load_state_dict(parameters, strict=False)
    result: float = found["accuracy"](found["model"], found["test_set"])
    return result


def row(name: str, values: tuple[float, float, str], budget: str, *, met: bool) -> dict[str, Any]:
    """Return a row: Roost's value, Flower's, and their unit."""
    value, flower, unit = values
    return {
        "row": name,
        "value": value,
        "unit": unit,
        "peer": f"Flower {VERSION}",
        "peer_value": flower,
        "ratio": value / flower,
        "budget": budget,
        "met": met,
    }
