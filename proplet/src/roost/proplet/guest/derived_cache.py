"""Values that guests derive from their mounts and can recompute, mounted as ``/cache``.

Each combination of program, mounts and state of the mounts' files has its own directory. The
directory is deleted when one of those files changes, so nothing derived outlives its source.
"""

import hashlib
import json
import os
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import chain, islice
from pathlib import Path
from typing import Final

from roost.proplet.guest.persistent_storage import MAX_UNUSED_S
from roost.proplet.guest.run import CACHE_MB, MB
from roost.proplet.guest.untrusted_dirs import measure_directory, remove_tree

DERIVED_DIR: Final = "derived"
SWEEP_INTERVAL_S: Final = 10.0
MAX_TOTAL_BYTES: Final = 512 * MB
MAX_DIRECTORIES: Final = 16
MAX_SOURCE_FILES: Final = 256
"""Mounts with more files have no cache, because polling them for changes would be too slow."""
_SOURCES: Final = "sources.json"
_FILES: Final = "files"


@dataclass
class DerivedCache:
    """The caches of all guests (GUEST-075).

    Attributes:
        root: The parent directory. Each entry holds a guest's files and a record of their sources.
        clock: Returns Unix time in seconds.
    """

    root: Path
    clock: Callable[[], float]
    _users: Counter[str] = field(default_factory=Counter)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    @contextmanager
    def open(self, program: str, mounts: Mapping[str, Path]) -> Iterator[Path | None]:
        """Provide a program's cache for the duration of a run, or None if it cannot have one."""
        with self._lock:
            entry = self._create(program, mounts)
            users = Counter([] if entry is None else [entry.name])
            self._users += users
        try:
            yield None if entry is None else entry / _FILES
        finally:
            with self._lock:
                self._users -= users
            # Most guests store nothing. The periodic sweep deletes their empty directories.
            if entry is None or not _is_empty(entry / _FILES):
                self.sweep()

    def _create(self, program: str, mounts: Mapping[str, Path]) -> Path | None:
        try:
            trees = (chain([path], path.rglob("*")) for path in map(Path.absolute, mounts.values()))
            paths = sorted(map(str, islice(chain.from_iterable(trees), MAX_SOURCE_FILES + 1)))
            if not 0 < len(paths) <= MAX_SOURCE_FILES:
                return None
            sources = json.dumps(_stamps(paths))
            key = "\n".join([program, *sorted(mounts), sources])
            entry = self.root / hashlib.sha256(key.encode()).hexdigest()
            if not ((entry / _FILES).is_dir() and (entry / _SOURCES).is_file()):
                self.root.mkdir(mode=0o700, exist_ok=True)
                (entry / _FILES).mkdir(parents=True, exist_ok=True)
                (entry / _SOURCES).write_text(sources, encoding="ascii")
            os.utime(entry, (self.clock(), self.clock()))
        except OSError:
            return None
        return entry

    def sweep(self) -> None:
        """Delete the unused caches that are empty, outdated, expired or beyond the limits."""
        with self._lock, suppress(OSError):
            sizes: list[int] = []
            for entry in sorted(self.root.iterdir(), key=os.path.getmtime, reverse=True):
                usage = measure_directory(entry / _FILES)
                fits = (
                    usage.excess is None
                    and 0 < usage.size <= min(CACHE_MB * MB, MAX_TOTAL_BYTES - sum(sizes))
                    and len(sizes) < MAX_DIRECTORIES
                )
                if entry.name in self._users or (fits and self._is_current(entry)):
                    sizes.append(usage.size)
                else:
                    remove_tree(entry)

    def _is_current(self, entry: Path) -> bool:
        sources = read_sources(entry)
        try:
            is_recent = entry.stat().st_mtime >= self.clock() - MAX_UNUSED_S
            return bool(sources) and is_recent and _stamps(sources) == sources
        except OSError:
            return False


def source_files(root: Path) -> list[Path]:
    """Return the files and directories whose change outdates a cache under ``root``."""
    return sorted({Path(path) for entry in root.glob("*") for path in read_sources(entry)})


def read_sources(entry: Path) -> dict[str, list[int]]:
    """Return the stamps of the files that a cache entry derives from, by path."""
    try:
        return dict(json.loads((entry / _SOURCES).read_bytes()))
    except (OSError, TypeError, ValueError):
        return {}


def _is_empty(folder: Path) -> bool:
    with suppress(OSError), os.scandir(folder) as entries:
        return next(entries, None) is None
    return False


def _stamps(paths: Iterable[str]) -> dict[str, list[int]]:
    statuses = {path: Path(path).stat() for path in paths}
    return {path: [s.st_size, s.st_mtime_ns, s.st_ctime_ns] for path, s in statuses.items()}
