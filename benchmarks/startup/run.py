"""The cost of starting a site and of a small command, compared with Roost 0.3.0."""

import json
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import psutil

from benchmarks.rounds.run import free_port

METHOD = (
    "`roost up` with the embedded broker, the dashboard and three proplets, on a new state folder. "
    "CPU time and proportional set size (PSS) cover all its processes when it reports ready. "
    "`roost proplet list` then runs against that site. The baseline is commit 800f087e with the "
    "same interpreter and dependencies. Values are medians of five alternating runs, after one "
    "that compiles the bytecode."
)
BASELINE = "800f087e"
ROOT = Path(__file__).parents[2]
RUNS = 5
#: The name, unit and highest allowed ratio of each value that `_measure_site` returns.
ROWS = (
    ("`roost up`, CPU until ready", "s", 0.4),
    ("`roost up`, memory before the first task", "MB", 0.65),
    ("`roost proplet list`, CPU", "s", 0.7),
)


def _environment(checkout: Path) -> dict[str, str]:
    """Return an environment that runs a checkout's code, without development-only packages."""
    sources = [ROOT / "tests/as_installed", *checkout.glob("*/src"), *checkout.glob("libs/*/src")]
    env = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    return {**env, "PYTHONPATH": os.pathsep.join(map(str, sources)), "ROOST_MDNS": "127.0.0.1"}


def _measure_site(checkout: Path) -> tuple[float, float, float]:
    roost, env = [sys.executable, "-m", "roost.cli"], _environment(checkout)
    up = [
        *roost,
        "up",
        "--json",
        "--broker=embedded",
        f"--port={free_port()}",
        "--dashboard-port=0",
    ]
    with (
        tempfile.TemporaryDirectory() as folder,
        psutil.Popen(up, cwd=folder, env=env, stdout=subprocess.PIPE) as site,
    ):
        try:
            ready = next(e for e in map(json.loads, site.stdout) if e.get("event") == "ready")
            assert not ready["missing"], ready
            processes = [site, *site.children(recursive=True)]
            cpu_s = sum(sum(process.cpu_times()[:4]) for process in processes)
            memory_mb = sum(process.memory_full_info().pss for process in processes) / 1e6
            before_s = sum(os.times()[2:4])
            listed = subprocess.check_output([*roost, "proplet", "list"], cwd=folder, env=env)
            assert b"proplet-3" in listed, listed
            return cpu_s, memory_mb, sum(os.times()[2:4]) - before_s
        finally:
            site.terminate()
            site.communicate()


def measure() -> list[dict[str, Any]]:
    """Return the rows of the results table."""
    with tempfile.TemporaryDirectory() as folder:
        archive = subprocess.check_output(["git", "archive", BASELINE], cwd=ROOT)
        subprocess.run(["tar", "-xC", folder], input=archive, check=True)
        runs = [(_measure_site(ROOT), _measure_site(Path(folder))) for _ in range(1 + RUNS)][1:]
    rows = []
    for index, (name, unit, target) in enumerate(ROWS):
        value, baseline = (statistics.median(run[side][index] for run in runs) for side in (0, 1))
        rows.append({
            "row": name, "value": value, "unit": unit, "peer": "Roost 0.3.0",
            "peer_value": baseline, "ratio": value / baseline, "budget": f"≤ {target}",
            "met": value / baseline <= target,
        })  # fmt: skip
    return rows
