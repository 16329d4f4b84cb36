"""Checks for processes that a signal has suspended."""

import os
import re
import sys
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from roost.client.formatting.timestamps import format_local_time
from roost.doctor.finding import Finding, fault_finding
from roost.doctor.log_parser import LogEntry

_STAT_CPU_INDEX = 36
_LAST_RUN = re.compile(r"^se\.exec_start\s*:\s*([\d.]+)", re.MULTILINE)


def check_process_suspended(subject: str, pid: int, entries: Sequence[LogEntry]) -> Finding | None:
    """Report a suspended process. Return None if it is not suspended, or /proc is unavailable.

    Args:
        subject: The service's name.
        pid: Its process ID.
        entries: Its log entries.
    """
    if _read_proc_stat(pid)[:1] != ["T"]:
        return None
    last = f"; its log ends at {format_local_time(entries[-1].at.isoformat())}" if entries else ""
    return fault_finding(
        subject,
        "is suspended",
        f"Resume it with `kill -CONT {pid}`",
        since=_last_ran_at(pid),
        why=f"process {pid} was stopped by a signal, such as Ctrl-Z{last}",
    )


def check_process_tree(supervisor: int, reported: Sequence[Finding]) -> Iterator[Finding]:
    """Report whether `roost up` or any of its child processes is suspended.

    Args:
        supervisor: The process ID of `roost up`.
        reported: Earlier findings, which are not repeated.
    """
    pids = (int(entry.name) for entry in Path("/proc").glob("[0-9]*"))
    children = [pid for pid in pids if _read_proc_stat(pid)[1:2] == [str(supervisor)]]
    for pid in (supervisor, *sorted(children)):
        what = "roost up" if pid == supervisor else _process_name(pid)
        finding = check_process_suspended(what, pid, [])
        if finding is not None and not any(
            f"`kill -CONT {pid}`" in other.found for other in reported
        ):
            yield finding


def _last_ran_at(pid: int) -> datetime | None:
    """Return when a process last ran, according to the scheduler, or None if unknown."""
    if sys.platform != "linux":
        return None
    affinity = os.sched_getaffinity(0)
    try:
        os.sched_setaffinity(
            0, {int(_read_proc_stat(pid)[_STAT_CPU_INDEX])}
        )  # Each CPU has its own clock.
        files = [Path(f"/proc/{process}/sched") for process in (pid, "thread-self")]
        then, now = (_LAST_RUN.search(file.read_text("utf-8", "replace")) for file in files)
    except (OSError, IndexError):
        return None
    finally:
        os.sched_setaffinity(0, affinity)
    if then is None or now is None:
        return None
    return datetime.now(UTC) - timedelta(milliseconds=max(0.0, float(now[1]) - float(then[1])))


def _read_proc_stat(pid: int) -> list[str]:
    """Return the fields of /proc/PID/stat from the state onward, or [] if unavailable."""
    try:
        return Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(")")[2].split()
    except OSError:
        return []


def _process_name(pid: int) -> str:
    """Return the name of the Roost service or program that a process runs."""
    try:
        argv = Path(f"/proc/{pid}/cmdline").read_text("utf-8", "replace").split("\0")
    except OSError:
        return f"process {pid}"
    module = argv[argv.index("-m") + 1] if "-m" in argv[:-1] else argv[0].rpartition("/")[2]
    return module.removeprefix("roost.").replace("_", "-")
