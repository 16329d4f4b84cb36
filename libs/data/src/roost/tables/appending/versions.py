"""Replacing a table's folder atomically, while running tasks keep reading the old one."""

import ctypes
import os
import shutil
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.tables import folder as files
from roost.tables.history import copy_owner

_INTERRUPTED: Final = "interrupted"
_MAX_OLD_VERSIONS: Final = 2
_OLD_VERSION_LIFETIME_S: Final = 3600
_AT_FDCWD: Final = -100
_EXCHANGE: Final = 2
"""Linux's RENAME_EXCHANGE, and macOS's RENAME_SWAP."""


def has_data(folder: Path) -> bool:
    """Return whether a dataset exists, even if an append was killed between two renames."""
    return any(folder.glob("*")) or (files.history_directory(folder) / _INTERRUPTED).exists()


def recover(folder: Path) -> None:
    """Restore the table if an append was killed between two renames, and delete its files."""
    directory = files.history_directory(folder)
    if (directory / _INTERRUPTED).exists() and not folder.exists():
        (directory / _INTERRUPTED).rename(folder.resolve())
    for path in (directory / _INTERRUPTED, *directory.glob("tmp*")):
        shutil.rmtree(path, ignore_errors=True)


def commit(staged: Path, folder: Path) -> None:
    """Make a staged table the dataset, with the old folder's permissions and other files."""
    directory, folder = files.history_directory(folder), folder.resolve()
    model = next(folder / name for name in files.TABLE_FILES if (folder / name).exists())
    for path in folder.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.copytree(path, staged / path.name, symlinks=True)
        elif path.name not in files.TABLE_FILES:
            shutil.copy2(path, staged / path.name, follow_symlinks=False)
    if (tag := folder / files.TAG).exists():  # A tag is valid only if it is the newest file.
        newest = max(path.lstat().st_mtime_ns for path in folder.iterdir())
        copy = shutil.copy if tag.stat().st_mtime_ns >= newest else shutil.copy2
        copy(tag, staged / files.TAG)
    for path in (*staged.rglob("*"), staged):
        if not path.is_symlink():
            old = folder / path.relative_to(staged)
            for copy_attribute in (copy_owner, shutil.copymode):
                copy_attribute(old if old.exists() else model, path)
            files.sync_to_disk(path)
    version = staged.rename(directory / f"version-{time.time_ns():020}")
    if not _exchange(version, folder):
        folder.rename(directory / _INTERRUPTED)
        version.rename(folder)
        (directory / _INTERRUPTED).rename(version)
    files.sync_to_disk(folder.parent)
    files.sync_to_disk(directory)


def delete_old_versions(folder: Path, snapshot: str) -> None:
    """Delete the histories of other snapshots, and the folders that tasks have had time to read."""
    directory = files.history_directory(folder)
    for path in directory.glob("*.rows"):
        if path.stem != snapshot:
            path.unlink()
    for rank, path in enumerate(sorted(directory.glob("version-*"), reverse=True)):
        age_s = time.time() - int(path.name.removeprefix("version-")) / 1e9
        if rank >= _MAX_OLD_VERSIONS or abs(age_s) > _OLD_VERSION_LIFETIME_S:
            with suppress(OSError):  # Windows cannot delete open files.
                for name in reversed(files.TABLE_FILES):  # The rest never looks complete.
                    (path / name).unlink(missing_ok=True)
                shutil.rmtree(path)


def _exchange(first: Path, second: Path) -> bool:
    """Swap two directories atomically; return False if the system cannot."""
    library = None if sys.platform == "win32" else ctypes.CDLL(None)
    old, new = os.fsencode(first), os.fsencode(second)
    if rename := getattr(library, "renameat2", None):
        return not rename(_AT_FDCWD, old, _AT_FDCWD, new, _EXCHANGE)
    rename = getattr(library, "renamex_np", None)
    return rename is not None and not rename(old, new, _EXCHANGE)
