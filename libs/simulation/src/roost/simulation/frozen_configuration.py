"""A lone script's configuration files, as they were when its run started (PROG-091)."""

import os
import shutil
import tempfile
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Final

from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.program.overlay_filesystem import (
    OverlayMounts,
    overlay_problem,
    overlay_upper_directory,
)

CONFIGURATION_FOLDER: Final = "configuration"
_SUFFIXES: Final = (".yaml", ".yml", ".json", ".toml", ".ini", ".cfg")
_MAX_FILE_BYTES: Final = 10**6
_MAX_FOLDERS: Final = 500
_MAX_FOLDER_ENTRIES: Final = 200
"""A folder with more entries holds data."""
_MAX_FILES: Final = 500
_FOREIGN_FOLDER_MARKS: Final = frozenset({"pyvenv.cfg", "conda-meta", "run.json"})


def is_configuration(file: Path) -> bool:
    """Return whether a file is small and has the suffix of a configuration format."""
    return file.name.endswith(_SUFFIXES) and file.stat().st_size <= _MAX_FILE_BYTES


def find_configuration(folders: Iterable[Path]) -> list[Path]:
    """Return the configuration files in and below folders; of very many, the outermost."""
    return list(islice(_scan(deque(folder.resolve() for folder in folders)), _MAX_FILES))


def _scan(pending: deque[Path]) -> Iterator[Path]:
    roots, seen = set(pending), set[Path]()
    while pending and len(seen) < _MAX_FOLDERS:
        if (folder := pending.popleft()) in seen:
            continue
        seen.add(folder)
        with suppress(OSError), os.scandir(folder) as scan:
            entries = {entry.name: entry for entry in islice(scan, 10 * _MAX_FOLDER_ENTRIES)}
            is_foreign = len(entries) > _MAX_FOLDER_ENTRIES or _FOREIGN_FOLDER_MARKS & {*entries}
            for name in () if is_foreign and folder not in roots else sorted(entries):
                if name.startswith((".", "__", "node_modules")) or entries[name].is_symlink():
                    continue
                if entries[name].is_dir():
                    pending.append(folder / name)
                elif entries[name].is_file() and is_configuration(folder / name):
                    yield folder / name


class FrozenConfiguration:
    """A run's copy of the configuration, which devices see instead of the originals.

    Args:
        run: The run's folder. A resumed run already has the copy.
        files: The files to copy otherwise.
    """

    def __init__(self, run: Path, files: Iterable[Path]) -> None:
        self._copy, self._lower = run / CONFIGURATION_FOLDER, dict[str, Path]()
        self._is_protected: Callable[[Path], bool] = lambda _file: False
        if not self._copy.exists():
            partial = Path(tempfile.mkdtemp(dir=run / "work"))
            for file in files:
                with suppress(PermissionError, FileNotFoundError):
                    target = overlay_upper_directory(partial, file)
                    target.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copy2(file, target)
            partial.rename(self._copy)

    def files(self) -> dict[Path, Path]:
        """Return the stored copy of each original."""
        stored = filter(Path.is_file, self._copy.rglob("*"))
        return {Path("/", file.relative_to(self._copy)): file for file in stored}

    def protect(self, is_protected: Callable[[Path], bool]) -> None:
        """Record which files the devices get from `files`, without overlays."""
        self._is_protected = is_protected

    def prepare(self, overlays: OverlayMounts) -> None:
        """Copy the files out of each overlaid folder, since Linux rejects nested layers."""
        for folder, *_ in overlays.mounts:
            stored = overlay_upper_directory(self._copy, folder)
            for place in (tempfile.gettempdir(), "/var/tmp") if stored.exists() else ():  # noqa: S108 - for mkdtemp
                outside = Path(place).resolve()
                if not outside.is_relative_to(folder) and not overlay_problem(
                    self._copy.parent, outside
                ):
                    with suppress(OSError):
                        private = Path(tempfile.mkdtemp(prefix="roost-configuration-", dir=outside))
                        self._lower[folder] = shutil.copytree(stored, private / "files")
                        break

    def add_to(self, overlays: OverlayMounts) -> OverlayMounts:
        """Return overlays that have the copy between the device's layer and the originals."""
        mounts = [
            (*mount, str(lower), mount[0])
            if (lower := self._lower.get(mount[0])) and lower.exists()
            else mount
            for mount in overlays.mounts
        ]
        return replace(overlays, mounts=mounts)

    def find_unprotected_edits(self) -> list[str]:
        """Return the names of the files that have changed, and whose changes devices can see."""
        frozen, names = [folder for folder, lower in self._lower.items() if lower.exists()], []
        for file, stored in self.files().items():
            with suppress(OSError):
                if (
                    not (self._is_protected(file) or any(map(file.is_relative_to, frozen)))
                    and file.read_bytes() != stored.read_bytes()
                ):
                    names.append(file.name)
        return names

    def close(self) -> None:
        """Delete the temporary copies."""
        while self._lower:
            remove_tree(self._lower.popitem()[1].parent)
