"""File permissions that hide a service's state from the machine's other users (WIRE-091).

Requests, and so the state, can hold secrets, such as a token in a task's environment.
"""

import os
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

_GROUP_AND_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO
_SQLITE_SUFFIXES: Final = ("", "-wal", "-shm", "-journal")


def is_root() -> bool:
    """Return whether this process runs as root, and so can act for other users."""
    return sys.platform != "win32" and os.geteuid() == 0


def restrict_to_owner(path: Path) -> None:
    """Withdraw the permissions of a path's group and of others, if the path exists and allows it.

    A folder that is meant to be shared, such as /tmp, has the sticky bit and is left unchanged.
    """
    if sys.platform == "win32":
        return
    with suppress(OSError):  # For example, a mounted volume belongs to another user.
        mode = stat.S_IMODE(path.stat().st_mode)
        if mode & _GROUP_AND_OTHERS and not mode & stat.S_ISVTX:
            path.chmod(mode & ~_GROUP_AND_OTHERS)


def restrict_database(file: Path) -> None:
    """Restrict a SQLite file and its journals to their owner. New journals inherit that."""
    for suffix in _SQLITE_SUFFIXES:
        restrict_to_owner(Path(f"{file}{suffix}"))
