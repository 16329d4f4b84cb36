"""The decision which of the user's files a simulated device gets as copies, and which as links."""

import os
import stat
import tempfile
from collections import Counter, deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from itertools import islice
from pathlib import Path
from typing import Final

from roost.simulation.runs.record import RECORD_FILE, SOURCES_FOLDER

_TOOL_FOLDERS: Final = frozenset({".git", ".hg", ".svn", ".roost", ".pixi", "node_modules"})
_TOOL_MARKS: Final = ("pyvenv.cfg", "conda-meta")
_TOOL_CACHES: Final = frozenset({".mypy_cache", ".ruff_cache", ".pytest_cache", ".tox", ".nox"})
_MAX_LINKS: Final = 2000
"""The number of entries up to which a folder is linked file by file, so that it can grow."""
_MAX_NEIGHBOR_BYTES: Final = 100 * 10**6
_LINKED_PARENTS: Final = 4


class EntryKind(Enum):
    """The ways in which a path appears in a copy."""

    FOLDER = auto()
    FILE = auto()
    LINK = auto()


@dataclass(frozen=True, slots=True)
class Entry:
    """A path in a copy. `source` is a file's original, or a link's target."""

    kind: EntryKind
    source: str = ""


_FOLDER: Final = Entry(EntryKind.FOLDER)


def is_tool_folder(path: Path) -> bool:
    """Return whether a folder holds an environment, version control or Roost's runs."""
    return (
        path.name in _TOOL_FOLDERS | _TOOL_CACHES
        or any(os.access(path / mark, os.F_OK) for mark in _TOOL_MARKS)
        or all(os.access(path / mark, os.F_OK) for mark in (RECORD_FILE, SOURCES_FOLDER))
    )


