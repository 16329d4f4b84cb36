"""Memory, CPU time and disk space used by the processes that a benchmark starts."""

import os
import threading
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Self

import psutil

MB = 1e6
#: Roles by a part of the command's first four words. The first match applies.
_ROLES = {
    "mosquitto": "broker",
    "roost.site.broker": "broker",
    "roost.proplet": "proplet",
    "roost.train": "script",
    "large/scripts/": "script",
    "roost.coordinator": "coordinator",
    "roost.model_server": "model server",
    "roost.manager": "manager",
    "roost.sum_server": "sum server",
    "roost.dashboard": "dashboard",
    "roost.hierarchy": "site",
    "roost.cli up": "roost up",  # includes the services that `roost try` forks
    "roost.cli.": "roost up",
    "roost.cli": "command",
    "paho_loop server": "server",
    "paho_loop device": "devices",
    "flower-superlink": "SuperLink",
    "flower-supernode": "SuperNodes",
    "flwr-serverapp": "ServerApp",
    "flwr-clientapp": "ClientApps",
}


class UsageMonitor:
    """A context manager that samples all descendants of this process, grouped by role.

    A peak that is shorter than the sampling interval can be missed.

    Args:
        interval_s: The time between samples of memory.
        discovery_interval_s: The time between samples of CPU time and of the process list.

    Attributes:
        peak_mb: The peak anonymous resident memory of each role's largest process.
        total_peak_mb: The peak of the sum over all processes.
    """

    def __init__(self, interval_s: float = 0.02, discovery_interval_s: float = 0.2) -> None:
        self.peak_mb: dict[str, float] = {}
        self.total_peak_mb = 0.0
        self._interval_s, self._discovery_interval_s = interval_s, discovery_interval_s
        self._cpu: list[tuple[float, dict[int, tuple[str, float]]]] = []
        self._stopped = threading.Event()
        self._finished = False
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        """Start sampling."""
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop sampling."""
        self._stopped.set()
        self._thread.join()
        assert self._finished, "sampling failed"

    def cpu_seconds(self, start: float, end: float) -> dict[str, float]:
        """Return each role's CPU seconds between the samples nearest to two monotonic times."""
        before, after = (
            min(self._cpu, key=lambda sample, at=at: abs(sample[0] - at))[1] for at in (start, end)
        )
        seconds: Counter[str] = Counter()
        for pid, (role, used) in after.items():
            seconds[role] += used - before.get(pid, (role, 0.0))[1]
        return dict(seconds.most_common())

    def _run(self) -> None:
        roles: dict[int, str] = {}
        while not self._stopped.wait(self._interval_s):
            if not self._cpu or time.monotonic() - self._cpu[-1][0] >= self._discovery_interval_s:
                roles = self._discover()
            total = 0.0
            for pid, role in roles.items():
                used = _anonymous_mb(pid)
                total += used
                self.peak_mb[role] = max(self.peak_mb.get(role, 0.0), used)
            self.total_peak_mb = max(self.total_peak_mb, total)
        self._finished = True

    def _discover(self) -> dict[int, str]:
        """Record the CPU times, and return the role of each running process."""
        cpu = dict(self._cpu[-1][1]) if self._cpu else {}
        roles = {}
        for process in psutil.Process().children(recursive=True):
            with suppress(psutil.Error):  # The process has exited.
                command = " ".join(process.cmdline()[:4])
                if command:
                    role = next((_ROLES[part] for part in _ROLES if part in command), "other")
                    cpu[process.pid] = role, sum(process.cpu_times()[:2])
                    roles[process.pid] = role
        self._cpu.append((time.monotonic(), cpu))
        return roles


def _anonymous_mb(pid: int) -> float:
    try:
        status = Path(f"/proc/{pid}/status").read_bytes()
        return int(status.partition(b"RssAnon:")[2].split(None, 1)[0]) * 1024 / MB
    except (OSError, IndexError):  # The process has exited.
        return 0.0


def disk_mb(folder: Path) -> float:
    """Return the disk space that a folder uses, counting hard-linked files once."""
    blocks = {}
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(parent, name).lstat()
                blocks[status.st_ino] = status.st_blocks
    return sum(blocks.values()) * 512 / MB
