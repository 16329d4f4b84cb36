"""The CPU time of a small round in the whole site, beyond its guests, against a release.

uv run python -m benchmarks.tasks.round_cpu
"""

import json
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from typing import Any

import psutil

from benchmarks.comparison import (
    WORKING_TREE,
    Checkout,
    alternating_medians,
    process_tree,
    ratio_row,
    released_checkout,
)
from benchmarks.rounds import run as rounds

PROPLETS, LAYERS = 3, (64, 128, 10)
TURNS, ROUNDS_PER_TURN = 7, 20
MAX_RATIO = 0.5


def measure_round_cpu() -> dict[str, Any]:
    """Return the row that compares the working tree with the release, in alternating turns."""
    with tempfile.TemporaryDirectory() as folder, released_checkout() as release, ExitStack() as up:
        model = rounds.write_model(Path(folder, "model"), LAYERS)
        turns = [
            _start_site(up, checkout, Path(folder, name), model)
            for name, checkout in (("new", WORKING_TREE), ("old", release))
        ]
        value, baseline = alternating_medians(turns, TURNS, warm_up_turns=1)
    name = f"{PROPLETS} × 10k parameters, CPU of the whole site beyond the guests"
    return ratio_row(name, "s", value, baseline, MAX_RATIO, release.name)


def _start_site(
    stack: ExitStack, checkout: Checkout, state: Path, model: Path
) -> Callable[[], float]:
    """Start a site, and return a function that runs one turn and returns CPU seconds per round."""
    names = [f"proplet-{n}" for n in range(1, PROPLETS + 1)]
    earlier = set(psutil.Process().children())
    _, run = stack.enter_context(
        rounds.site(state, names, model, LAYERS[0], checkout.environment())
    )
    (supervisor,) = set(psutil.Process().children()) - earlier
    versions = count()

    def run_turn() -> float:
        before_s = _services_cpu_s(supervisor.pid)
        for _ in range(ROUNDS_PER_TURN):
            run(next(versions))
        return (_services_cpu_s(supervisor.pid) - before_s) / ROUNDS_PER_TURN

    return run_turn


def _services_cpu_s(supervisor_pid: int) -> float:
    """Return the CPU seconds of a site's running processes, which omits the finished guests."""
    total_s = 0.0
    for process in process_tree(supervisor_pid):
        with suppress(psutil.Error):  # A guest has just exited.
            total_s += sum(process.cpu_times()[:2])
    return total_s


if __name__ == "__main__":
    print(json.dumps(measure_round_cpu(), indent=1, ensure_ascii=False))
