"""All processes below one: what they use together, and their common end."""

from __future__ import annotations

import os
import sys
import time

from roost.proplet.worker.entry import SIGKILL

_PAGE: int
_TICK: int
if sys.platform == "linux":  # no other has /proc
    _PAGE, _TICK = os.sysconf("SC_PAGE_SIZE"), os.sysconf("SC_CLK_TCK")
# Parts of the time that measurements may take, whatever one of them takes.
_SELDOM, _OFTEN = 20, 2
_PARENT, _TIMES = 1, slice(11, 15)  # fields of /proc/PID/stat after the name
_OWN = ("Pss_Anon:", "Pss_Shmem:", "SwapPss:")


class Processes:
    """The descendants of a process."""

    def __init__(self, root: int) -> None:
        self._root = root
        self._found: list[int] = []
        self._search_at = self._exact_at = 0.0
        self._exact = self._at_exact = 0

    def memory(self, limit: int) -> int:
        """Return the bytes that they use; above ``limit`` exactly, which takes longer.

        Memory that they share counts once, files that they only map do not count.
        """
        now = time.monotonic()
        if now >= self._search_at:
            self._found = below(self._root)
            self._search_at = _next(now, _SELDOM)
        used = sum(resident(process) for process in self._found)
        if used <= limit:
            return used
        # What was shared then is shared still: it cannot be more than what was added since.
        most = self._exact + used - self._at_exact
        if most > limit and now >= self._exact_at:
            most = self._exact = sum(_own(process) for process in self._found)
            self._at_exact = used
            self._exact_at = _next(now, _OFTEN)
        return most

    def cpu_s(self) -> float:
        """Return the seconds of processor time that they used, and those they outlived."""
        return sum(_cpu_s(process) for process in below(self._root))

    def kill(self) -> None:
        """Kill them all; those that are started meanwhile want another call."""
        for process in below(self._root):
            try:
                os.kill(process, SIGKILL)
            except ProcessLookupError:
                continue


def _next(begun: float, part: int) -> float:
    """Return when something that began then and ends now may be done again."""
    now = time.monotonic()
    return now + part * (now - begun)


def below(root: int) -> list[int]:
    """Return the descendants of a process, those of each after it."""
    children: dict[int, list[int]] = {}
    for name in os.listdir("/proc"):  # noqa: PTH208
        if name.isdecimal():
            parent = _stat(int(name))[_PARENT : _PARENT + 1]
            if parent:
                children.setdefault(int(parent[0]), []).append(int(name))
    found, pending = [], [root]
    while pending:
        inner = children.get(pending.pop(), [])
        found += inner
        pending += inner
    return found


def _stat(process: int) -> list[str]:
    """Return the fields after the name, which may hold anything; none if the process ended."""
    try:
        return _read(f"/proc/{process}/stat").rpartition(")")[2].split()
    except OSError:
        return []


def _read(path: str) -> str:
    with open(path, encoding="utf-8", errors="replace") as file:  # noqa: PTH123
        return file.read()


def resident(process: int) -> int:
    """Return the bytes that a process has in memory; 0 if it has ended."""
    try:
        return int(_read(f"/proc/{process}/statm").split()[1]) * _PAGE
    except (OSError, IndexError):
        return 0


def _own(process: int) -> int:
    try:
        lines = _read(f"/proc/{process}/smaps_rollup").splitlines()
    except OSError:
        return resident(process)
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith(_OWN))


def _cpu_s(process: int) -> float:
    return sum(int(ticks) for ticks in _stat(process)[_TIMES]) / _TICK
