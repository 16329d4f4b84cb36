"""Overhead of secure aggregation: a device's CPU time, and round latency.

    uv run python -m benchmarks sums

Plain rounds alternate with `--update-type sum` rounds on the same Roost. Masking is compared with
Flower's SecAgg+ functions, which run in a separate virtual environment.
"""

import os
import subprocess
import tempfile
from itertools import count
from pathlib import Path
from typing import Any, Final

from benchmarks.comparison import alternating_medians
from benchmarks.rounds.run import site, write_model
from benchmarks.sums.device import mask_seconds
from benchmarks.sums.many import measure_many
from benchmarks.training.flower.deployment import VENV, VERSION, install

METHOD: Final = (
    "Overhead of secure aggregation: a device's CPU time for masking, round latency, and a "
    "secure sum over 100 devices of which 10 drop out. Roost and Flower mask the same number of "
    "parameters, each in its own encoding: three values per parameter in Roost, one in Flower."
)
NUMBERS: Final = 1_000_000
MASKS: Final = ((4, 1 / 3), (30, 1 / 2))
ROUNDS: Final = (
    ("4 × 10k parameters", 4, (64, 128, 10), 0.05),
    ("5 × 1M parameters", 5, (784, 1000, 200, 10), 0.15),
)
REPEATS: Final = 15


def measure() -> list[dict[str, Any]]:
    """Return all rows."""
    masks = [mask_row(neighbours, share) for neighbours, share in MASKS]
    return [*masks, *(round_row(*case) for case in ROUNDS), measure_many()]


def mask_row(neighbours: int, share: float) -> dict[str, Any]:
    """Compare a device's masking time with Flower's."""
    install()
    flower = subprocess.run(
        [VENV / "bin/python", Path(__file__).with_name("flower.py"), str(neighbours), str(NUMBERS)],
        env={**os.environ, "OMP_NUM_THREADS": "1"}, capture_output=True, text=True, check=True,
    )  # fmt: skip
    with tempfile.TemporaryDirectory() as folder:
        value, peer = mask_seconds(Path(folder), neighbours, NUMBERS), float(flower.stdout)
    return {
        "row": f"masking 1M parameters, {neighbours} neighbors",
        "value": value,
        "unit": "CPU s",
        "peer": f"Flower {VERSION}, SecAgg+",
        "peer_value": peer,
        "ratio": value / peer,
        "budget": f"≤ {share:.2f} ×",
        "met": value <= share * peer,
    }


def round_row(name: str, devices: int, layers: tuple[int, ...], more_s: float) -> dict[str, Any]:
    """Compare rounds with and without secure aggregation."""
    names = [f"proplet-{n}" for n in range(1, devices + 1)]
    with tempfile.TemporaryDirectory() as folder:
        state = Path(folder)
        model = write_model(state / "model", layers)
        with site(state / "site", names, model, layers[0], {}) as (_, run):
            numbers = count()
            secure = {"update_type": "sum", "sum_encoding": "wide", "max_samples": 1000}
            rounds = [lambda: run(next(numbers)), lambda: run(next(numbers), **secure)]
            plain, summed = alternating_medians(rounds, REPEATS, warm_up_turns=1)
    return {
        "row": f"round of {name} with secure aggregation",
        "value": summed,
        "unit": "s",
        "peer": "plain round",
        "peer_value": plain,
        "ratio": summed / plain,
        "budget": f"≤ {more_s} s more",
        "met": summed <= plain + more_s,
    }
