"""Processes that are there and do nothing."""

import os
import re
import sys
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from roost.cli.checks.finding import Finding, fault
from roost.cli.checks.words import Said
from roost.cli.views import local_time

_PROCESSOR = 36
_LAST_RUN = re.compile(r"^se\.exec_start\s*:\s*([\d.]+)", re.MULTILINE)


def stopped(what: str, pid: int, said: Sequence[Said]) -> Finding | None:
    """A process that a signal made stand still; where there is no /proc, nobody knows.

    Args:
        what: the service.
        pid: its process.
        said: what it logged.
    """
    if _status(pid)[:1] != ["T"]:
        return None
    last = f"; its log ends at {local_time(said[-1].at.isoformat())}" if said else ""
    return fault(
        what,
        "is stopped",
        f"`kill -CONT {pid}` lets it go on",
        since=_ran_at(pid),
        why=f"process {pid} got a signal, such as that of Ctrl-Z{last}",
    )


def stopped_of(supervisor: int, told: Sequence[Finding]) -> Iterator[Finding]:
    """A `roost up` that stands still, and those of its processes that do.

    Args:
        supervisor: its process.
        told: what other checks have found, which is not said again.
    """
    everyone = (int(each.name) for each in Path("/proc").glob("[0-9]*"))
    children = [pid for pid in everyone if _status(pid)[1:2] == [str(supervisor)]]
    for pid in (supervisor, *sorted(children)):
        what = "roost up" if pid == supervisor else _name(pid)
        found = stopped(what, pid, [])
        if found is not None and not any(f"`kill -CONT {pid}`" in each.found for each in told):
            yield found


def _ran_at(pid: int) -> datetime | None:
    """When a process last ran, by its processor's clock; None: the scheduler does not tell."""
    if sys.platform != "linux":
        return None
    usual = os.sched_getaffinity(0)
    try:
        os.sched_setaffinity(0, {int(_status(pid)[_PROCESSOR])})  # each has a clock of its own
        files = [Path(f"/proc/{each}/sched") for each in (pid, "thread-self")]
        then, now = (_LAST_RUN.search(each.read_text("utf-8", "replace")) for each in files)
    except (OSError, IndexError):
        return None
    finally:
        os.sched_setaffinity(0, usual)
    if then is None or now is None:
        return None
    return datetime.now(UTC) - timedelta(milliseconds=max(0.0, float(now[1]) - float(then[1])))


def _status(pid: int) -> list[str]:
    """Its state, its parent and more; empty where nobody knows."""
    try:
        return Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(")")[2].split()
    except OSError:
        return []


def _name(pid: int) -> str:
    """What a process runs: a service of Roost, or a program."""
    try:
        words = Path(f"/proc/{pid}/cmdline").read_text("utf-8", "replace").split("\0")
    except OSError:
        return f"process {pid}"
    module = words[words.index("-m") + 1] if "-m" in words[:-1] else words[0].rpartition("/")[2]
    return module.removeprefix("roost.").replace("_", "-")
