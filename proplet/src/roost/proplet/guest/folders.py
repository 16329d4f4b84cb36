"""Folders that a guest writes: measured and removed without trusting what it left there.

A guest may leave links, sparse files, and folders nested deeper than any recursion or path limit.
"""

import contextlib
import os
import stat
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

MAX_ENTRIES: Final = 10_000
MAX_DEPTH: Final = 32
STALE_S: Final = 3600.0
_MOUNT_POINT: Final = 0xA0000003
REMAINS: Final = "*.gone-*"
"""Names of folders that a removal has moved, and leaves if it is killed."""


@dataclass(frozen=True, slots=True)
class Size:
    """What a folder holds.

    Attributes:
        size: Bytes of all regular files, by their length: a sparse file counts in full.
        excess: Why the folder is beyond counting, or None.
    """

    size: int
    excess: str | None = None


def measure(folder: Path, holder: int | None = None) -> Size:
    """Add up a folder, while a guest may be changing it.

    Args:
        folder: The folder.
        holder: Process whose open files count as well if they were deleted from the folder: they
            fill the disk until it closes them.
    """
    size = 0 if holder is None else _deleted_bytes(f"{folder.resolve()}/", holder)
    entries = 0
    pending = [(str(folder), 0)]
    while pending:
        path, depth = pending.pop()
        if depth > MAX_DEPTH:
            return Size(size, f"its folders are nested deeper than {MAX_DEPTH}")
        try:
            for status, inner in _entries(path):
                entries += 1
                if stat.S_ISDIR(status.st_mode):
                    pending.append((inner, depth + 1))
                else:
                    size += status.st_size
                if entries > MAX_ENTRIES:
                    return Size(size, f"it holds more than {MAX_ENTRIES} files")
        except FileNotFoundError:  # removed meanwhile
            continue
        except OSError as error:
            return Size(size, f"it cannot be read: {error.strerror}")
    return Size(size)


def _deleted_bytes(below: str, holder: int) -> int:
    size = 0
    with contextlib.suppress(OSError), os.scandir(f"/proc/{holder}/fd") as found:  # or it ended
        for entry in found:
            with contextlib.suppress(OSError):  # closed meanwhile
                status = entry.stat()
                if status.st_nlink == 0 and os.readlink(entry.path).startswith(below):  # noqa: PTH115 - long paths, no objects
                    size += status.st_size
    return size


def _entries(path: str) -> Iterator[tuple[os.stat_result, str]]:
    with os.scandir(path) as found:
        for entry in found:
            with contextlib.suppress(FileNotFoundError):
                yield entry.stat(follow_symlinks=False), entry.path


def remove(folder: Path) -> None:
    """Remove a folder with all it holds, however deep; a missing one is fine.

    Instead of descending, folders are moved up next to the first one and emptied there.
    """
    if not folder.is_dir() or folder.is_symlink() or _is_junction(folder):
        with contextlib.suppress(FileNotFoundError):
            _delete(os.unlink, str(folder))
        return
    pending = [str(folder)]
    moved = 0
    while pending:
        path = pending[-1]
        with os.scandir(path) as found:
            inner = list(found)
        for entry in inner:
            if entry.is_dir(follow_symlinks=False) and not _is_junction(entry.path):
                place = f"{folder}.gone-{moved}"
                moved += 1
                _move(entry.path, place)
                pending.insert(0, place)
            else:
                _delete(os.unlink, entry.path)
        _delete(os.rmdir, path)
        pending.pop()


def _delete(delete: Callable[[str], None], path: str) -> None:
    """Delete a file or empty directory; Windows refuses while it is marked read-only."""
    try:
        delete(path)
    except PermissionError:
        if sys.platform != "win32" or Path(path).is_symlink() or _is_junction(path):
            raise  # Through a link, chmod could change a file outside the task's folder.
        Path(path).chmod(stat.S_IRWXU)
        delete(path)


def _is_junction(path: str | Path) -> bool:
    """Tell whether it is a link of Windows, which passes for a folder: to a mount's data, say."""
    if sys.platform != "win32":
        return False
    return os.lstat(path).st_reparse_tag == _MOUNT_POINT


def _move(folder: str, place: str) -> None:
    """Move a folder, also one that is closed to its owner: the kernel leaves such for overlays."""
    try:
        os.rename(folder, place)  # noqa: PTH104 - long paths, no objects
    except PermissionError:
        os.chmod(folder, stat.S_IRWXU)  # noqa: PTH101 - as above
        os.rename(folder, place)  # noqa: PTH104 - as above


def sweep(folder: Path, prefix: str, *, shared: bool) -> None:
    """Remove temporary folders whose makers are gone.

    Args:
        folder: Holds them.
        prefix: How their names begin.
        shared: Whether other proplets use the folder, too: then only what is older than an hour
            goes, for younger ones may be in use.
    """
    for path in folder.glob(f"{prefix}*") if folder.is_dir() else ():
        with contextlib.suppress(FileNotFoundError):
            if not shared or time.time() - path.stat().st_mtime > STALE_S:
                remove(path)


def read_regular(folder: Path, name: str) -> int | None:
    """Open a regular file of the folder for reading; None if there is none of that name.

    Returns:
        A file descriptor. A link is not followed: it could point to what the guest may not read.
    """
    try:
        if sys.platform != "win32":
            handle = os.open(folder / name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        elif stat.S_ISREG(os.lstat(folder / name).st_mode):
            handle = os.open(folder / name, os.O_RDONLY)
        else:
            return None
    except OSError:
        return None
    if not stat.S_ISREG(os.fstat(handle).st_mode):
        os.close(handle)
        return None
    return handle
