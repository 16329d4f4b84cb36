"""Lookup of a process's children."""

from contextlib import suppress
from pathlib import Path


def children(pid: int) -> set[int]:
    """Return the pids of the children of all threads of a process, including zombies.

    By the parent that each process names (proc(5)): a thread that ends meanwhile would take its
    list away.
    """
    found = set()
    for folder in Path("/proc").iterdir():
        if folder.name.isdigit():
            with suppress(FileNotFoundError, ProcessLookupError):  # it has ended meanwhile
                fields = (folder / "stat").read_text(errors="replace").rpartition(")")[2].split()
                if int(fields[1]) == pid:
                    found.add(int(folder.name))
    return found


def workers(pid: int) -> set[int]:
    """Return the worker processes that run a proplet's guests, which a fork server started."""
    return {worker for starter in children(pid) for worker in children(starter)}
