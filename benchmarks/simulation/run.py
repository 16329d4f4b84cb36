"""`roost try` beside Flower's simulation engine."""

import os
import runpy
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

import psutil
import torch  # `make torch` installs it
from roost.train.partitioning import dirichlet_partition

from benchmarks.environments import create_environment
from benchmarks.training.flower.deployment import QUIET, ROOT, VERSION

CLIENTS, MANY_CLIENTS, PER_ROUND, ROUNDS = 100, 1000, 10, 20
METHOD = (
    f"`roost try` and Flower's simulation engine (Ray) train the same MLP for {ROUNDS} rounds on "
    f"the same Dirichlet partitions: {CLIENTS} clients, {PER_ROUND} per round, one worker with one "
    "thread per processor, no evaluation. Roost starts the script afresh for each client; Flower's "
    "workers cache the data. Overhead is the time above the same training in a plain loop, spread "
    "over the processors. Memory is the peak proportional set size of all processes. Each "
    "simulator first runs one unmeasured round. The dataset is tiny, which favors Roost: a script "
    "that is slow to load its data pays that time again for every client in every round."
)
HERE = Path(__file__).parent
VENV = ROOT / "build" / f"flower-simulation-{VERSION}"
LOOPBACK_ONLY = ("unshare", "-rn", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
RAY = {"RAY_USAGE_STATS_ENABLED": "0", "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0"}
SAMPLE_S = 2.0


@dataclass(frozen=True)
class Run:
    """The measurements of one simulation, in seconds since its start."""

    round_ends: list[float]
    seconds: float
    memory_mb: float

    @property
    def round_s(self) -> float:
        """The median duration of the rounds after the first."""
        return statistics.median(end - start for start, end in pairwise(self.round_ends))


def measure() -> list[dict[str, Any]]:
    """Run both simulators, and Roost with many clients."""
    create_environment(VENV, f"flwr[simulation]=={VERSION}")
    training_s = PER_ROUND * client_seconds() / len(os.sched_getaffinity(0))
    for warm_up in (run_flower, run_roost):  # A new environment has no bytecode files yet.
        warm_up(CLIENTS, 1)
    flower = run_flower(CLIENTS, ROUNDS)
    roost, many = run_roost(CLIENTS, ROUNDS), run_roost(MANY_CLIENTS, 3)
    total = [result.seconds - ROUNDS * training_s for result in (roost, flower)]
    steady = [result.round_s - training_s for result in (roost, flower)]
    return [
        compare(f"overhead of the whole run, beyond {ROUNDS * training_s:.1f} s", "s", *total, 0.5),
        compare("overhead of a round after the first", "s", *steady, 0.5),
        compare("time to the end of round 1", "s", roost.round_ends[0], flower.round_ends[0], 1),
        compare("memory", "MB", roost.memory_mb, flower.memory_mb, 1),
        bounded(
            f"{MANY_CLIENTS:,} clients: time to the end of round 1", "s", many.round_ends[0], 30
        ),
        bounded(f"{MANY_CLIENTS:,} clients: memory", "MB", many.memory_mb, 2000),
    ]


def client_seconds() -> float:
    """Return the mean training time of a client in a process that is already warm."""
    torch.set_num_threads(1)
    task = runpy.run_path(str(HERE / "digits_task.py"))
    rows, labels, alpha = task["ROWS"], task["ROW_LABELS"], task["ALPHA"]
    parts = [dirichlet_partition(rows, labels, alpha, n + 1, CLIENTS) for n in range(CLIENTS)]
    seconds = [task["train"](task["create_model"](), part) for part in (parts[0], *parts)]
    return statistics.fmean(seconds[1:])


def run_flower(clients: int, rounds: int) -> Run:
    """Measure Flower's simulation engine."""
    return run([VENV / "bin/python", "in_flower.py", clients, PER_ROUND, rounds], rounds)


def run_roost(clients: int, rounds: int) -> Run:
    """Measure `roost try`."""
    command = [sys.executable, "-m", "roost.cli", "try", "in_roost.py", "--python", sys.executable]
    sizes = ["--devices", clients, "--per-round", PER_ROUND, "--rounds", rounds]
    return run([*command, *sizes, "--no-stay", "--json"], rounds)


def run(command: list[Any], rounds: int) -> Run:
    """Measure a command that prints a JSON line for each round, without any network access."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(shutil.copytree(HERE, Path(name, "task")))
        # Without this file, Ray queries cloud metadata addresses even if statistics are disabled.
        (folder / "ray_bootstrap_config.yaml").write_text("{}\n")
        env = {**os.environ, **QUIET, **RAY, "HOME": str(folder), "OMP_NUM_THREADS": "1"}
        env.pop("PYTHONDONTWRITEBYTECODE", None)
        samples, ended, began = [0.0], threading.Event(), time.monotonic()

        def sample() -> None:
            while not ended.wait(SAMPLE_S):
                samples.append(memory_mb())

        threading.Thread(target=sample, daemon=True).start()
        with (
            (folder / "log").open("w") as log,
            subprocess.Popen(
                [*LOOPBACK_ONLY, *map(str, command)],
                cwd=folder,
                env={**env, "RAY_TMPDIR": name},
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            ) as process,
        ):
            assert process.stdout is not None
            ends = [time.monotonic() - began for line in process.stdout if '"round":' in line]
        seconds = time.monotonic() - began
        ended.set()
        assert (process.returncode, len(ends)) == (0, rounds), (folder / "log").read_text()[-4000:]
    return Run(ends, seconds, max(samples))


def memory_mb() -> float:
    """Return the proportional set size of this process's descendants."""
    total = 0
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):
            total += child.memory_full_info().pss
    return total / 1e6


def compare(name: str, unit: str, value: float, flower: float, limit: float) -> dict[str, Any]:
    """Return a row whose target is a multiple of Flower's value."""
    peer = {"peer": f"Flower {VERSION}", "peer_value": flower, "ratio": value / flower}
    return {**bounded(name, unit, value, limit * flower), **peer, "budget": f"≤ {limit:g} ×"}


def bounded(name: str, unit: str, value: float, limit: float) -> dict[str, Any]:
    """Return a row with an absolute target."""
    return {
        "row": name,
        "value": value,
        "unit": unit,
        "peer": "–",
        "peer_value": None,
        "ratio": None,
        "budget": f"≤ {limit:,g} {unit}",
        "met": value <= limit,
    }
