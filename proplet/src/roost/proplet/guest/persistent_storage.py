"""Persistent storage that guests retain between tasks, mounted as ``/keep``.

Each combination of program and mounts has its own directory, so state derived from one dataset is
not visible when reading another. A guest works on a copy, which replaces the original only if the
task succeeds. A failed or killed guest, or a killed proplet, therefore changes nothing.
"""

import hashlib
import os
import shutil
import stat
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

from roost.chassis.files import sync
from roost.chassis.logs import get_logger
from roost.proplet.guest.untrusted_dirs import measure_directory, remove_stale, remove_tree

KEPT_DIR: Final = "kept"
MAX_UNUSED_S: Final = 30 * 86400.0
"""Directories that no task has used for this long are deleted."""
_COPY: Final = "copy-"


@dataclass
class WorkingCopy:
    """A guest's working copy of its storage.

    Attributes:
        folder: The directory that the guest sees as ``/keep``.
        succeeded: Whether the copy should replace the original.
    """

    folder: Path
    succeeded: bool = False


@dataclass
class PersistentStorage:
    """The persistent storage of all guests.

    Attributes:
        root: The parent directory. Entries are named ``{hash of program and mounts}.{version}``.
        clock: Returns Unix time in seconds.
        max_bytes: The total size above which the least recently used directories are deleted.
    """

    root: Path
    clock: Callable[[], float]
    max_bytes: int
    _in_use: set[str] = field(default_factory=set)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def sweep(self) -> None:
        """Remove copies left by a killed process, and directories that have expired."""
        self.root.mkdir(parents=True, exist_ok=True)
        remove_stale(self.root, _COPY, shared=False)
        self._evict()

    def find_latest(self, program: str, mounts: Iterable[str]) -> Path | None:
        """Return a program's committed storage, or None if it has none."""
        return next(reversed(self._versions(storage_name(program, mounts))), None)

    @contextmanager
    def checkout(self, program: str, mounts: Iterable[str]) -> Iterator[WorkingCopy | None]:
        """Provide a working copy of a program's storage for the duration of a run.

        Yields:
            The copy, or None if another task is using it, since their changes could not be merged.
        """
        name = storage_name(program, mounts)
        with self._lock:
            free = name not in self._in_use
            self._in_use.add(name)
        if not free:
            yield None
            return
        try:
            yield from self._checkout(name)
        finally:
            with self._lock:
                self._in_use.remove(name)

    def _checkout(self, name: str) -> Iterator[WorkingCopy]:
        copy = Path(mkdtemp(prefix=_COPY, dir=self.root))
        try:
            versions = self._versions(name)
            if versions:
                # Do not follow links: one could point to a file that the guest may not read.
                shutil.copytree(versions[-1], copy, symlinks=True, dirs_exist_ok=True)
                self._stamp(versions[-1])
            lent, before = WorkingCopy(copy), _files(copy)
            yield lent
            if lent.succeeded and (after := _files(copy)) != before:
                if versions:
                    unchanged = [Path(path) for path, _ in before.items() & after.items()]
                    _link_originals(unchanged, copy, versions[-1])
                self._replace(name, versions, copy)
        finally:
            remove_tree(copy)

    def _replace(self, name: str, previous: list[Path], copy: Path) -> None:
        """Commit a guest's working copy as the next version of its persistent storage.

        The highest version wins, so one always exists.
        """
        for path in (*copy.rglob("*"), copy):
            if not path.is_symlink():
                sync(path)
        number = int(previous[-1].suffix[1:]) + 1 if previous else 1
        target = self.root / f"{name}.{number}"
        with self._lock:  # Another task's eviction must see exactly one of the versions.
            copy.rename(target)
            self._stamp(target)
            sync(self.root)
            for path in previous:
                remove_tree(path)
        self._evict()

    def _versions(self, name: str) -> list[Path]:
        paths = (path for path in self.root.glob(f"{name}.*") if path.suffix[1:].isdecimal())
        return sorted(paths, key=lambda path: int(path.suffix[1:]))

    def _stamp(self, folder: Path) -> None:
        now = self.clock()
        os.utime(folder, (now, now))

    def _evict(self) -> None:
        """Delete directories that are expired or over the size limit, unless they are in use."""
        with self._lock:
            folders = [path for path in self.root.iterdir() if not path.name.startswith(_COPY)]
            bytes_left = self.max_bytes
            for path in sorted(folders, key=lambda path: path.stat().st_mtime, reverse=True):
                bytes_left -= measure_directory(path).size
                expired = path.stat().st_mtime < self.clock() - MAX_UNUSED_S
                if (bytes_left < 0 or expired) and path.stem not in self._in_use:
                    get_logger().info("kept.deleted", folder=path.name)
                    remove_tree(path)


def storage_name(program: str, mounts: Iterable[str]) -> str:
    """Return the name of a program's storage for a set of mounts, without its version."""
    return hashlib.sha256("\n".join([program, *sorted(mounts)]).encode()).hexdigest()


def _link_originals(unchanged: Iterable[Path], copy: Path, original: Path) -> None:
    """Replace unchanged files with hard links to their originals, which are already on disk.

    Otherwise a small change beside a large file would write that file again, and wear SD cards.
    """
    for path in unchanged:
        source = original / path.relative_to(copy)
        if all(stat.S_ISREG(file.lstat().st_mode) for file in (path, source)):
            link = copy.with_name(f"{copy.name}.link")
            with suppress(OSError):  # Some file systems have no hard links.
                link.hardlink_to(source)
                link.replace(path)
            link.unlink(missing_ok=True)


def _files(folder: Path) -> dict[str, tuple[int, int, int]]:
    """Return the inode, modification time and size of each entry, for detecting changes."""
    stamps = {}
    for path in folder.rglob("*"):
        status = path.lstat()
        stamps[str(path)] = status.st_ino, status.st_mtime_ns, status.st_size
    return stamps
