"""Temporary directories for files that may be larger than memory."""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from roost.chassis.file_locks import try_lock
from roost.client.errors import RoostError
from roost.wire.quantities import format_size

_PREFIX: Final = "roost-transfer-"
_LOCK: Final = ".lock"
_ON_DISK: Final = "/var/tmp"  # noqa: S108 - only `mkdtemp` creates files there
_MAX_IN_MEMORY_BYTES: Final = 16 * 2**20


def require_free_space(folder: Path, size: int, fix: str) -> None:
    """Check that `size` more bytes fit in a folder.

    Raises:
        RoostError: If they do not. The message ends with `fix`.
    """
    free = shutil.disk_usage(folder).free
    if free < size:
        raise RoostError(
            f"not enough disk space in {folder}: {format_size(size)} needed, {format_size(free)} "
            f"free; free some space, or {fix}"
        )


@contextlib.contextmanager
def scratch_directory(size: int, parent: Path | None = None) -> Iterator[Path]:
    """Provide a private directory that is deleted on exit, or by a later call after a crash.

    Args:
        size: The number of bytes that will be written to it.
        parent: Where to create it. None means TMPDIR, or else `/var/tmp` for large files, because
            `/tmp` is often held in memory.

    Raises:
        RoostError: If there is not enough disk space.
    """
    is_large = size > _MAX_IN_MEMORY_BYTES
    if parent is None:
        prefers_disk = is_large and "TMPDIR" not in os.environ and os.access(_ON_DISK, os.W_OK)
        parent = Path(_ON_DISK if prefers_disk else tempfile.gettempdir())
    if is_large:
        _remove_stale(parent)
        require_free_space(parent, size, "set TMPDIR to a directory on another disk")
    folder = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=parent))
    try:
        with (folder / _LOCK).open("wb", buffering=0) as lock:
            try_lock(lock.fileno())
            lock.write(b"locked")
            yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _remove_stale(parent: Path) -> None:
    """Delete the scratch directories of processes that were killed."""
    for folder in parent.glob(f"{_PREFIX}*"):
        with contextlib.suppress(OSError):
            if not (folder / _LOCK).stat().st_size:
                continue  # Its process may not have taken the lock yet.
            with (folder / _LOCK).open("r+b") as lock:
                is_stale = try_lock(lock.fileno())
            if is_stale:
                shutil.rmtree(folder)
