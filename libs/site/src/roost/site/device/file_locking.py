"""Read-modify-write of a device owner's files, one command at a time."""

import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from roost.chassis.file_locks import try_lock
from roost.chassis.files import READ_WRITE
from roost.client.errors import UsageError

_TIMEOUT_S = 60
_POLL_S = 0.01


@contextmanager
def lock_for_edit(file: Path) -> Iterator[Path]:
    """Lock a file against other commands, and yield its path with symbolic links resolved.

    Replacing a link instead of its target would leave the file that a proplet reads unchanged.

    Raises:
        UsageError: If the folder cannot be written, or another command holds the lock too long.
    """
    target = file.resolve() if file.is_symlink() else file
    try:
        target.parent.mkdir(parents=True, exist_ok=True)
        handle = _open_lock(target.parent)
    except OSError as error:
        raise UsageError(f"cannot write {file}: {error.strerror}") from error
    try:
        deadline = time.monotonic() + _TIMEOUT_S
        while not try_lock(handle):
            if time.monotonic() > deadline:
                raise UsageError(
                    f"timed out after {_TIMEOUT_S} s: another command is changing {file}; try again"
                )
            time.sleep(_POLL_S)
        yield target
    finally:
        os.close(handle)


def _open_lock(folder: Path) -> int:
    """Open a lock handle on a file's folder, since the file itself is replaced while locked."""
    if sys.platform == "win32":  # Windows cannot open a folder.
        return os.open(folder / ".lock", READ_WRITE | os.O_CREAT)
    return os.open(folder, os.O_RDONLY)
