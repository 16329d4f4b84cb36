"""A device's copies of the large files that its projects name, stored once by digest (PROJ-061)."""

import shutil
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

from roost.chassis.files import sync
from roost.chassis.transfer.blobs import file_sha256
from roost.projects.errors import ProjectError
from roost.proplet.guest.untrusted_dirs import remove_tree

if TYPE_CHECKING:
    from roost.projects.attachments import AttachedFile, Attachments

Download: TypeAlias = Callable[["AttachedFile", Path], None]
"""A function that writes a file's verified content to a path, or raises `ProjectError`."""


class AttachmentStore:
    """The contents by SHA-256, and a view of hard links for each set of attachments.

    A view exists only while it is complete.
    """

    def __init__(self, root: Path) -> None:
        """Locate the store, without creating it."""
        self._root, self._contents, self._views = root, root / "contents", root / "views"

    def has(self, digest: str | None) -> bool:
        """Return whether a set of attachments is stored."""
        return digest is not None and (self._views / digest).is_dir()

    def add(self, attachments: "Attachments", download: Download, in_use: Collection[str]) -> None:
        """Download the missing files and create their view. Calls must not overlap.

        Args:
            attachments: The files.
            download: Downloads one.
            in_use: The digests of the other sets to retain.

        Raises:
            ProjectError: If they do not fit, or cannot be downloaded.
            OSError: If they cannot be written.
        """
        files = [file for _, file in attachments.walk()]
        for folder, mode in ((self._root, 0o711), (self._views, 0o711), (self._contents, 0o700)):
            folder.mkdir(exist_ok=True)
            folder.chmod(mode)
        self.sweep({*in_use, attachments.digest}, {file.sha256 for file in files})
        with suppress(ProjectError):
            self.open_view(attachments)
            return
        missing = {f.sha256: f for f in files if not _is_intact(self._contents / f.sha256, f)}
        self._require_space(sum(file.size for file in missing.values()))
        for file in missing.values():
            download(file, partial := self._contents / "partial")
            sync(partial)
            partial.replace(self._contents / file.sha256)
        view = self._views / "partial"
        attachments.create_view(view, lambda sha256, at: at.hardlink_to(self._contents / sha256))
        for path in (view, *view.rglob("*")):
            path.chmod(0o755 if path.is_dir() else 0o644)
            sync(path)
        view.rename(self._views / attachments.digest)

    def open_view(self, attachments: "Attachments") -> Path:
        """Return the verified view. Raise `ProjectError`, and delete it, if it is damaged."""
        view = self._views / attachments.digest
        for name, file in attachments.walk():
            if not _is_intact(view / name, file):
                remove_tree(view)
                raise ProjectError(
                    f"{file.path!r} is missing or damaged on this device; send the project again"
                )
        return view

    def sweep(self, in_use: Collection[str], wanted: Collection[str] = ()) -> None:
        """Delete the views that are not in use, and contents that are neither linked nor wanted."""
        for view in list(self._views.glob("*")):
            if view.name not in in_use:
                remove_tree(view)
        for file in list(self._contents.glob("*")):
            is_unlinked = file.stat().st_nlink == 1 or file.name == "partial"
            if is_unlinked and file.name not in wanted:
                file.unlink()

    def _require_space(self, needed: int) -> None:
        used = sum(file.stat().st_size for file in self._contents.iterdir())
        if needed and used + needed > (used + shutil.disk_usage(self._root).free) // 2:
            raise ProjectError(
                f"the project's large files need {needed / 2**20:,.0f} MiB, but such files may use "
                "only half of the device's free disk; its owner can free space, or remove other "
                "projects with `roost program remove`"
            )


def _is_intact(path: Path, file: "AttachedFile") -> bool:
    try:
        status = path.stat()
        stamp = status.st_ino, status.st_mtime_ns
        return status.st_size == file.size and _hash(path, stamp) == file.sha256
    except FileNotFoundError:
        return False


@lru_cache(maxsize=4096)
def _hash(path: Path, _stamp: object) -> str:
    return file_sha256(path)
