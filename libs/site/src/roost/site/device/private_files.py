"""Writing an owner's file so that the proplet can read it, but other users cannot."""

import os
import stat
import sys
from contextlib import suppress
from pathlib import Path

from roost.chassis.files import open_atomic, write_atomic


def write_private(file: Path, content: bytes) -> None:
    """Replace a file atomically. One that is already private keeps its owner, group and mode.

    Raises:
        OSError: If the file cannot be written.
    """
    if sys.platform == "win32":  # Files inherit the folder's ACL.
        write_atomic(file, content)
        return
    mode, user, group = _choose_access(file)
    with open_atomic(file, mode=mode) as out:
        out.write(content)
        with suppress(PermissionError):  # The writer is not a member of that group.
            os.fchown(out.fileno(), user if os.geteuid() == 0 else -1, group)


def _choose_access(file: Path) -> tuple[int, int, int]:
    """Return the mode, user id and group id (-1 for any). With sudo, the reader is another user."""
    status = file.stat() if file.exists() else None
    if status and not status.st_mode & stat.S_IRWXO:
        return stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid
    user = (status and status.st_uid) or file.parent.stat().st_uid
    state = file.parent.parent / "state"
    if user == 0 and file.parent.name == "data" and state.exists() and state.stat().st_uid != 0:
        return 0o640, 0, state.stat().st_gid  # This proplet must not be able to change root's data.
    return 0o600, user, -1
