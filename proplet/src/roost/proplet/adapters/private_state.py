"""File permissions for the state folder of a proplet that runs as root (WIRE-091).

Such a proplet runs programs as other users, who must pass through the folder. Its entries are
therefore restricted one by one. Any other proplet restricts the folder itself.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.chassis.storage.private_state import is_root, restrict_to_owner

_PRIVATE_FOLDERS: Final = ("tasks", "followed", "printed", "kept")
"""The folders with the requests, inputs and output of tasks. The others restrict themselves."""


def restrict_state_entries(folder: Path) -> None:
    """Restrict the files in a state folder, and its private folders, to root."""
    if not is_root():
        return
    for name in _PRIVATE_FOLDERS:
        with suppress(OSError):  # A full disk must not prevent the start.
            (folder / name).mkdir(mode=0o700, parents=True, exist_ok=True)
    for entry in folder.iterdir():
        if not entry.is_symlink() and (entry.name in _PRIVATE_FOLDERS or entry.is_file()):
            restrict_to_owner(entry)
