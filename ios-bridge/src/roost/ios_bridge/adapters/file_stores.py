"""The bridge's file stores: a download cache keyed by digest, and uploads from phones."""

import os
import shutil
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.files import sync
from roost.chassis.objects.durable_files import LOCAL_FILES, DurableFiles
from roost.chassis.transfer.blobs import file_sha256

_TEMPORARY: Final = "fetch-"
_LIST: Final = ".offered"


@dataclass(frozen=True)
class FileCache:
    """An LRU cache of files, keyed by SHA-256 digest.

    Attributes:
        folder: Directory that holds the files.
        max_bytes: Total size above which the least recently used files are evicted.
        files: The storage of the files, which assigned tasks refer to.
    """

    folder: Path
    max_bytes: int
    files: DurableFiles = LOCAL_FILES
    _lock: threading.Lock = field(default_factory=threading.Lock)

    @contextmanager
    def temporary(self) -> Iterator[Path]:
        """Yield a temporary path for a new file, and remove whatever is left there on exit."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=_TEMPORARY, dir=self.folder) as folder:
            yield Path(folder, "file")

    def add(self, path: Path) -> tuple[str, int]:
        """Move a file into the cache and return its digest and size."""
        sha256, size = file_sha256(path), path.stat().st_size
        is_stored = self.files.exists(self.folder / sha256)
        path.replace(self.folder / sha256)
        if not is_stored:
            self.files.add(self.folder / sha256)
        self._shrink(sha256)
        return sha256, size

    def find(self, sha256: str) -> Path | None:
        """Return the path of a cached file and mark it as used, or None on a cache miss."""
        path = self.folder / sha256
        try:
            self.files.fetch(path)
            os.utime(path)
        except FileNotFoundError:
            return None
        return path

    def sweep(self) -> None:
        """Remove temporary files left by interrupted downloads."""
        if self.folder.is_dir():
            for path in self.folder.glob(f"{_TEMPORARY}*"):
                shutil.rmtree(path)

    def _shrink(self, keep: str) -> None:
        with self._lock:
            paths = filter(self.files.exists, self.files.children(self.folder))
            entries = [(path, self.files.status(path)) for path in paths]
            size = sum(status.size for _, status in entries)
            for path, status in sorted(entries, key=lambda item: item[1].mtime):
                if size > self.max_bytes and path.name != keep:
                    self.files.delete(path)
                    size -= status.size


@dataclass(frozen=True, slots=True)
class UploadStore:
    """Outputs uploaded by phones, stored as ``{device}/{task_id}/{attempt}/{file}``.

    Attributes:
        folder: Root directory of the store.
        files: The storage of the uploads.
    """

    folder: Path
    files: DurableFiles = LOCAL_FILES

    def attempt(self, device: str, task_id: str, attempt: int) -> Path:
        """Return the upload folder of one attempt of a phone's task, whether or not it exists."""
        return self.folder / device / task_id / str(attempt)

    @contextmanager
    def temporary_upload_path(self) -> Iterator[Path]:
        """Yield a temporary path for an upload, and remove whatever is left there on exit."""
        self.folder.mkdir(parents=True, exist_ok=True)
        handle, name = tempfile.mkstemp(prefix=_TEMPORARY, dir=self.folder)
        os.close(handle)
        try:
            yield Path(name)
        finally:
            Path(name).unlink(missing_ok=True)

    def put(self, path: Path, device: str, task_id: str, attempt: int, file: str) -> None:
        """Move an upload to its final path and sync it, so that it survives a power loss."""
        folder = self.attempt(device, task_id, attempt)
        sync(path)
        while path.exists():
            folder.mkdir(parents=True, exist_ok=True)
            with suppress(FileNotFoundError):  # a concurrent `remove` deleted the empty folder
                path.replace(folder / file)
                sync(folder)
        self.files.add(folder / file)

    def sweep(self) -> None:
        """Remove partial uploads left by a previous process."""
        if self.folder.is_dir():
            for path in self.folder.glob(f"{_TEMPORARY}*"):
                path.unlink()

    def blob_list(self, device: str, task_id: str, attempt: int) -> Path:
        """Return the path of the file that lists an attempt's blobs, whether or not it exists."""
        return self.attempt(device, task_id, attempt) / _LIST

    def blob_lists(self) -> Iterator[Path]:
        """Yield the path of every attempt's blob list."""
        return self.folder.glob(f"*/*/*/{_LIST}")

    def attempts(self, device: str, task_id: str) -> list[int]:
        """Return the numbers of a task's attempts that are stored, in ascending order."""
        folders = self.files.children(self.folder / device / task_id)
        return sorted(int(folder.name) for folder in folders)

    def remove(self, device: str, task_id: str, attempt: int) -> None:
        """Remove an attempt's folder, and its parent folders if they become empty."""
        folder = self.attempt(device, task_id, attempt)
        self.files.delete_tree(folder)
        with suppress(OSError):  # not empty, or already removed
            folder.parent.rmdir()
            folder.parent.parent.rmdir()