def walk(folder: Path, *, skips_tools: bool = False) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield the readable entries below a folder, outermost first, without following links."""
    pending = deque([folder])
    while pending:
        for path, status in _list(pending.popleft()):
            is_folder = stat.S_ISDIR(status.st_mode)
            if not (is_folder and skips_tools and is_tool_folder(path)):
                yield path, status
                pending += [path] if is_folder else []


def _list(folder: Path) -> Iterator[tuple[Path, os.stat_result]]:
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            if entry.name != "__pycache__":
                with suppress(OSError):
                    yield folder / entry.name, entry.stat(follow_symlinks=False)


class CopyPlan:
    """The layout of a device's copy, in which each file has its original absolute path.

    All paths are resolved.

    Args:
        data: The declared data folders.
        shared: The folders that all devices share, such as download caches.
        max_files: The number of files at which planning stops.

    Attributes:
        entries: The layout.
        copied: The outermost paths that are copied.
        data: The declared data folders.
        linked: The neighbors that are too large to copy before the script writes them.
        tools: The linked folders of tools.
        file_counts: The number of files to copy, by top-level entry.
        sizes: Their size in bytes, likewise.
        largest: The size and path of the largest file.
    """

    def __init__(self, data: Collection[Path], shared: Collection[Path], max_files: int) -> None:
        self.entries: dict[Path, Entry] = {}
        self.copied, self.data, self.tools = list[Path](), list(data), list[Path]()
        self.linked = list[Path]()
        self.file_counts, self.sizes = Counter[Path](), Counter[Path]()
        self.largest: tuple[int, Path] = 0, Path()
        self._shared, self._files_left = shared, max_files
        self._neighbors: list[Path] = []

    def copy_folder(self, folder: Path, names: Collection[str]) -> None:
        """Add a folder that the script works in.

        Args:
            folder: The folder.
            names: The names that the code mentions. In a folder with unrelated content, such as
                the home folder, other subfolders and hidden files are only linked.
        """
        if self._is_copied(folder):
            return
        self.link_children(folder)
        is_mixed = Path.home().resolve().is_relative_to(folder) or (
            folder == Path(tempfile.gettempdir()).resolve()
        )
        if not is_mixed or folder == Path.home().resolve():
            self.copied.append(folder)
        for path, status in _list(folder):
            is_plain = stat.S_ISREG(status.st_mode) and not path.name.startswith(".")
            if not is_mixed or is_plain or path.name in names:
                self.copied += [path] if is_mixed else []
                self._copy(path, status)

    def link_children(self, folder: Path) -> None:
        """Add a folder and its parents, with links to their entries, so that `..` leads on."""
        for level, path in reversed(list(enumerate((folder, *folder.parents)))):
            is_linked = path in self.entries
            if self.entries.get(path) is not _FOLDER:
                self.entries[path] = _FOLDER
                if is_linked or level <= _LINKED_PARENTS:
                    with suppress(OSError), os.scandir(path) as entries:
                        for entry in islice(entries, _MAX_LINKS):
                            if entry.name != "__pycache__":
                                link = Entry(EntryKind.LINK, entry.path)
                                self.entries.setdefault(path / entry.name, link)

    def finish(self, neighbors: Iterable[Path], frozen: Mapping[Path, Path]) -> None:
        """Complete the layout.

        Args:
            neighbors: The paths outside the copied folders that the code names.
            frozen: The run's copy of each configuration file.
        """
        for folder in self.data:
            self._link_tree(folder)
        self._neighbors += neighbors
        while self._neighbors:
            self._add_neighbor(self._neighbors.pop())
        for path, stored in frozen.items():
            if self.entries.get(path.parent) is _FOLDER and self.is_private(path):
                self.entries[path] = Entry(EntryKind.FILE, str(stored))
        planned, self.entries = self.entries, {}
        for path in sorted(planned, key=lambda path: len(path.parts)):
            # Creating an entry below a link would change the original.
            if not path.name or self.entries.get(path.parent) is _FOLDER:
                self.entries[path] = planned[path]

    def is_private(self, path: Path) -> bool:
        """Return whether a path is among those that are copied."""
        return any(map(path.is_relative_to, self.copied)) and not any(
            map(path.is_relative_to, self.data)
        )

    def _is_copied(self, path: Path) -> bool:
        entry = self.entries.get(path)
        return entry is not None and entry.kind is not EntryKind.LINK and self.is_private(path)

    def _copy(self, top: Path, top_status: os.stat_result) -> None:
        pending = [(top, top_status)]
        while pending and self._files_left >= 0:
            path, status = pending.pop()
            self._files_left -= 1
            self.file_counts[top] += 1
            self.entries.setdefault(path, Entry(EntryKind.LINK, str(path)))
            if stat.S_ISLNK(status.st_mode):
                self._copy_link(path)
            elif path in self.data or path in self._shared or not os.access(path, os.R_OK):
                continue
            elif stat.S_ISREG(status.st_mode):
                self.entries[path] = Entry(EntryKind.FILE, str(path))
                self.sizes[top] += status.st_size
                self.largest = max(self.largest, (status.st_size, path))
            elif stat.S_ISDIR(status.st_mode) and is_tool_folder(path):
                self.tools.append(path)
            elif stat.S_ISDIR(status.st_mode):
                self.entries[path] = _FOLDER
                pending += islice(_list(path), self._files_left + 1)

    def _copy_link(self, path: Path) -> None:
        """Make a link lead to the copy of its target."""
        target = Path(os.path.realpath(path))
        if not any(map(target.is_relative_to, self._shared)) or self.is_private(target):
            self.entries[path] = Entry(EntryKind.LINK, os.path.relpath(target, path.parent))
            self._neighbors.append(target)

    def _add_neighbor(self, path: Path) -> None:
        """Copy a small file or folder from elsewhere, and link a large one."""
        if any(map(path.is_relative_to, (*self.copied, *self.data, *self.linked))):
            return
        self.link_children(path.parent)
        self.entries.setdefault(path, Entry(EntryKind.LINK, str(path)))
        is_parent = any(folder.is_relative_to(path) for folder in self.copied)
        if is_parent or any(map(path.is_relative_to, self._shared)):
            return
        if not os.access(path, os.F_OK):
            del self.entries[path]
            return
        status = path.lstat()
        if stat.S_ISDIR(status.st_mode) and is_tool_folder(path):
            self.tools.append(path)
            return
        sizes = [inner.st_size for _, inner in islice(walk(path), _MAX_LINKS + 1)]
        if len(sizes) > _MAX_LINKS or status.st_size + sum(sizes) > _MAX_NEIGHBOR_BYTES:
            self.linked.append(path)
            self._link_tree(path)
        else:
            self.copied.append(path)
            self._copy(path, status)

    def _link_tree(self, folder: Path) -> None:
        """Link a folder: file by file if it has few, so that new files stay private."""
        self.link_children(folder.parent)
        inner = list(islice(walk(folder), _MAX_LINKS + 1))
        if len(inner) > _MAX_LINKS or not folder.is_dir():
            self.entries.setdefault(folder, Entry(EntryKind.LINK, str(folder)))
            return
        self.entries[folder] = _FOLDER
        for path, status in inner:
            if stat.S_ISDIR(status.st_mode):
                self.entries[path] = _FOLDER
            elif folder in self.data or path not in self.entries:
                self.entries[path] = Entry(EntryKind.LINK, str(path))
