"""A process tree: measuring its combined resource usage, and killing it."""

from __future__ import annotations

import os
import sys
import time

from roost.proplet.worker.entry import SIGKILL

_PAGE: int
_TICK: int
if sys.platform == "linux":  # only Linux has /proc
    _PAGE, _TICK = os.sysconf("SC_PAGE_SIZE"), os.sysconf("SC_CLK_TCK")
# Pauses between measurements, as multiples of a measurement's duration, to bound the overhead.
_SELDOM, _OFTEN = 20, 2
_PARENT, _TIMES = 1, slice(11, 15)  # fields of /proc/PID/stat after the name
_SIGTERM = 15
_SIGNAL_MASKS = slice(29, 32)  # the blocked, ignored and caught signals
_OWN = ("Pss_Anon:", "Pss_Shmem:", "SwapPss:")


class ProcessTree:
    """The descendants of a process."""

    def __init__(self, root: int) -> None:
        self._root = root
        self._found: list[int] = []
        self._search_at = self._exact_at = 0.0
        self._exact = self._at_exact = 0

    def memory(self, limit: int) -> int:
        """Return the tree's memory in bytes, measured exactly (and slowly) only above ``limit``.

        The precise measurement counts shared memory once and excludes mapped files.
        """
        now = time.monotonic()
        if now >= self._search_at:
            self._found = descendant_pids(self._root)
            self._search_at = _next(now, _SELDOM)
        used = sum(resident_bytes(process) for process in self._found)
        if used <= limit:
            return used
        # Upper bound: the last precise value plus the growth in resident size since then.
        estimate = self._exact + used - self._at_exact
        if estimate > limit and now >= self._exact_at:
            estimate = self._exact = sum(_proportional_bytes(process) for process in self._found)
            self._at_exact = used
            self._exact_at = _next(now, _OFTEN)
        return estimate

    def cpu_s(self) -> float:
        """Return the process tree's CPU time in seconds, including that of reaped children."""
        return sum(_cpu_s(process) for process in descendant_pids(self._root))

    def terminate_handlers(self) -> bool:
        """Send SIGTERM to the processes that handle it, and return whether there are any.

        The others are spared: if a sandbox or a wrapper script exited, the program inside it would
        be killed before its handler finished.
        """
        handlers = list(filter(_handles_sigterm, descendant_pids(self._root)))
        for process in handlers:
            try:
                os.kill(process, _SIGTERM)
            except OSError:
                continue
        return bool(handlers)

    def terminate(self) -> list[int]:
        """Send SIGTERM to the processes that act on it and to their descendants.

        Returns:
            The former. A shell runs its handler only after its foreground command has exited.
        """
        handlers, signalled = [], set()
        for process in descendant_pids(self._root):
            fields = _stat(process)
            if _has_sigterm(fields[_SIGNAL_MASKS][::2]):  # blocked or caught
                handlers.append(process)
            elif not fields or int(fields[_PARENT]) not in signalled:
                continue
            signalled.add(process)
        for process in sorted(signalled, key=lambda other: other not in handlers):
            try:
                os.kill(process, _SIGTERM)
            except OSError:
                continue
        return handlers

    def kill(self) -> None:
        """Kill all descendants. Any that start during the call require another call."""
        for process in descendant_pids(self._root):
            try:
                os.kill(process, SIGKILL)
            except OSError:  # It has exited, or a setuid wrapper started it.
                continue


def _next(begun: float, part: int) -> float:
    """Return when to measure next, pausing for a multiple of the last measurement's duration."""
    now = time.monotonic()
    return now + part * (now - begun)


def descendant_pids(root: int) -> list[int]:
    """Return the ids of a process's descendants, with parents before their children."""
    children: dict[int, list[int]] = {}
    for name in os.listdir("/proc"):  # noqa: PTH208
        if name.isdecimal():
            parent = _stat(int(name))[_PARENT : _PARENT + 1]
            if parent:
                children.setdefault(int(parent[0]), []).append(int(name))
    descendants, pending = [], [root]
    while pending:
        direct = children.get(pending.pop(), [])
        descendants += direct
        pending += direct
    return descendants


def _stat(process: int) -> list[str]:
    """Return the fields of ``/proc/PID/stat`` after the name, or [] if the process has exited."""
    try:
        return _read(f"/proc/{process}/stat").rpartition(")")[2].split()
    except OSError:
        return []


def _handles_sigterm(process: int) -> bool:
    return _has_sigterm(_stat(process)[_SIGNAL_MASKS])


def _has_sigterm(masks: list[str]) -> bool:
    return any(int(mask) >> (_SIGTERM - 1) & 1 for mask in masks)


def is_running(process: int) -> bool:
    """Return whether a process exists and is not a zombie."""
    return _stat(process)[:1] not in ([], ["Z"])


def _read(path: str) -> str:
    with open(path, encoding="utf-8", errors="replace") as file:  # noqa: PTH123
        return file.read()


def resident_bytes(process: int) -> int:
    """Return a process's resident set size in bytes, or 0 if it has exited."""
    try:
        return int(_read(f"/proc/{process}/statm").split()[1]) * _PAGE
    except (OSError, IndexError):
        return 0


def _proportional_bytes(process: int) -> int:
    try:
        lines = _read(f"/proc/{process}/smaps_rollup").splitlines()
    except OSError:
        return resident_bytes(process)
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith(_OWN))


def _cpu_s(process: int) -> float:
    return sum(int(ticks) for ticks in _stat(process)[_TIMES]) / _TICK
