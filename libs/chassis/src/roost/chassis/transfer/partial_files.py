"""The files that downloads write to, kept after an interruption so that they can resume."""

import errno
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from roost.chassis.errors import CorruptBlobError, InsufficientSpaceError
from roost.chassis.file_locks import try_lock
from roost.chassis.files import READ_WRITE, safe_filename
from roost.wire.blob import Manifest

MAX_BYTES: Final = 16 * 1024**3
MAX_AGE_S: Final = 7 * 86_400.0
MAX_FILES: Final = 1024
_SUFFIX: Final = ".partial"


class PartialFiles:
    """A folder of interrupted downloads, which several threads and processes may share.

    A file holds the first bytes of its blob. It is locked while a download writes to it.
    """

    def __init__(
        self, folder: Path | None = None, max_bytes: int = MAX_BYTES, max_age_s: float = MAX_AGE_S
    ) -> None:
        """Set the folder and its limits, which do not apply to running downloads.

        Args:
            folder: The folder, created on first use. It should be on the destinations' file
                system. If None, an interrupted download is deleted.
            max_bytes: The total size above which the oldest files are deleted, except the newest.
            max_age_s: How long a file is kept after its last write.
        """
        self._folder, self._max_bytes, self._max_age_s = folder, max_bytes, max_age_s
        self.on_error: Callable[[Exception], None] = lambda _error: None
        """Called when a download cannot be written, before the error reaches the caller."""

    @contextmanager
    def open(self, manifest: Manifest, into: Path) -> Iterator[BinaryIO]:
        """Open a blob's partial file at position 0, and move it to ``into`` if the block succeeds.

        Raises:
            InsufficientSpaceError: If the disk cannot hold the rest of the blob.
        """
        try:
            with self._open(manifest, into) as file:
                yield file
        except (InsufficientSpaceError, OSError) as error:
            self.on_error(error)
            raise

    @contextmanager
    def _open(self, manifest: Manifest, into: Path) -> Iterator[BinaryIO]:
        claimed = self._claim(manifest)
        path, file = claimed or _temporary_file(into.parent)
        try:
            with file:
                self._reserve(manifest, manifest.size - os.fstat(file.fileno()).st_size, path)
                yield file
                file.flush()
                if sys.platform == "win32":  # It cannot rename an open file.
                    file.close()
                _move(path, into)
        except BaseException as error:
            with suppress(OSError):
                is_useless = isinstance(error, CorruptBlobError | OSError)
                if claimed is None:
                    path.unlink()
                elif is_useless or not path.stat().st_size:
                    _delete_unless_locked(path)
            raise
        finally:
            self.prune()

    def discard(self, manifest: Manifest) -> None:
        """Delete the partial file of a blob that is no longer needed, unless it is in use."""
        if self._folder is not None:
            _delete_unless_locked(self._folder / _name(manifest))

    def prune(self) -> None:
        """Delete the files that exceed the limits on age, size and number."""
        total_bytes, oldest = 0, time.time() - self._max_age_s
        for index, (written_at, size, path) in enumerate(self._newest_first()):
            total_bytes += size
            is_excess = index >= MAX_FILES or (index > 0 and total_bytes > self._max_bytes)
            if is_excess or written_at < oldest:
                _delete_unless_locked(path)

    def _newest_first(self) -> list[tuple[float, int, Path]]:
        files = []
        for path in () if self._folder is None else self._folder.glob(f"*{_SUFFIX}"):
            with suppress(OSError):
                status = path.stat()
                files.append((status.st_mtime, status.st_size, path))
        return sorted(files, reverse=True)

    def _claim(self, manifest: Manifest) -> tuple[Path, BinaryIO] | None:
        """Open and lock a blob's file. Return None if that fails or another download has it."""
        if self._folder is None:
            return None
        path = self._folder / _name(manifest)
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            file = _open_locked(path, os.O_CREAT)
        except OSError:
            return None
        return None if file is None else (path, file)

    def _reserve(self, manifest: Manifest, needed: int, path: Path) -> None:
        """Check the free space, deleting the oldest partial files if that makes enough room."""
        free = shutil.disk_usage(path.parent).free
        if needed <= free:
            return
        others = [entry for entry in self._newest_first() if entry[2] != path]
        if needed <= free + sum(size for _, size, _ in others):
            while others and needed > free:
                _delete_unless_locked(others.pop()[2])
                free = shutil.disk_usage(path.parent).free
        if needed > free:
            raise InsufficientSpaceError(
                f"cannot download blob {manifest.name}: it needs {needed:,} bytes, but "
                f"{path.parent} has {free:,} free; free up disk space"
            )


def _name(manifest: Manifest) -> str:
    return safe_filename(f"{manifest.owner}.{manifest.digest}") + _SUFFIX


def _temporary_file(folder: Path) -> tuple[Path, BinaryIO]:
    descriptor, name = tempfile.mkstemp(dir=folder, prefix=".blob-")
    return Path(name), os.fdopen(descriptor, "r+b")


def _open_locked(path: Path, flags: int = 0) -> BinaryIO | None:
    """Open and lock a file. Return None if it is locked, or was moved before it was locked."""
    file = os.fdopen(os.open(path, READ_WRITE | flags, 0o600), "r+b")
    with suppress(OSError):
        if try_lock(file.fileno()) and os.path.samestat(os.fstat(file.fileno()), path.stat()):
            return file
    file.close()
    return None


def _delete_unless_locked(path: Path) -> None:
    with suppress(OSError):
        if (file := _open_locked(path)) is not None:
            with file:
                if sys.platform == "win32":  # It cannot delete an open file.
                    file.close()
                path.unlink()


def _move(source: Path, into: Path) -> None:
    """Replace a file atomically, copying first if the source is on another file system."""
    try:
        source.replace(into)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        copy, file = _temporary_file(into.parent)
        file.close()
        try:
            shutil.copyfile(source, copy)
            copy.replace(into)
        finally:
            copy.unlink(missing_ok=True)
        source.unlink()
