"""Federated training with `roost.train` alone, without Roost's services."""

from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import numpy as np

from .device import ScriptTask, WarmScript, warm_script

Arrays = dict[str, np.ndarray[Any, Any]]


def train_rounds(script: Path, folder: Path, *, devices: int, rounds: int) -> list[float]:
    """Run rounds over a script that stays loaded on each device.

    Returns:
        The accuracy of each version, from 0, as the devices measured it before they trained on.
    """
    names = [f"device-{n}" for n in range(1, devices + 1)]
    with ExitStack() as stack:
        processes: dict[str, WarmScript] = {}
        for n, name in enumerate(names, 1):
            first = ScriptTask(folder / name / "t0", proplet=name)
            part = f"{n}/{devices}"
            processes[name] = stack.enter_context(warm_script(script, first, ROOST_SHARD=part))
            model = first
        for process in processes.values():
            process.await_done()
        base: Arrays = dict(model.initial_model().tensors)
        measured = []
        for number in range(1, rounds + 2):
            tasks = {
                name: ScriptTask(folder / name / f"t{number}", base, number, proplet=name)
                for name in names
            }
            for name, task in tasks.items():
                processes[name].run_task(task)
            updates = [task.update() for task in tasks.values()]
            measured.append(_mean([update.base for update in updates]))
            weights = [update.num_samples for update in updates]
            new = [task.updated_tensors() for task in tasks.values()]
            base = {
                name: np.average([each[name] for each in new], axis=0, weights=weights).astype(
                    np.float32
                )
                for name in base
            }
    return measured


def _mean(found: list[Mapping[str, float]]) -> float:
    samples = sum(each["num_samples"] for each in found)
    return sum(each["accuracy"] * each["num_samples"] for each in found) / samples
