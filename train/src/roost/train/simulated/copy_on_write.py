"""Replacing the links in a device's copy before a write would follow them (PROG-099)."""

import errno
import os
import shutil
import threading
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from os.path import realpath
from pathlib import Path
from typing import Final

_MAX_ENTRIES: Final = 10_000
"""The largest folder that is linked entry by entry, since each task checks the links."""


def _walk(folder: Path) -> Iterator[tuple[Path, bool]]:
    """Yield the paths below a folder, and whether each is a folder whose entries follow.

    Git's folders and virtual environments count as one entry.
    """
    for path in folder.iterdir():
        if path.name != "__pycache__":
            is_folder = (
                path.is_dir() and not path.is_symlink() and os.access(path, os.R_OK | os.X_OK)
            )
            is_folder = is_folder and path.name != ".git" and not (path / "pyvenv.cfg").exists()
            yield path, is_folder
            if is_folder:
                yield from _walk(path)


class CopyOnWrite:
    """The links of one copy that lead to the user's files.

    Args:
        root: The resolved folder that stands for `/`.
    """

    def __init__(self, root: str) -> None:
        self._root = Path(root)

    def contains(self, path: str | Path) -> bool:
        """Return whether an absolute path starts in the copy, wherever its links lead."""
        return Path(path).is_relative_to(self._root)

    def find_mirror(self, original: str) -> str | None:
        """Return the path in the copy that leads to a resolved original, or None."""
        mirror = f"{self._root}{original}"
        return mirror if realpath(mirror) == original else None

    def detach(self, path: Path, *, keeps_content: bool = True) -> None:
        """Make an absolute path stay in the copy, by replacing each link that leaves it.

        A folder becomes a tree of links. A file is copied, or dropped without `keeps_content`.

        Raises:
            OSError: If a folder is too large, or the disk is full.
        """
        if not self.contains(path) or self.contains(realpath(path)):
            return
        self.detach(path.parent)
        link = Path(realpath(path.parent), path.name)
        if not (self.contains(link) and link.is_symlink()):
            return
        target = link.parent / link.readlink()
        draft = link.with_name(f".roost-{os.getpid()}-{threading.get_ident()}")
        if self.contains(target):
            self.detach(target, keeps_content=keeps_content)
        elif target.is_dir():
            self._link_entries(Path(realpath(target)), draft)
            try:
                link.unlink()
                draft.rename(link)
            except OSError:  # Another thread or process was faster.
                shutil.rmtree(draft)
        elif keeps_content and target.is_file():
            shutil.copyfile(target, draft)
            with suppress(PermissionError):  # Some file systems store no modes.
                shutil.copystat(target, draft)
            if link.is_symlink():
                draft.replace(link)
            draft.unlink(missing_ok=True)
        elif target.is_file() or not target.exists():
            link.unlink(missing_ok=True)

    def _link_entries(self, original: Path, folder: Path) -> None:
        """Recreate a tree with links to its files, since `os.walk` skips linked folders."""
        entries = [*islice(_walk(original), _MAX_ENTRIES + 1)]
        if len(entries) > _MAX_ENTRIES:
            raise PermissionError(
                errno.EACCES,
                f"a simulated device cannot get its own copy of {original}, which has over "
                f"{_MAX_ENTRIES:,} entries; write to the working directory instead",
            )
        folder.mkdir()
        for entry, is_folder in entries:
            path, target = folder / entry.relative_to(original), str(entry)
            # A link among the originals should show the device's version of its target.
            if entry.is_symlink() and self._has_mirror(original, folder, realpath(entry)):
                target = os.path.relpath(realpath(entry), entry.parent)
            if is_folder:
                path.mkdir()
            else:
                path.symlink_to(target)

    def _has_mirror(self, original: Path, folder: Path, target: str) -> bool:
        """Return whether a relative path from `folder` leads to the copy's version of a target."""
        is_in_place = folder.parent == Path(f"{self._root}{original.parent}")
        return is_in_place and os.path.lexists(f"{self._root}{target}")
