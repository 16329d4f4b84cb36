"""Measure the CPU time of a process tree, and count the Python interpreters that it starts.

    python3 scripts/cpu_meter.py REPORT COMMAND...

When the command exits, this writes `CPU_SECONDS INTERPRETERS` to the file REPORT, and exits with
the command's code. The meter adopts the command's orphans, so detached and killed servers count
too. If REPORT is /dev/null, it only adopts them, for a caller of `tree_cpu_seconds`.

The meter needs Linux, and only the standard library, because CI runs it before any installation.
"""

import ctypes
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

_PR_SET_CHILD_SUBREAPER: Final = 36
_FORKED_WITHOUT_EXEC: Final = 0x40
_SAMPLE_S: Final = 0.1
"""The interval between two counts. An interpreter that exits sooner can be missed."""
_SAMPLES_PER_PROCESS: Final = 5
"""How often a new process is inspected, because it may start as a shell or a fork."""


class _Status(NamedTuple):
    """The fields of proc_pid_stat(5) that the meter uses."""

    parent: int
    has_executed: bool
    cpu_ticks: int
    """The CPU time of the process and of the children that it has reaped."""


def _pids() -> set[int]:
    return {int(name) for name in os.listdir("/proc") if name.isdigit()}  # noqa: PTH208 - faster


def _read_status(pid: int) -> _Status | None:
    """Return the status of a process, or None if the process no longer exists."""
    try:
        with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:  # noqa: PTH123 - faster
            fields = file.read().rpartition(b")")[2].split()
    except OSError:
        return None
    has_executed = not int(fields[6]) & _FORKED_WITHOUT_EXEC
    return _Status(int(fields[1]), has_executed, sum(map(int, fields[11:15])))


def _read_tree(root: int) -> dict[int, int]:
    """Return the CPU ticks of a process and of each of its descendants."""
    statuses = {pid: status for pid in sorted(_pids()) if (status := _read_status(pid))}
    ticks: dict[int, int] = {}
    generation = {root}
    while generation:
        ticks |= {pid: statuses.pop(pid).cpu_ticks for pid in generation}
        generation = {pid for pid, status in statuses.items() if status.parent in generation}
    return ticks


def tree_cpu_seconds(root: int) -> float:
    """Return the CPU seconds used so far by a process and its descendants, running or reaped.

    A reading misses a child that is reaped after its parent was read, so the tree is read until
    two consecutive readings find the same processes.
    """
    previous = _read_tree(root)
    while (ticks := _read_tree(root)).keys() != previous.keys():
        previous = ticks
    return sum(ticks.values()) / os.sysconf("SC_CLK_TCK")


def _is_own_interpreter(pid: int) -> bool:
    """Return whether a process is a new Python interpreter that descends from this process."""
    try:
        program = Path(f"/proc/{pid}/exe").readlink()
    except OSError:
        return False
    status = _read_status(pid)
    if not (program.name.startswith("python") and status and status.has_executed):
        return False
    while status and status.parent != os.getpid():
        status = _read_status(status.parent)
    return status is not None


class _InterpreterCounter:
    """A count of the interpreters among this process's descendants, from samples of /proc."""

    def __init__(self) -> None:
        self.count = 0
        self._samples_left = dict.fromkeys(_pids(), 0)

    def sample(self) -> None:
        """Inspect the processes that have started recently."""
        known = self._samples_left
        self._samples_left = {pid: known.get(pid, _SAMPLES_PER_PROCESS) for pid in _pids()}
        for pid, left in self._samples_left.items():
            if left:
                is_interpreter = _is_own_interpreter(pid)
                self.count += is_interpreter
                self._samples_left[pid] = 0 if is_interpreter else left - 1


def adopt_orphans() -> None:
    """Become the parent of this process's orphaned descendants, whose CPU time would be lost."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def _reap(command: int) -> int | None:
    """Reap all children that have exited. Return the command's exit code if it is among them."""
    code = None
    with suppress(ChildProcessError):
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            if exited[0] == command:
                code = os.waitstatus_to_exitcode(exited[1])
    return code


def main(report: str, *argv: str) -> int:
    """Run a command, write its report, and return its exit code as a shell would."""
    adopt_orphans()
    interpreters = _InterpreterCounter()
    ignored_by_python = (signal.SIGPIPE, signal.SIGXFSZ)
    command = os.posix_spawnp(argv[0], argv, os.environ, setsigdef=ignored_by_python)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the command too.
    signal.signal(signal.SIGTERM, lambda number, _frame: os.kill(command, number))
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
    while (code := _reap(command)) is None:
        if report == os.devnull:
            signal.sigwaitinfo([signal.SIGCHLD])
        elif signal.sigtimedwait([signal.SIGCHLD], _SAMPLE_S) is None:  # Tests notice zombies.
            interpreters.sample()
    Path(report).write_text(f"{tree_cpu_seconds(os.getpid()):.0f} {interpreters.count}\n", "ascii")
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
