"""File helpers for durable syncs, atomic replacement and memory-mapped reads."""

import errno
import hashlib
import mmap
import os
import re
import shutil
import stat
import sys
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from roost.chassis.errors import SyncFailedError

_DEFAULT_MODE: Final = 0o666
"""The default file mode, before the umask is applied."""
_OWNER_ONLY: Final = 0o600
_LONGEST_NAME: Final = 48
_SYNC_THREADS: Final = 8
_LONG_SYNC_BYTES: Final = 500_000_000
_UNSUPPORTED: Final = (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL)
_WINDOWS_DEVICE_NAMES: Final = re.compile(r"(con|prn|aux|nul|com[0-9]|lpt[0-9])(\..*)?")

if sys.platform == "win32":  # Opening in text mode would strip a trailing 0x1A byte.
    READ_WRITE: Final = os.O_RDWR | os.O_BINARY
else:
    import fcntl

    READ_WRITE: Final = os.O_RDWR


def safe_filename(id_: str) -> str:
    """Return a file or folder name for an ID that cannot collide with another ID's name.

    macOS and Windows are case-insensitive. Windows also ignores a trailing dot, reserves device
    names such as ``aux``, forbids ``:``, and limits paths to 260 characters.
    """
    if sys.platform == "linux":
        return id_
    is_plain = (
        id_ == id_.lower() and not id_.endswith(".") and not _WINDOWS_DEVICE_NAMES.fullmatch(id_)
    )
    if is_plain and len(id_) <= _LONGEST_NAME:
        return id_.replace(":", "+")
    return f"_{hashlib.sha256(id_.encode()).hexdigest()[:32]}"


def sync_descriptor(descriptor: int) -> None:
    """Flush an open file or directory to permanent storage. Use this instead of ``os.fsync``.

    On macOS, ``fsync`` leaves the data in the drive's cache, so this also requests
    ``F_FULLFSYNC`` on the file systems that support it.
    """
    os.fsync(descriptor)
    if sys.platform != "win32" and hasattr(fcntl, "F_FULLFSYNC"):
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise


def sync(path: Path) -> None:
    """Flush a file's content, or a folder's entries, so that they survive a power loss."""
    if sys.platform == "win32" and path.is_dir():  # Folders cannot be opened; NTFS is journaled.
        return
    fd = os.open(path, READ_WRITE if sys.platform == "win32" else os.O_RDONLY)
    try:
        sync_descriptor(fd)
    finally:
        os.close(fd)


class PendingSyncs:
    """New files under a folder to flush to disk before the state commit that refers to them."""

    def __init__(self, folder: Path) -> None:
        """Start with no pending files."""
        self._folder = folder
        self._paths: list[Path] = []
        self._failure: OSError | None = None
        self._syncing = ThreadPoolExecutor(_SYNC_THREADS, thread_name_prefix="sync")

    def add(self, path: Path) -> None:
        """Register a file to be flushed to disk by the next ``sync_all``. Thread-safe.

        A very large file is flushed now, on the caller's thread, so that it cannot stall a commit.
        """
        try:
            with suppress(FileNotFoundError):
                if path.stat().st_size > _LONG_SYNC_BYTES:
                    sync(path)
        except OSError as error:
            self._failure = error
        self._paths.append(path)

    def sync_all(self) -> None:
        """Sync all pending files that still exist, and their folders.

        The files are synced concurrently, which takes little longer than syncing one.

        Raises:
            SyncFailedError: If a sync fails. Retrying would not help, because a second sync does
                not report data that the first one lost.
        """
        paths = self._paths[:]
        if not paths:
            return
        folders = {self._folder, *(path.parent for path in paths)}
        try:
            if self._failure is not None:
                raise self._failure
            list(self._syncing.map(_sync_if_there, [*paths, *folders]))
        except OSError as error:
            raise SyncFailedError(
                f"cannot sync a file in {self._folder} to disk: {error}"
            ) from error
        del self._paths[: len(paths)]


