"""The heart disease example, run as its README describes. Its plot is regenerated."""

import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any, Final

FLAMBY: Final = "[FLamby](https://github.com/owkin/FLamby)"
METHOD: Final = (
    "The heart disease example, run as its README describes: final accuracy compared with "
    f"the published results of {FLAMBY} or with centralized training, and total run time."
)
EXAMPLE: Final = Path(__file__).parents[2] / "examples/heart"
CENTRAL: Final = "all in one place"
#: Published results on the same data, in percent.
PUBLISHED: Final = {
    "together, FedAvg": (f"{FLAMBY}, FedAvg", 74.8),
    "together, FedAdam": (f"{FLAMBY}, FedAdam", 77.9),
    CENTRAL: (f"{FLAMBY}, pooled", 79.5),
}
LONGEST_S: Final = 300
RESULT_LINE: Final = re.compile(r"^(.+?) +([0-9.]+)%$", re.MULTILINE)


def measure() -> list[dict[str, Any]]:
    """Run the example from scratch and return its rows."""
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as state:
        command = [sys.executable, EXAMPLE / "run.py", "--state", state]
        plot = ("--plot", EXAMPLE / "heart.svg")
        done = subprocess.run([*command, *plot], check=True, stdout=subprocess.PIPE, text=True)
    seconds = time.monotonic() - began
    scores = {variant: float(percent) for variant, percent in RESULT_LINE.findall(done.stdout)}
    found = []
    for variant, value in scores.items():
        peer, published = PUBLISHED.get(variant, (None, 0.0))
        baseline = (peer, published) if peer else (CENTRAL, scores[CENTRAL])
        found.append(row(variant, value, "%", *baseline, "≥ published" if peer else "–"))
        found[-1]["met"] = value >= published
    limit = row("total time", seconds, "s", "five minutes", LONGEST_S, "≤ 1")
    return [*found, {**limit, "met": seconds <= LONGEST_S}]


def row(what: str, value: float, unit: str, peer: str, other: float, budget: str) -> dict[str, Any]:
    """Return a row of the table."""
    return {
        "row": what,
        "value": value,
        "unit": unit,
        "peer": peer,
        "peer_value": other,
        "ratio": value / other,
        "budget": budget,
    }
