"""Read-modify-write of a device owner's files, one command at a time."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from roost.chassis.file_locks import try_temporary_lock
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
    deadline = time.monotonic() + _TIMEOUT_S
    while time.monotonic() <= deadline:
        with ExitStack() as stack:
            try:
                target.parent.mkdir(parents=True, exist_ok=True)
                # The file itself is replaced while it is locked.
                is_held = stack.enter_context(try_temporary_lock(target.with_name(".lock")))
            except OSError as error:
                is_denied = isinstance(error, PermissionError)
                fix = f"; run the command as the owner of {target.parent}" if is_denied else ""
                raise UsageError(f"cannot write {file}: {error.strerror}{fix}") from error
            if is_held:
                yield target
                return
        time.sleep(_POLL_S)
    raise UsageError(
        f"timed out after {_TIMEOUT_S} s: another command is changing {file}; try again"
    )
