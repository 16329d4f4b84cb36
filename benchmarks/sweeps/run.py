"""A sweep beside a plain PyTorch loop, and `roost try` beside pfl-research."""

import os
import sys
import tempfile
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.comparison import alternating_medians, command_cpu_s
from benchmarks.environments import create_environment
from benchmarks.report import HEADLINE_RUNS
from benchmarks.simulation.dataset import fashion_mnist_folder
from benchmarks.simulation.run import CLIENTS, PER_ROUND, ROOT, compare, run, run_roost

PFL_VERSION, ROUNDS = "0.6.0", 30
PFL_VENV = ROOT / "build" / f"pfl-{PFL_VERSION}"
METHOD = (
    "The sweep is twelve runs of `simulate` on one worker: FedAvg and FedDyn at two Dirichlet "
    "concentrations with three seeds, on scikit-learn's digits, with 20 clients, 5 per round and "
    "20 rounds. Its CPU time covers all processes, including their imports, and is the median "
    f"of {HEADLINE_RUNS} alternating runs. The other rows repeat "
    f"the task of the `simulation` section with `@fl.cache` for {ROUNDS} rounds. pfl-research "
    "uses the same data loader, and trains and aggregates in one process without isolating clients."
)


def measure() -> list[dict[str, Any]]:
    """Run the sweep both ways, and the simulation benchmark's task in both simulators."""
    create_environment(PFL_VENV, f"pfl=={PFL_VERSION}")
    os.environ["FASHION_MNIST"] = str(fashion_mnist_folder())
    pfl = run([PFL_VENV / "bin/python", "in_pfl.py", CLIENTS, PER_ROUND, ROUNDS], ROUNDS)
    roost, peer = run_roost(CLIENTS, ROUNDS), f"pfl {PFL_VERSION}"
    sweeps = [partial(sweep_cpu_s, engine) for engine in ("roost", "loop")]
    sweep_s = alternating_medians(sweeps, HEADLINE_RUNS)
    return [
        compare("CPU of a sweep", "s", *sweep_s, 2, "plain loop"),
        compare("CPU per round", "s", roost.cpu_s, pfl.cpu_s, 2, peer),
        compare("time per round", "s", roost.round_s, pfl.round_s, 2, peer),
    ]


def sweep_cpu_s(engine: str) -> float:
    """Return the CPU time of the study's process and of all its descendants."""
    command = [sys.executable, Path(__file__).with_name("study.py"), engine]
    with tempfile.TemporaryDirectory() as folder:
        return command_cpu_s(command, cwd=folder, env={**os.environ, "OMP_NUM_THREADS": "1"})
