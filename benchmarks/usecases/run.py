"""Run the three experiments and the mixed fleet, and write the evaluation page.

Results stay in build/usecases until the page is written, so an interrupted run resumes.
"""

import datetime as dt
import json
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import mean, median
from typing import Any, Final

import numpy as np
import psutil
import roost.train as fl
import torch
from roost.chassis.files import write_atomic
from roost.client.state.energy import task_energy
from roost.client_wasm import guest_digest

from benchmarks.usecases import page
from benchmarks.usecases.pytorch_only import federate

ROOT: Final = Path(__file__).parents[2]
sys.path.insert(0, str(ROOT / "examples"))  # Opacus installs a package named `examples`.

import fleet
from images import run as images
from images.train import fit, load
from plays import run as plays
from sensors import run as sensors

WORK: Final = ROOT / "build/usecases"
Result = dict[str, Any]


def write_page(machine: str) -> bool:
    """Measure whatever has no result yet, write the page, and return whether its target is met."""
    measurements: dict[str, Callable[[Path], Result]] = {
        "images": partial(measure_example, images),
        "plays": partial(measure_example, plays),
        "sensors": partial(measure_example, sensors),
        "mixed": measure_mixed_fleet,
    }
    results = {name: cached(name, measure) for name, measure in measurements.items()}
    page.write(ROOT / "docs", results, machine)
    shutil.rmtree(WORK)
    return page.is_target_met(results["mixed"])


def cached(name: str, measure: Callable[[Path], Result]) -> Result:
    """Return a stored result, or measure it in a new state folder and store it."""
    file = WORK / f"{name}.json"
    if not file.exists():
        (WORK / "packages").mkdir(parents=True, exist_ok=True)
        cpu_before = psutil.cpu_percent(interval=1)
        start = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="roost-") as folder:
            state = Path(folder)
            state.chmod(0o755)  # Under root, a script runs as another user.
            (state / "packages").symlink_to(WORK / "packages")
            result = measure(state)
        result |= {
            "date": f"{dt.datetime.now(dt.UTC):%Y-%m-%d %H:%M}",
            "total_s": time.monotonic() - start,
            "cpu_percent_before": cpu_before,
            "load_after": os.getloadavg()[0],
        }
        write_atomic(file, json.dumps(result).encode())
    return json.loads(file.read_text())


def measure_example(example: Any, state: Path) -> Result:
    """Train an example with each strategy, centrally, and in groups of each size."""
    args = example.parse(["--state", str(state)])
    case = example.use_case(args)
    with fleet.running_fleet(args, case) as site:
        devices = site.devices
        (fedavg,) = site.train([devices])
        costs = round_costs(site, fedavg["experiment"])
        (fedprox,) = site.train([devices], hyperparams={"proximal_mu": page.PROXIMAL_MU})
        batch_size = {"batch_size": case.hyperparams["batch_size"]}
        (fednova,) = site.train([devices], strategy="fednova", strategy_settings=batch_size)
        (central,) = site.train([[site.central]])
        runs = {"FedAvg": fedavg, "FedProx": fedprox, "FedNova": fednova, "Centralized": central}
        by_size = {}
        for size in page.GROUP_SIZES:
            groups = [devices[first : first + size] for first in range(0, len(devices), size)]
            by_size[size] = [run["curve"][-1][1] for run in site.train(groups)]
        return {
            "metric": case.metric,
            "rounds": args.rounds,
            "hyperparams": case.hyperparams,
            "centralized_lr": case.centralized_lr,
            "parameters": sum(tensor.numel() for tensor in case.make_module().parameters()),
            "samples": [len(np.load(site.data_folder(name) / "x.npy")) for name in devices],
            "phone": site.phone_kind,
            "curves": {name: run["curve"] for name, run in runs.items()},
            "by_size": by_size,
            "untrained": case.untrained and site.score(case.untrained),
            "costs": costs,
        }


def round_tasks(site: Any, round_id: str) -> list[Any]:
    """Return the final state of each device's task in a round."""
    return [list(site.roost.tasks.watch(f"{round_id}:{device}"))[-1] for device in site.devices]


def round_costs(site: Any, experiment_id: str) -> Result:
    """Return the bytes, seconds and estimated joules of an experiment's median round."""
    outcomes = site.roost.experiments(experiment_id).rounds()
    rounds = []
    for outcome in outcomes:
        *proplets, phone = tasks = round_tasks(site, outcome.round_id)
        joules = [energy.estimated_j + energy.measured_j for energy in map(task_energy, tasks)]
        rounds.append(
            {
                "bytes": outcome.traffic,
                "wall_s": outcome.duration_s,
                "proplet_cpu_s": mean(task.usage.cpu_s for task in proplets),
                "phone_s": phone.usage.wall_s,
                "proplets_j": sum(joules[:-1]),
                "phone_j": joules[-1],
            }
        )
    return {name: median(costs[name] for costs in rounds) for name in rounds[0]}


def measure_mixed_fleet(state: Path) -> Result:
    """Train the CNN on a guest, a PyTorch script and a phone, and with PyTorch alone."""
    args = images.parse(["--state", str(state), "--rounds", str(page.MIXED_ROUNDS)])
    case = images.use_case(args, devices=3)
    scores: dict[str, list[float]] = {"mixed": [], "pytorch": []}
    with fleet.running_fleet(args, case) as site:
        allow = ("program", "allow", "cnn", "--on", site.devices[1], "--folder", images.HERE)
        script = (sys.executable, "-m", "roost.train", "train.py")
        fleet.run_command(state, *allow, "--dataset", "train", "--stay", "--", *script)
        parts = [load(site.data_folder(device)) for device in site.devices]
        guest = f"blob:operator/{guest_digest()}"
        for run in range(page.MIXED_RUNS):
            (result,) = site.train([site.devices], run=run, program="cnn", image=guest)
            first_round = site.roost.experiments(result["experiment"]).rounds()[0]
            programs = [task.image for task in round_tasks(site, first_round.round_id)]
            if programs != [guest, "program:cnn", guest]:
                raise RuntimeError(f"expected a guest, the script and a guest, got {programs}")
            scores["mixed"].append(result["curve"][-1][1])
            module = case.make_module()
            fl.load(module, site.initial_model)
            torch.manual_seed(run)
            federate(module, parts, args.rounds, partial(fit, settings=site.hyperparams))
            scores["pytorch"].append(site.score(module))
    return {**scores, "phone": site.phone_kind}
