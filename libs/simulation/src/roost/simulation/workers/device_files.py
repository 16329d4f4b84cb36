"""The files that a script wrote on a device, and their rollback for a repeated task."""

import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.train.simulated.write_guard import LIBRARY_CACHES


def changed_paths(changes: str | Path, *, folders: bool = False) -> Iterator[Path]:
    """Yield the files in an overlay's upper directory, except for the caches of libraries.

    Args:
        changes: The upper directory, or a parent of several.
        folders: Whether to yield empty folders too.
    """
    for parent, subfolders, files in os.walk(changes):
        if folders and not (subfolders or files) and parent != str(changes):
            yield Path(parent)
        subfolders[:] = [name for name in subfolders if not name.startswith(LIBRARY_CACHES)]
        yield from (Path(parent, name) for name in files if not name.startswith(LIBRARY_CACHES))


def rewind_or_save(changes: Path, undo: Path) -> bool:
    """Restore a device's files if its task has started before, and otherwise save a copy.

    Args:
        changes: The device's files.
        undo: The path of the copy: the task's id, in a folder for the device.

    Returns:
        Whether a copy exists. Only files that changed since the previous task are copied.
    """
    if undo.exists():
        remove_tree(changes)
        if undo.is_dir():
            _mirror(undo, changes)
        return True
    partial = undo.with_name("partial")
    undo.parent.mkdir(parents=True, exist_ok=True)
    for previous in set(undo.parent.iterdir()) - {partial}:
        remove_tree(partial)
        previous.rename(partial)
    has_files = any(changed_paths(changes))
    if not (has_files and partial.is_dir()):
        remove_tree(partial)
    try:
        if has_files:
            _mirror(changes, partial)
        else:
            partial.touch()
    except OSError:
        remove_tree(partial)
        return False
    partial.rename(undo)
    return True


def _mirror(source: Path, target: Path) -> None:
    """Make `target` equal to an upper directory, including its deletion markers."""
    target.mkdir(exist_ok=True)
    wanted, present = _list_versions(source), _list_versions(target)
    for name, version in present.items():
        if wanted.get(name) != version:
            remove_tree(target / name)
    for name, version in wanted.items():
        if stat.S_ISDIR(version[0]):
            _mirror(source / name, target / name)
        elif present.get(name) == version:
            continue
        elif stat.S_ISREG(version[0]):
            shutil.copy2(source / name, target / name)
        else:
            os.link(source / name, target / name, follow_symlinks=False)
    if source.stat().st_mtime_ns != target.stat().st_mtime_ns or wanted != present:
        shutil.copystat(source, target)  # An extended attribute marks a replaced folder.


def _list_versions(folder: Path) -> dict[str, tuple[int, ...]]:
    """Return the mode of each entry and, unless it is a folder, its size and modification time."""
    with os.scandir(folder) as entries:
        statuses = {entry.name: entry.stat(follow_symlinks=False) for entry in entries}
    return {
        name: (status.st_mode,)
        if stat.S_ISDIR(status.st_mode)
        else (status.st_mode, status.st_size, status.st_mtime_ns)
        for name, status in statuses.items()
    }
