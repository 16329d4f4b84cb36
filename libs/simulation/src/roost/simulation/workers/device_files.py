"""The files that a script wrote into its overlays, and their rollback for a repeated task."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from roost.proplet.guest.untrusted_dirs import remove_tree

MAX_UNDO_BYTES: Final = 50 * 10**6
_CACHES: Final = ("__pycache__", "torchinductor_", "__autograph_generated_", "pymp-")


def changed_paths(changes: str | Path, *, folders: bool = False) -> Iterator[Path]:
    """Yield the files in an overlay's upper directory, except for the caches of libraries.

    Args:
        changes: The upper directory, or a parent of several.
        folders: Whether to yield empty folders too.
    """
    for parent, subfolders, files in os.walk(changes):
        if folders and not (subfolders or files) and parent != str(changes):
            yield Path(parent)
        subfolders[:] = [name for name in subfolders if not name.startswith(_CACHES)]
        yield from (Path(parent, name) for name in files if not name.startswith(_CACHES))


def rewind_or_save(changes: Path, undo: Path) -> bool:
    """Restore a device's files if its task has started before, and otherwise save a copy.

    Args:
        changes: The device's files.
        undo: The path of the copy: the task's id, in a folder for the device.

    Returns:
        Whether a copy exists. Large files are not copied.
    """
    if undo.exists():
        remove_tree(changes)
        return undo.is_file() or _copy(undo, changes)
    remove_tree(undo.parent)
    undo.parent.mkdir(parents=True)
    sizes = [file.lstat().st_size for file in changed_paths(changes)]
    if not sizes:
        undo.touch()
    elif sum(sizes) <= MAX_UNDO_BYTES and _copy(changes, undo.with_name("partial")):
        undo.with_name("partial").rename(undo)
    return undo.exists()


def _copy(source: Path, target: Path) -> bool:
    """Copy an upper directory with its deletion markers, which `shutil` cannot."""
    command = ["cp", "-a", str(source), str(target)]
    return not subprocess.run(command, capture_output=True, check=False).returncode  # noqa: S603 - own paths
