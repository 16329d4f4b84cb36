"""Helpers to train the synthetic model on Roost, and to check the result."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import numpy as np
from safetensors import safe_open
from safetensors.numpy import save_file

from benchmarks.large.cases import Row, row
from benchmarks.large.deployment import PROGRAM, SCRIPTS, Deployment
from benchmarks.large.scripts.synthetic import (
    WIDTH,
    check_trained,
    initial_values,
    make_model,
    tensor_rows,
)
from benchmarks.large.usage import MB, UsageMonitor

DEFAULT_MILLIONS = 82
SCRIPT_MARGIN_MB = 100
_BLOCK_ROWS = 4000


def add_devices(server: Deployment, count: int, millions: int, port: int | None = None) -> None:
    """Start devices whose steps are 1, 2 and so on."""
    for step in range(1, count + 1):
        server.add_device([sys.executable, SCRIPTS / "no_training.py", millions, step], port=port)


def push_model(server: Deployment, millions: int) -> None:
    """Publish version 0 from a file, so that no device has to create it."""
    path = server.folder / "initial.safetensors"
    save_file(make_model(millions), path)
    server.roost("model", "push", path, "--model", PROGRAM)
    path.unlink()


def read_changes(path: Path, millions: int) -> Iterator[np.ndarray]:
    """Yield the differences between a model file and the initial model, in blocks of rows."""
    first = 0
    with safe_open(path, "numpy") as file:
        for name, rows in tensor_rows(millions).items():
            for start in range(0, rows, _BLOCK_ROWS):
                block = file.get_slice(name)[start : min(rows, start + _BLOCK_ROWS)]
                yield block - initial_values(range(first, first + len(block)))
                first += len(block)


def check_mean(
    path: Path, millions: int, rounds: int, devices: int, tolerance: float = 1e-5
) -> None:
    """Assert that every round has added the devices' mean step to every parameter."""
    for block in read_changes(path, millions):
        check_trained(block, rounds * (devices + 1) / 2, tolerance)


def largest_tensor_mb(millions: int) -> float:
    """Return the size of the model's largest tensor."""
    return max(tensor_rows(millions).values()) * WIDTH * 4 / MB


def training_alone_mb(*command: object) -> float:
    """Return a script's peak memory when it runs without Roost."""
    with UsageMonitor(interval_s=0.002, discovery_interval_s=0.05) as usage:
        subprocess.run(["env", "OMP_NUM_THREADS=1", *map(str, command)], check=True)
    return usage.peak_mb["script"]


def script_row(name: str, usage: UsageMonitor, alone_mb: float, tensor_mb: float) -> Row:
    """Return a script's peak memory, compared with training alone."""
    limit = alone_mb + tensor_mb + SCRIPT_MARGIN_MB
    baseline = "training alone", alone_mb
    return row(f"{name}: script", usage.peak_mb["script"], "MB", baseline, at_most=limit)
