"""Restart a supervised service instead of letting it import a module of another release.

Services import some modules on first use, which may be after the package was upgraded on disk.
"""

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.chassis.version import COMMIT_FILE

SUPERVISOR_PID: Final = "ROOST_SUPERVISOR_PID"
"""The environment variable that names the parent process that restarts this one."""


def _installed_release() -> list[bytes]:
    """Return the contents of the files that identify the release on disk."""
    contents = []
    for name in ("version.py", COMMIT_FILE):
        with suppress(FileNotFoundError):
            contents.append(Path(__file__).with_name(name).read_bytes())
    return contents


_LOADED_RELEASE: Final = _installed_release()


def is_upgraded() -> bool:
    """Return whether the release on disk differs from the one that this process has loaded."""
    return _installed_release() != _LOADED_RELEASE


class _UpgradeGuard:
    """An import hook that exits the process before it loads Roost code of another release."""

    def __init__(self, exit_code: int) -> None:
        self._exit_code = exit_code

    def find_spec(self, fullname: str, _path: object = None, _target: object = None) -> None:
        if fullname.startswith("roost.") and is_upgraded():
            os.write(2, b"Roost was upgraded while running; restarting with the new release\n")
            os._exit(self._exit_code)  # Services lose nothing when they are killed.


def is_supervised() -> bool:
    """Return whether `roost up` started this process, and would restart it."""
    return os.environ.get(SUPERVISOR_PID) == str(os.getppid())


def exit_on_import_after_upgrade(exit_code: int) -> None:
    """Install the import hook, if a supervisor would restart this process."""
    if is_supervised():
        sys.meta_path.insert(0, _UpgradeGuard(exit_code))
