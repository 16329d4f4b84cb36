"""Making what is on disk durable, replacing it as a whole, and reading it without copying."""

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

from roost.chassis.errors import NotDurable

_USUAL: Final = 0o666
"""Less what the process's umask takes away."""
_OWNER_ONLY: Final = 0o600
_LONGEST_NAME: Final = 48
_SYNCS: Final = 8
_UNSUPPORTED: Final = (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL)
_DEVICES: Final = re.compile(r"(con|prn|aux|nul|com[0-9]|lpt[0-9])(\..*)?")

if sys.platform == "win32":  # as text, a file would lose a last byte 0x1A when it is opened
    READ_WRITE: Final = os.O_RDWR | os.O_BINARY
else:
    import fcntl

    READ_WRITE: Final = os.O_RDWR


def name_on_disk(id_: str) -> str:
    """Return what to call the file or folder of an id, so that no other id has the same.

    macOS and Windows take ``A`` for ``a``. Windows also takes ``a.`` for ``a`` and ``aux`` for a
    device, has no ``:``, and no more than 260 letters for a whole path.
    """
    if sys.platform == "linux":
        return id_
    is_plain = id_ == id_.lower() and not id_.endswith(".") and not _DEVICES.fullmatch(id_)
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
    """Wait until a file's bytes, or the names in a folder, survive the loss of power."""
    if sys.platform == "win32" and path.is_dir():  # nobody can open one, and NTFS has a journal
        return
    handle = os.open(path, READ_WRITE if sys.platform == "win32" else os.O_RDONLY)
    try:
        sync_descriptor(handle)
    finally:
        os.close(handle)


class Unsynced:
    """New files below a folder, which a service makes durable before the commit that names them."""

    def __init__(self, folder: Path) -> None:
        """Begin with none."""
        self._folder = folder
        self._paths: list[Path] = []
        self._syncing = ThreadPoolExecutor(_SYNCS, thread_name_prefix="sync")

    def add(self, path: Path) -> None:
        """Take note of a file, from any thread."""
        self._paths.append(path)

    def settle(self) -> None:
        """Return when all that are still there survive the loss of power, with their names.

        They are synced side by side: a disk writes many at once hardly later than one.

        Raises:
            NotDurable: the disk did not keep one. Trying again would be no use: a second sync does
                not tell what the first one lost.
        """
        paths = self._paths[:]
        if not paths:
            return
        folders = {self._folder, *(path.parent for path in paths)}
        try:
            list(self._syncing.map(_sync_if_there, [*paths, *folders]))
        except OSError as error:
            raise NotDurable(f"the disk did not keep a file of {self._folder}: {error}") from error
        del self._paths[: len(paths)]


def _sync_if_there(path: Path) -> None:
    with suppress(FileNotFoundError):  # refused and dropped meanwhile
        sync(path)


def write_whole(
    file: Path,
    content: bytes,
    *,
    mode: int | None = None,
    owner: str | None = None,
    at: float | None = None,
) -> None:
    """Replace a file, as ``replacing`` does it."""
    with replacing(file, mode=mode, owner=owner, at=at) as out:
        out.write(content)


def write_together(
    files: Mapping[Path, bytes], *, mode: int | None = None, owner: str | None = None
) -> None:
    """Replace files that are of use together alone, such as a certificate and its key.

    All of them are on the disk before the first one is replaced; if that fails nothing changed.
    """
    partials = {file: _partial_of(file) for file in files}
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
def replacing(
    file: Path, *, mode: int | None = None, owner: str | None = None, at: float | None = None
) -> Iterator[BinaryIO]:
    """Open what will replace a file, durably: readers see the old or the new content, whole.

    It is written under another name beside the file. That one is made new, so it leads nowhere
    else, whoever may write to the folder. If the context ends with an exception nothing changed.

    Args:
        file: What is replaced, or made.
        mode: Who may read it, from its first byte on; None: as it was, or as is usual.
        owner: Name of the user whom it shall belong to; None: who writes.
        at: When it was changed, in seconds since 1970; None: now, by the disk's clock.

    Raises:
        OSError: it cannot be written, or given away.
        LookupError: there is no such user.
    """
    partial = _partial_of(file)
    try:
        with _writing(partial, file, mode=mode, owner=owner, at=at) as out:
            yield out
        partial.replace(file)
    finally:
        partial.unlink(missing_ok=True)
    sync(file.parent)


def _partial_of(file: Path) -> Path:
    return file.with_name(f".{file.name}.{os.getpid()}.partial")


@contextmanager
def _writing(
    partial: Path, file: Path, *, mode: int | None, owner: str | None, at: float | None = None
) -> Iterator[BinaryIO]:
    """Open what will replace a file; at the end of the context it is on the disk."""
    if mode is None and file.exists():
        mode = stat.S_IMODE(file.stat().st_mode)
    partial.unlink(missing_ok=True)  # a killed process of this number left it
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    descriptor = os.open(partial, flags, _USUAL if mode is None else _OWNER_ONLY)
    with os.fdopen(descriptor, "wb") as out:
        yield out
        out.flush()
        if mode is not None and sys.platform != "win32":  # there the folder says who may read
            os.fchmod(descriptor, mode)
        if owner is not None:
            shutil.chown(descriptor, owner)
        if at is not None:
            os.utime(descriptor if os.utime in os.supports_fd else partial, (at, at))
        sync_descriptor(descriptor)


@contextmanager
def mapped(path: Path) -> Iterator[memoryview]:
    """Map a file read-only; an empty one, which cannot be mapped, gives an empty view.

    Whoever keeps a part of the view beyond the context makes its end fail with ``BufferError``,
    unless the context ends with an exception: its traceback keeps parts of the view in its
    frames, so the mapping goes with the exception, and says nothing instead of it.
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
