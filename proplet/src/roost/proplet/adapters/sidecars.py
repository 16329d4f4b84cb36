"""Sidecars: Roost processes that a device's owner declares in the data directory (STREAM-040)."""

import json
import os
import re
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.chassis.background import PeriodicTask
from roost.chassis.logs import get_logger

SIDECAR_SUFFIX: Final = ".sidecar.json"
_PACKAGE: Final = re.compile(r"roost(\.[a-z_]+)+")
_POLL_S: Final = 1.0
_RETRY_S: Final = 10.0
_GRACE_S: Final = 2.0


def dataset_of(declaration: Path) -> Path:
    """Return the folder of the dataset that a sidecar's declaration belongs to."""
    return declaration.with_name(declaration.name.removesuffix(SIDECAR_SUFFIX))


def sidecar_log(declaration: Path) -> Path:
    """Return the file with the errors of a sidecar's last run, which may quote private data."""
    return declaration.with_name(f".{declaration.stem}.log")


def sidecar_command(declaration: Path, module: str) -> list[str]:
    """Return the command that runs a module of the package that a declaration names."""
    package = json.loads(declaration.read_bytes())["package"]
    if not _PACKAGE.fullmatch(package):
        raise ValueError(f"{package!r} is not a package of Roost")
    return [sys.executable, "-P", "-m", f"{package}.{module}", str(declaration)]


def sidecar_environment() -> dict[str, str]:
    """Return this process's environment without the site's settings and credentials."""
    return {name: value for name, value in os.environ.items() if not name.startswith("ROOST_")}


class Sidecars(PeriodicTask):
    """A supervisor that keeps one process running for each declaration.

    A sidecar exits by itself when its declaration changes, or its standard input ends.
    """

    def __init__(self, data_dir: Path | None, local_broker_file: Path | None) -> None:
        """Supervise the declarations in `data_dir`, or nothing if it is None."""
        super().__init__(_POLL_S, "sidecars", self._poll)
        self._data_dir, self._broker_file = data_dir, local_broker_file
        self._running: dict[Path, subprocess.Popen[bytes]] = {}
        self._retry_at: dict[Path, float] = {}
        self._lock = threading.Lock()

    def stop(self) -> None:
        """Stop all sidecars."""
        super().stop()
        with self._lock:
            self._data_dir = None
            while self._running:
                with self._running.popitem()[1] as process:
                    with suppress(subprocess.TimeoutExpired):
                        process.communicate(timeout=_GRACE_S)
                    process.kill()

    def _poll(self) -> None:
        with self._lock, suppress(OSError):
            for file, process in [*self._running.items()]:
                if process.poll() is not None:
                    self._running.pop(file).communicate()
                    if process.returncode > 0:
                        self._record_failure(file, f"see {sidecar_log(file)}")
            for file in self._data_dir.glob(f"[!.]*{SIDECAR_SUFFIX}") if self._data_dir else ():
                if file not in self._running and time.monotonic() >= self._retry_at.get(file, 0):
                    try:
                        self._running[file] = self._start(file)
                    except (OSError, ValueError, LookupError, TypeError) as error:
                        self._record_failure(file, str(error))

    def _record_failure(self, file: Path, reason: str) -> None:
        get_logger().warning("sidecar.failed", file=str(file), why=reason)
        self._retry_at[file] = time.monotonic() + _RETRY_S

    def _start(self, file: Path) -> subprocess.Popen[bytes]:
        command = sidecar_command(file, "sidecar")
        sidecar_log(file).touch(mode=0o600)
        with sidecar_log(file).open("wb") as log:
            return subprocess.Popen(  # noqa: S603 - a module of Roost
                [*command, str(self._broker_file)],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=log,
                env=sidecar_environment(),
            )
