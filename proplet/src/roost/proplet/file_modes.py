"""Detection of file systems that ignore `chmod`, such as a Windows drive in WSL."""

import os
import stat
import sys
from functools import cache
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

STATE_FIX: Final = (
    "put Roost's state on a Linux file system: work in your home folder, or pass "
    "`--state ~/roost` (on a device, `--dir ~/roost`)"
)


def nearest_folder(path: Path) -> Path:
    """Return the path itself if it is a folder, or else its nearest existing parent."""
    return next(p for p in (path.absolute(), *path.absolute().parents) if os.path.isdir(p))  # noqa: PTH112 - `is_dir` raises without permission


def forced_mode(path: Path) -> int | None:
    """Return the mode that a private file gets at a path that need not exist.

    Returns:
        None if the file stays private, or if this user cannot create one there.
    """
    return None if sys.platform == "win32" else _probe(nearest_folder(path))


@cache
def _probe(folder: Path) -> int | None:
    try:
        with TemporaryFile(dir=folder, prefix=".roost-") as file:
            mode = stat.S_IMODE(os.fstat(file.fileno()).st_mode)
    except OSError:
        return None
    return mode if mode & (stat.S_IRWXG | stat.S_IRWXO) else None


def is_always_shared(path: Path) -> bool:
    """Return whether other users can change every file that is created at a path."""
    return bool((forced_mode(path) or 0) & (stat.S_IWGRP | stat.S_IWOTH))


def explain_unusable_folder(path: Path) -> str | None:
    """Return why approvals stored at a path would be ignored, and the fix; None if they count."""
    if not (forced_mode(path) or 0) & stat.S_IWOTH:
        return None
    return (
        f"{path} is on a file system where everyone can write to every file, such as a Windows "
        f"drive in WSL, so no program or project can be approved there; {STATE_FIX}"
    )
