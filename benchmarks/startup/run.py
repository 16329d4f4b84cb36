"""The cost of starting a site and of small commands, compared with Roost 0.5.0."""

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple

import psutil

from benchmarks.comparison import (
    BASELINE_COMMIT,
    WORKING_TREE,
    Checkout,
    alternating_medians,
    command_cpu_s,
    process_tree,
    ratio_row,
    released_checkout,
    tree_cpu_s,
)
from benchmarks.rounds.run import free_port

SITE_TURNS, COMMAND_TURNS = 7, 15
METHOD = (
    "`roost up` with the embedded broker, the dashboard and three proplets, on a new state folder. "
    "CPU time and proportional set size (PSS) cover all its processes when it reports ready. "
    f"The commands run against one such site. The baseline is commit {BASELINE_COMMIT} (0.5.0) "
    "with the same interpreter and dependencies. Values are medians of alternating runs with "
    f"compiled bytecode: {SITE_TURNS} of the site and {COMMAND_TURNS} of each command."
)
ROOST = (sys.executable, "-m", "roost.cli")
COMMAND_TARGETS = {"status": 0.6, "experiment list": 0.6, "proplet list": 1.0}


class SiteUsage(NamedTuple):
    """The resources that a site has used when it reports ready."""

    cpu_s: float
    memory_mb: float


@contextmanager
def running_site(checkout: Checkout) -> Iterator[psutil.Process]:
    """Run `roost up` in a new folder, and yield its process once it is ready."""
    options = ["--json", "--broker=embedded", f"--port={free_port()}", "--dashboard-port=0"]
    with (
        tempfile.TemporaryDirectory() as folder,
        psutil.Popen(
            [*ROOST, "up", *options], cwd=folder, env=checkout.environment(), stdout=subprocess.PIPE
        ) as site,
    ):
        try:
            ready = next(e for e in map(json.loads, site.stdout) if e.get("event") == "ready")
            assert not ready["missing"], ready
            yield site
        finally:
            site.terminate()
            site.communicate()


def measure_site(checkout: Checkout) -> SiteUsage:
    """Start a site, and return the resources that it has used."""
    with running_site(checkout) as site:
        cpu_s = tree_cpu_s(site.pid)
        memory = sum(process.memory_full_info().pss for process in process_tree(site.pid))
        return SiteUsage(cpu_s, memory / 1e6)


def measure_command(checkout: Checkout, command: str, folder: str) -> float:
    """Return the CPU seconds of a command against the site in a folder."""
    return command_cpu_s(
        [*ROOST, *command.split()],
        cwd=folder,
        env=checkout.environment(),
        stdout=subprocess.DEVNULL,
    )


def measure() -> list[dict[str, Any]]:
    """Return the rows of the results table."""
    with released_checkout() as release:
        checkouts, peer = (WORKING_TREE, release), release.name
        sites = [partial(measure_site, checkout) for checkout in checkouts]
        new, old = alternating_medians(sites, SITE_TURNS, warm_up_turns=1)
        rows = [
            ratio_row("`roost up`, CPU until ready", "s", new.cpu_s, old.cpu_s, 0.7, peer),
            ratio_row("`roost up`, memory when ready", "MB", new.memory_mb, old.memory_mb, 1, peer),
        ]
        with running_site(WORKING_TREE) as site:
            for command, max_ratio in COMMAND_TARGETS.items():
                runs = [partial(measure_command, tree, command, site.cwd()) for tree in checkouts]
                cpu_s = alternating_medians(runs, COMMAND_TURNS, warm_up_turns=1)
                rows.append(ratio_row(f"`roost {command}`, CPU", "s", *cpu_s, max_ratio, peer))
    return rows
