"""The driver's store of each device's personal layers and residuals."""

from pathlib import Path

from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.simulation.file_sets import Files, read_files, write_files


class ClientStates:
    """A folder per device, which is replaced atomically.

    A state includes what preceded its last update, so a task can be repeated after it was stored.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        for old in list(folder.glob("*.old")):  # The process was killed during `write`.
            if not old.with_suffix("").exists():
                old.rename(old.with_suffix(""))
        for leftover in list(folder.glob("*.*")):
            remove_tree(leftover)

    def read(self, device: str) -> Files:
        """Return a device's state."""
        return read_files(self._folder / device)

    def write(self, device: str, state: Files) -> None:
        """Replace a device's state."""
        current, new, old = (self._folder / f"{device}{end}" for end in ("", ".new", ".old"))
        write_files(new, state)
        if current.exists():
            current.rename(old)
        new.rename(current)
        remove_tree(old)
