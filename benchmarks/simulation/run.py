"""`roost try` beside a plain PyTorch loop and Flower's simulation engine."""

import math
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import suppress
from functools import partial
from itertools import chain, pairwise
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from benchmarks.comparison import alternate, descendants_cpu_s, median, ratio_row
from benchmarks.environments import create_environment
from benchmarks.report import HEADLINE_RUNS
from benchmarks.simulation.dataset import fashion_mnist_folder
from benchmarks.training.flower.deployment import QUIET, ROOT, VERSION

CLIENTS, PER_ROUND, ROUNDS = 100, 10, 100
LIGHTNING_ROUNDS = 30
HYDRA = "1.4.0rc3"  # Hydra 1.3 fails at startup on Python 3.14.
METHOD = (
    "`roost try`, a plain PyTorch FedAvg loop and Flower's simulation engine (Ray) train a "
    f"784-200-200-10 MLP on Fashion-MNIST for {ROUNDS} rounds: {CLIENTS} Dirichlet clients, "
    f"{PER_ROUND} per round, one epoch, no evaluation. The simulators have one single-threaded "
    "worker per processor. Flower caches its data, and Roost uses `@fl.cache` except in the first "
    "row. Times per round are means over all processes and include Roost's spot checks. Overhead "
    "is the time above the plain loop's, which for elapsed time is spread over the processors. "
    "Memory is the peak proportional set size of all processes, plus Roost's cache files. Each "
    "simulator first runs one unmeasured round. The figures of Flower, `@fl.cache` and the plain "
    f"loop are medians of {HEADLINE_RUNS} alternating runs. The Lightning rows are one run, in "
    f"which both sides write logs and a checkpoint per client for {LIGHTNING_ROUNDS} rounds. "
    f"Both use Hydra {HYDRA}."
)
HERE = Path(__file__).parent
VENV = ROOT / "build" / f"flower-simulation-{VERSION}"
HYDRA_VENV = ROOT / "build" / f"hydra-{HYDRA}"
LOOPBACK_ONLY = ("unshare", "-rn", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
RAY = {"RAY_USAGE_STATS_ENABLED": "0", "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0"}
SAMPLE_S = 2.0


class Run(NamedTuple):
    """The figures of a simulation.

    Attributes:
        first_round_s: The time from the start of the command to the end of round 1.
        round_s: The mean duration of a round, without the first and the last; NaN if none is left.
        cpu_s: The mean CPU time of the same rounds.
        memory_mb: The peak memory.
    """

    first_round_s: float
    round_s: float
    cpu_s: float
    memory_mb: float


def mean_step(readings: list[float]) -> float:
    """Return a clock's mean advance per round, without the last, which includes the shutdown."""
    steps = [end - start for start, end in pairwise(readings[:-1])]
    return statistics.fmean(steps) if steps else math.nan


def measure() -> list[dict[str, Any]]:
    """Run both baselines, and Roost with each kind of worker and with many clients."""
    create_environment(VENV, f"flwr[simulation]=={VERSION}")
    os.environ["FASHION_MNIST"] = str(fashion_mnist_folder())
    for warm_up in (run_flower, run_roost):  # A new environment has no bytecode files yet.
        warm_up(CLIENTS, 1)
    sides = (run_flower, run_roost, run_plain_loop)
    runs = alternate([partial(side, CLIENTS, ROUNDS) for side in sides], HEADLINE_RUNS)
    print(*chain(*runs), sep="\n")
    flower, roost, plain = map(median, runs)
    spawned = run_roost(CLIENTS, ROUNDS, preloads=False)
    unchanged = run_roost(CLIENTS, ROUNDS, "unchanged.py")
    starts = [run_roost(clients, 1).first_round_s for clients in (10_000, 1000)]
    training_s = plain.round_s / len(os.sched_getaffinity(0))
    elapsed = [result.round_s - training_s for result in (roost, flower)]
    cpu = [result.cpu_s - plain.cpu_s for result in (roost, flower)]
    loop = "plain loop"
    return [
        compare("CPU per round, unchanged script", "s", unchanged.cpu_s, plain.cpu_s, 4, loop),
        compare("CPU per round, `@fl.cache`", "s", roost.cpu_s, plain.cpu_s, 1.95, loop),
        compare("CPU per round, spawned workers", "s", spawned.cpu_s, plain.cpu_s, 2.07, loop),
        *measure_lightning(),
        compare("CPU overhead per round", "s", *cpu, 1),
        compare("overhead of a round after the first", "s", *elapsed, 1),
        compare("time to the end of round 1", "s", roost.first_round_s, flower.first_round_s, 1),
        compare("memory", "MB", roost.memory_mb, flower.memory_mb, 1),
        compare("start of 10,000 clients, with one round", "s", *starts, 2, "1,000 clients"),
    ]


def measure_lightning(rounds: int = LIGHTNING_ROUNDS) -> list[dict[str, Any]]:
    """Compare a Lightning and Hydra script with a plain loop around the same training."""
    create_environment(HYDRA_VENV, f"hydra-core=={HYDRA}")
    os.environ["FASHION_MNIST"] = str(fashion_mnist_folder())
    python = str(HYDRA_VENV / "bin/python")
    loop = [python, "in_plain_loop.py", CLIENTS, PER_ROUND, rounds]
    each, once = (run([*loop, starts], rounds) for starts in ("each", "once"))
    roost = run_roost(CLIENTS, rounds, "in_roost_lightning.py", python=python)
    name = "CPU per round, Lightning and Hydra with `@fl.cache`"
    return [
        compare(name, "s", roost.cpu_s, each.cpu_s, 2, "plain loop, Hydra for each client"),
        compare(
            "the same, counting Hydra as overhead",
            "s",
            roost.cpu_s,
            once.cpu_s,
            2,
            "plain loop, Hydra once",
        ),
    ]


def run_flower(clients: int, rounds: int) -> Run:
    """Measure Flower's simulation engine."""
    return run([VENV / "bin/python", "in_flower.py", clients, PER_ROUND, rounds], rounds)


def run_plain_loop(clients: int, rounds: int) -> Run:
    """Measure FedAvg in one PyTorch process."""
    return run([sys.executable, "in_plain_loop.py", clients, PER_ROUND, rounds], rounds)


def run_roost(
    clients: int,
    rounds: int,
    script: str = "in_roost.py",
    *,
    preloads: bool = True,
    python: str = sys.executable,
) -> Run:
    """Measure `roost try`. Without preloading, its workers are new interpreters, as on macOS."""
    command = ["env", f"ROOST_IMPORT_AHEAD={preloads:d}", sys.executable, "-m", "roost.cli", "try"]
    sizes = ["--devices", clients, "--per-round", PER_ROUND, "--rounds", rounds]
    return run([*command, *sizes, "--python", python, "--no-stay", "--json", script], rounds)


def run(command: list[Any], rounds: int) -> Run:
    """Measure a command that prints a JSON line for each round, without any network access."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(shutil.copytree(HERE, Path(name, "task")))
        script = (HERE / "in_roost.py").read_text()
        (folder / "unchanged.py").write_text(script.replace("load = fl.cache(load)\n", ""))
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
            ends, cpu_times = [], []
            for line in process.stdout:
                if '"round":' in line:
                    ends.append(time.monotonic() - began)
                    cpu_times.append(descendants_cpu_s())
        ended.set()
        assert (process.returncode, len(ends)) == (0, rounds), (folder / "log").read_text()[-4000:]
    return Run(ends[0], mean_step(ends), mean_step(cpu_times), max(samples))


def memory_mb() -> float:
    """Return the proportional set size of this process's descendants, and their cache files."""
    total, caches = 0, {}
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.Error, OSError):
            total += child.memory_full_info().pss
            for file in Path(f"/proc/{child.pid}/fd").iterdir():
                if "/try/work/" in (target := str(file.readlink())):
                    caches[target] = file.stat().st_size
    return (total + sum(caches.values())) / 1e6


def compare(
    name: str,
    unit: str,
    value: float,
    baseline: float,
    limit: float,
    peer: str = f"Flower {VERSION}",
) -> dict[str, Any]:
    """Return a row whose target is a multiple of a baseline's value."""
    return ratio_row(name, unit, value, baseline, limit, peer)
