"""A `roost up` site with three devices, running this checkout's code or a release's."""

import os
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pandas as pd

from benchmarks.rounds.run import free_port
from scripts.cpu_meter import tree_cpu_seconds
from tests.support.releases import export_release
from tests.support.waiting import wait_until

DEVICES: Final = 3


@dataclass(frozen=True)
class Site:
    """A running site, with the folder and the environment of its commands."""

    folder: Path
    environment: dict[str, str]
    pid: int

    def roost(self, *arguments: str) -> str:
        """Run a command, and return its standard output."""
        done = subprocess.run(
            [sys.executable, "-m", "roost.cli", *arguments],
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise RuntimeError(f"roost {' '.join(arguments)} failed: {done.stderr}")
        return done.stdout

    def import_tables(self, name: str, parts: Sequence[pd.DataFrame], *options: str) -> None:
        """Import one table on each device."""
        for number, part in enumerate(parts, 1):
            part.to_csv(self.folder / "part.csv", index=False)
            target = "--dataset", name, "--on", f"proplet-{number}"
            self.roost("data", "import", "part.csv", *target, *options)

    def train(self, name: str, *options: str) -> float:
        """Run an experiment on a dataset, and return the site's CPU seconds."""
        before = tree_cpu_seconds(self.pid)
        self.roost("experiment", "start", "--dataset", name, *options)
        return tree_cpu_seconds(self.pid) - before

    def pull(self, name: str) -> Path:
        """Download a model's last version."""
        self.roost("model", "pull", name, "-o", f"{name}.safetensors")
        return self.folder / f"{name}.safetensors"


@contextmanager
def run_site(
    folder: Path,
    release: str | None = None,
    *,
    devices: int = DEVICES,
    launcher: str = "roost.cli",
    variables: Mapping[str, str] | None = None,
) -> Iterator[Site]:
    """Start a site in a new folder. `release` is a commit, or None for this checkout.

    The module `launcher` runs `roost up`, with the additional environment `variables`.
    """
    (folder / "code").mkdir(parents=True)
    code = {"PYTHONPATH": export_release(folder / "code", release=release)} if release else {}
    environment, log = {**os.environ, **code, **(variables or {})}, folder / "up.log"
    command = "up", "--proplets", str(devices), "--port", str(free_port())
    with log.open("w") as file:
        process = subprocess.Popen(
            [sys.executable, "-m", launcher, *command],
            cwd=folder,
            env=environment,
            stdout=file,
            stderr=file,
        )
    try:
        wait_until(lambda: "roost round start" in log.read_text())
        yield Site(folder, environment, process.pid)
    finally:
        process.terminate()
        process.wait()
