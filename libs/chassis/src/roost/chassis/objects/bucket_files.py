"""A service's files in an object store, with the local folder as a cache."""

import errno
import itertools
import os
import threading
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from roost.chassis.errors import FilesNotStoredError, SyncFailedError
from roost.chassis.logs import get_logger
from roost.chassis.objects.availability import Availability
from roost.chassis.objects.durable_files import DurableFiles, FileLostError, FileStatus
from roost.chassis.objects.index import StoredFile, download, is_copy_of, new_id, upload
from roost.chassis.objects.port import ObjectStore, ObjectStoreError

DOWNLOADS: Final = ".downloads"
"""The folder for downloads in progress, within the service's folder."""
_THREADS: Final = 8
_LONG_UPLOAD_BYTES: Final = 8 * 1024**2
_DOWNLOAD_ATTEMPTS: Final = 300
"""The failed downloads from an otherwise working store after which an object counts as lost.

Attempts are about a second apart. They must outlast the restart of the node that has the object.
"""


class BucketFiles(DurableFiles):
    """The files of one service in an object store. Call `load` before using it.

    `add` starts an upload, and `committing` waits for the uploads and hands the changes of the file
    index to the commit. Nothing here deletes an object; `Sweeper` does that later.

    Attributes:
        availability: The store's current outage.
    """

    def __init__(self, folder: Path, objects: ObjectStore, availability: Availability) -> None:
        """Use a service's state folder as the cache for an object store."""
        self._folder, self._objects, self.availability = folder, objects, availability
        self._prefix = ""
        self._lock = threading.Condition()
        self._index: dict[str, StoredFile] = {}
        self._committed: dict[str, StoredFile] = {}
        self._changed: set[str] = set()
        self._promised: set[str] = set()  # The keys in a commit whose outcome is not known yet.
        self._inherited: frozenset[str] = frozenset()
        self._verified: set[str] = set()
        self._fetching: set[str] = set()
        # Each `add` has a number. A finished upload counts unless its file was deleted since, or
        # a later upload of it finished first.
        self._numbers = itertools.count()
        self._oldest_valid: dict[str, int] = {}
        self._pending: dict[int, tuple[str, Future[None]]] = {}
        self._uploading: set[str] = set()
        self._watched: list[Path] = []
        self._uploads = ThreadPoolExecutor(_THREADS, thread_name_prefix="upload")

    def load(self, prefix: str, index: Mapping[str, StoredFile], cached: Iterable[Path]) -> None:
        """Load the committed index, and delete the cached files that it does not list.

        Args:
            prefix: The prefix of the service's keys.
            index: The stored files by name.
            cached: The files in the local folder, which may date from before a takeover.
        """
        self._prefix, self._inherited = prefix, frozenset(index)
        self._index, self._committed = dict(index), dict(index)
        for path in cached:
            if self._name(path) not in index:
                path.unlink(missing_ok=True)
        super().delete_tree(self._folder / DOWNLOADS)
        (self._folder / DOWNLOADS).mkdir(parents=True)
        self.watch(self._folder / DOWNLOADS)

    def watch(self, *folders: Path) -> None:
        """Register folders that the service cannot work without, so that it notices their loss."""
        self._watched += folders

    def find_deleted_folder(self) -> Path | None:
        """Return a watched folder that no longer exists, or None."""
        return next((folder for folder in self._watched if not folder.is_dir()), None)

    def add(self, path: Path) -> None:
        """Start uploading a file. A large one is uploaded now, so that it cannot stall a commit."""
        name = self._name(path)
        with self._lock:
            number = next(self._numbers)
            self._oldest_valid.setdefault(name, number)
            self._verified.add(name)
        with suppress(OSError):  # The commit tries again, and reports the error.
            if path.stat().st_size > _LONG_UPLOAD_BYTES:
                self._upload(name, number)
                return
        with self._lock:
            self._pending[number] = (name, self._uploads.submit(self._upload, name, number))

    def _is_wanted(self, name: str, number: int) -> bool:
        return self._oldest_valid.get(name, number + 1) <= number

    def _upload(self, name: str, number: int) -> None:
        if (problem := self.availability.problem) is not None:
            raise FilesNotStoredError(errno.EIO, problem)
        key = self._prefix + new_id()
        with self._lock:
            if not self._is_wanted(name, number):
                return
            self._uploading.add(key)
        try:
            stored = upload(self._objects, key, self._folder / name)
            with self._lock:
                if self._is_wanted(name, number):
                    self._oldest_valid[name], self._index[name] = number, stored
                    self._changed.add(name)
        except ObjectStoreError as error:
            self.availability.failed(error)
            raise FilesNotStoredError(errno.EIO, str(error)) from error
        finally:
            with self._lock:
                self._uploading.discard(key)

    @contextmanager
    def committing(self) -> Iterator[Mapping[str, StoredFile | None]]:
        """Finish the uploads, and yield the index changes that the block must commit.

        Raises:
            OSError: If a file is not stored yet. The commit must be tried again.
            SyncFailedError: If the cache was deleted. The process must restart, so that whatever
                it derived from the deleted files is computed or received again.
        """
        self._finish_uploads()
        if (folder := self.find_deleted_folder()) is not None:
            raise SyncFailedError(f"{folder} was deleted while the service was running")
        with self._lock:
            changes = {name: self._index.get(name) for name in self._changed}
            self._promised.update(stored.key for stored in changes.values() if stored is not None)
        yield changes
        with self._lock:
            for name, stored in changes.items():
                if stored is None:
                    self._committed.pop(name, None)
                else:
                    self._committed[name] = stored
                if self._index.get(name) == stored:
                    self._changed.discard(name)
            self._promised.clear()

    def _finish_uploads(self) -> None:
        with self._lock:
            for number, (name, future) in self._pending.items():
                if future.done() and future.exception() is not None:
                    self._pending[number] = (name, self._uploads.submit(self._upload, name, number))
            pending = dict(self._pending)
        wait([future for _, future in pending.values()])
        with self._lock:
            for number, (name, future) in pending.items():
                error = future.exception()
                if isinstance(error, FileNotFoundError) and self._is_wanted(name, number):
                    raise SyncFailedError(f"{self._folder / name} was deleted before its upload")
                if error is not None and self._is_wanted(name, number):
                    raise error
                del self._pending[number]

    def keys_in_use(self) -> set[str]:
        """Return the keys that the committed state refers to, or soon may."""
        with self._lock:
            entries = (*self._index.values(), *self._committed.values())
            return {*(stored.key for stored in entries), *self._promised, *self._uploading}

    def fetch(self, *paths: Path) -> None:
        """Download the files that are not cached, and verify those that an earlier process cached.

        Raises:
            FileLostError: If an object is missing or damaged.
        """
        needed = [path for path in paths if self.needs_fetch(path)]
        if len(needed) == 1:
            self._fetch(needed[0])
        elif needed:
            with ThreadPoolExecutor(_THREADS, thread_name_prefix="download") as downloads:
                list(downloads.map(self._fetch, needed))

    def needs_fetch(self, path: Path) -> bool:
        """Return whether `fetch` would have to download or verify a file."""
        name = self._name(path)
        return name in self._index and not (name in self._verified and path.is_file())

    def distrust(self, path: Path) -> None:
        """Make the next `fetch` verify a cached file again."""
        with self._lock:
            self._verified.discard(self._name(path))

    def _fetch(self, path: Path) -> None:
        name = self._name(path)
        with self._lock:
            self._lock.wait_for(lambda: name not in self._fetching)
            if not self.needs_fetch(path):
                return
            stored = self._index[name]
            self._fetching.add(name)
            self._verified.discard(name)
        partial = self._folder / DOWNLOADS / f"{new_id()}.partial"
        try:
            is_cached = is_copy_of(stored, path)
            if not is_cached:
                self._download(name, stored, partial)
            with self._lock:
                if self._index.get(name) != stored or name in self._verified:
                    return  # It was deleted or rewritten in the meantime.
                if not is_cached:
                    path.parent.mkdir(parents=True, exist_ok=True)
                    partial.replace(path)
                self._verified.add(name)
        finally:
            partial.unlink(missing_ok=True)
            with self._lock:
                self._fetching.discard(name)
                self._lock.notify_all()

    def _download(self, name: str, stored: StoredFile, into: Path) -> None:
        for _ in range(_DOWNLOAD_ATTEMPTS):
            self.availability.wait()
            try:
                # A second try tells damage in transit from damage in the store.
                problem = download(self._objects, stored, into) and download(
                    self._objects, stored, into
                )
                break
            except ObjectStoreError as error:
                self.availability.failed(error)
                problem = str(error)
        if problem is not None:
            text = f"cannot recover {name}: {problem}"
            get_logger().error("object.lost", why=text)
            raise FileLostError(text)
        os.utime(into, (stored.mtime, stored.mtime))

    def exists(self, path: Path) -> bool:
        """Return whether a file is stored, without fetching it."""
        return self._name(path) in self._index or path.is_file()

    def status(self, path: Path) -> FileStatus:
        """Return a file's size and modification time, without fetching it."""
        stored = self._index.get(self._name(path))
        if stored is not None and self.needs_fetch(path):
            return FileStatus(stored.size, stored.mtime)
        return super().status(path)

    def children(self, folder: Path) -> list[Path]:
        """Return the files and folders in a folder, whether or not they are cached."""
        with self._lock:
            stored = self._children(folder, self._index)
        return list(stored.union(super().children(folder)))

    def inherited(self, folder: Path) -> Iterable[Path]:
        """Return the entries of a folder that were in the object store when the process started."""
        return self._children(folder, self._inherited)

    def _children(self, folder: Path, names: Iterable[str]) -> set[Path]:
        prefix = f"{self._name(folder)}/"
        below = (name.removeprefix(prefix) for name in names if name.startswith(prefix))
        return {folder / child for child in {name.partition("/")[0] for name in below}}

    def move(self, source: Path, target: Path) -> None:
        """Rename a file, replacing the target. Its object stays where it is."""
        old, new = self._name(source), self._name(target)
        with self._lock:
            stored, was_verified = self._index.get(old), old in self._verified
            if stored is None or source.exists():
                super().move(source, target)
            else:
                was_verified = False
            self._forget(old)
            self._forget(new)
            if stored is not None:
                self._index[new] = stored
                self._changed.add(new)
                if was_verified:
                    self._verified.add(new)
        if stored is None:
            self.add(target)

    def delete(self, path: Path) -> None:
        """Delete a file, if it exists."""
        with self._lock:
            self._forget(self._name(path))
        super().delete(path)

    def delete_tree(self, folder: Path) -> None:
        """Delete a folder and its content, if it exists."""
        prefix = f"{self._name(folder)}/"
        with self._lock:
            for name in [*self._index, *self._oldest_valid]:
                if name.startswith(prefix):
                    self._forget(name)
        super().delete_tree(folder)

    def _forget(self, name: str) -> None:
        self._oldest_valid.pop(name, None)
        self._verified.discard(name)
        if self._index.pop(name, None) is not None:
            self._changed.add(name)

    def _name(self, path: Path) -> str:
        return path.relative_to(self._folder).as_posix()
