"""The cost of starting a site and of a small command, compared with Roost 0.3.0."""

import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil

from benchmarks.rounds.run import free_port

METHOD = (
    "`roost up` with the embedded broker, the dashboard and three proplets, on a new state folder. "
    "CPU time and proportional set size (PSS) cover all its processes when it reports ready. "
    "`roost proplet list` runs against one such site. The baseline is commit 800f087e with the "
    "same interpreter and dependencies. Values are medians of alternating runs with compiled "
    "bytecode: five of the site and 30 of the command."
)
BASELINE = "800f087e"
ROOT = Path(__file__).parents[2]
ROOST = (sys.executable, "-m", "roost.cli")
SITE_RUNS, COMMAND_RUNS = 5, 30


def _environment(checkout: Path) -> dict[str, str]:
    """Return an environment that runs a checkout's code, without development-only packages."""
    sources = [ROOT / "tests/as_installed", *checkout.glob("*/src"), *checkout.glob("libs/*/src")]
    env = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    return {**env, "PYTHONPATH": os.pathsep.join(map(str, sources)), "ROOST_MDNS": "127.0.0.1"}


@contextmanager
def _site(checkout: Path) -> Iterator[psutil.Process]:
    """Run `roost up` in a new folder, and yield its process once it is ready."""
    up = [
        *ROOST,
        "up",
        "--json",
        "--broker=embedded",
        f"--port={free_port()}",
        "--dashboard-port=0",
    ]
    with (
        tempfile.TemporaryDirectory() as folder,
        psutil.Popen(up, cwd=folder, env=_environment(checkout), stdout=subprocess.PIPE) as site,
    ):
        try:
            ready = next(e for e in map(json.loads, site.stdout) if e.get("event") == "ready")
            assert not ready["missing"], ready
            yield site
        finally:
            site.terminate()
            site.communicate()


def _measure_site(checkout: Path) -> tuple[float, float]:
    """Return a site's CPU seconds and megabytes when it is ready."""
    with _site(checkout) as site:
        processes = [site, *site.children(recursive=True)]
        cpu_s = sum(sum(process.cpu_times()[:4]) for process in processes)
        return cpu_s, sum(process.memory_full_info().pss for process in processes) / 1e6


def _measure_command(checkout: Path, folder: str) -> float:
    """Return the CPU seconds of listing the proplets of the site in a folder."""
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    command = [*ROOST, "proplet", "list"]
    assert b"proplet-3" in subprocess.check_output(command, cwd=folder, env=_environment(checkout))
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s


def _row(name: str, unit: str, target: float, pairs: Sequence[Sequence[float]]) -> dict[str, Any]:
    """Compare pairs of a value and its baseline. The first pair compiled the bytecode."""
    value, baseline = map(statistics.median, zip(*pairs[1:], strict=True))
    return {
        "row": name, "value": value, "unit": unit, "peer": "Roost 0.3.0", "peer_value": baseline,
        "ratio": value / baseline, "budget": f"≤ {target}", "met": value / baseline <= target,
    }  # fmt: skip


def measure() -> list[dict[str, Any]]:
    """Return the rows of the results table."""
    with tempfile.TemporaryDirectory() as folder:
        archive = subprocess.check_output(["git", "archive", BASELINE], cwd=ROOT)
        subprocess.run(["tar", "-xC", folder], input=archive, check=True)
        checkouts = ROOT, Path(folder)
        sites = [list(map(_measure_site, checkouts)) for _ in range(1 + SITE_RUNS)]
        with _site(ROOT) as site:
            commands = [
                [_measure_command(checkout, site.cwd()) for checkout in checkouts]
                for _ in range(1 + COMMAND_RUNS)
            ]
    cpu, memory = ([(new[index], old[index]) for new, old in sites] for index in (0, 1))
    return [
        _row("`roost up`, CPU until ready", "s", 0.4, cpu),
        _row("`roost up`, memory before the first task", "MB", 0.65, memory),
        _row("`roost proplet list`, CPU", "s", 0.7, commands),
    ]