def _sync_if_there(path: Path) -> None:
    with suppress(FileNotFoundError):  # It was rejected and deleted in the meantime.
        sync(path)


def write_atomic(
    file: Path,
    content: bytes,
    *,
    mode: int | None = None,
    owner: str | None = None,
    at: float | None = None,
) -> None:
    """Write a file atomically and durably. See ``open_atomic`` for the arguments."""
    with open_atomic(file, mode=mode, owner=owner, at=at) as out:
        out.write(content)


def write_file_set(
    files: Mapping[Path, bytes], *, mode: int | None = None, owner: str | None = None
) -> None:
    """Replace files that only work as a set, such as a certificate and its key.

    All are written and synced before the first is replaced, so a failed write changes nothing.
    """
    partials = {file: _temp_path(file) for file in files}
    try:
        for file, partial in partials.items():
            with _writing(partial, file, mode=mode, owner=owner) as out:
                out.write(files[file])
        for file, partial in partials.items():
            partial.replace(file)
    finally:
        for partial in partials.values():
            partial.unlink(missing_ok=True)
    for folder in {file.parent for file in files}:
        sync(folder)


@contextmanager
def open_atomic(
    file: Path, *, mode: int | None = None, owner: str | None = None, at: float | None = None
) -> Iterator[BinaryIO]:
    """Open a temporary file that atomically and durably replaces ``file`` on exit.

    The temporary file is created exclusively in the same folder, so another user with write access
    cannot redirect it with a symlink. If the block raises an exception, nothing changes.

    Args:
        file: The file to replace or create.
        mode: The permissions. The content is never more widely readable than this. None keeps
            the existing file's mode, or uses the default for a new file. Ignored on Windows.
        owner: The name of the user to own the file, or None for the current user.
        at: The modification time in Unix seconds, or None for the file system's current time.

    Raises:
        OSError: If the file cannot be written or its owner cannot be changed.
        LookupError: If the user does not exist.
    """
    partial = _temp_path(file)
    try:
        with _writing(partial, file, mode=mode, owner=owner, at=at) as out:
            yield out
        partial.replace(file)
    finally:
        partial.unlink(missing_ok=True)
    sync(file.parent)


def _temp_path(file: Path) -> Path:
    return file.with_name(f".{file.name}.{os.getpid()}.partial")


@contextmanager
def _writing(
    partial: Path, file: Path, *, mode: int | None, owner: str | None, at: float | None = None
) -> Iterator[BinaryIO]:
    """Open the temporary file of an atomic write, and flush it to disk on exit."""
    if mode is None and file.exists():
        mode = stat.S_IMODE(file.stat().st_mode)
    partial.unlink(missing_ok=True)  # A killed process with the same PID may have left it.
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    descriptor = os.open(partial, flags, _DEFAULT_MODE if mode is None else _OWNER_ONLY)
    with os.fdopen(descriptor, "wb") as out:
        yield out
        out.flush()
        if mode is not None and sys.platform != "win32":  # Windows inherits the folder's ACL.
            os.fchmod(descriptor, mode)
        if owner is not None:
            shutil.chown(descriptor, owner)
        if at is not None:
            os.utime(descriptor if os.utime in os.supports_fd else partial, (at, at))
        sync_descriptor(descriptor)


@contextmanager
def map_readonly(path: Path) -> Iterator[memoryview]:
    """Memory-map a file read-only. An empty file, which cannot be mapped, yields an empty view.

    Holding a slice of the view past the end of the block raises ``BufferError``. If the block
    raises, the traceback's frames may still hold slices, so the mapping is not closed explicitly:
    it is freed with the exception instead of masking it.
    """
    with path.open("rb") as file:
        if os.fstat(file.fileno()).st_size == 0:
            yield memoryview(b"")
            return
        content = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    view = memoryview(content)
    yield view
    view.release()
    content.close()
