"""Writable views of a project's datasets, which leave the owner's files unchanged (PROJ-041).

A view stacks the project's changes, a skeleton and the data. The skeleton repeats the data's
folders with the program's user as their owner, which lets that user create files in them.
"""

import os
import stat
import sys
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from operator import attrgetter
from pathlib import Path
from typing import Final

from roost.chassis.files import write_atomic
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.program.overlay_filesystem import OverlayMounts, overlay_problem
from roost.proplet.runtimes.program.workspace import Workspace

DATASETS_DIR: Final = "datasets"
_MAX_SKELETON_FOLDERS: Final = 2000
_MAX_SCANNED_ENTRIES: Final = 200_000
_PUBLIC: Final = stat.S_IROTH | stat.S_IXOTH
_PERMISSIONS: Final = attrgetter("st_mode", "st_uid", "st_gid")


def prepare_data_overlays(place: Workspace, mounts: Mapping[str, Path]) -> OverlayMounts:
    """Prepare the views for a new process. Datasets that cannot have one are left out."""
    overlays = []
    for name, source in mounts.items():
        if explain_read_only(place, source) is not None:
            continue
        upper, skeleton = place.files / DATASETS_DIR / name, _skeleton(place, name)
        work = skeleton.with_name("work")
        for folder in (upper.parent, upper, skeleton.parent, skeleton, work):
            folder.mkdir(stat.S_IRWXU, exist_ok=True)
        place.chown(upper)
        overlays.append(tuple(map(str, (place.data / name, upper, work, skeleton, source))))
    follow_owner_changes(place, mounts, place.layer.record.used_at if place.layer else 0.0)
    return OverlayMounts(overlays)


def explain_read_only(place: Workspace, dataset: Path) -> str | None:
    """Return why a dataset cannot have a view, and the owner's fix; None if it can."""
    if not _is_readable(place, dataset):
        return "its folder is not readable by all users; its owner can run `chmod o+rx` on it"
    return overlay_problem(place.root.parent, dataset)


def follow_owner_changes(place: Workspace, mounts: Mapping[str, Path], since: float) -> list[Path]:
    """Make the views show what the owner has changed since a Unix time, and return their paths.

    Raises:
        OSError: If that fails, or a dataset can no longer have a view.
    """
    names = [name for name in mounts if _skeleton(place, name).exists()]
    for name in names:
        if not _is_readable(place, mounts[name]):
            raise PermissionError(f"the dataset '{name}' is no longer readable")
        source, upper = mounts[name], place.files / DATASETS_DIR / name
        paths = _update_skeleton(place, source, _skeleton(place, name))
        _drop_outdated_copies(place, source, upper, since)
        _drop_orphaned_copies(source, upper, paths, place.data.with_name(f"listing-{name}"))
    return [place.data / name for name in names]


def _skeleton(place: Workspace, name: str) -> Path:
    return place.root / f"view-{name}" / "skeleton"


def _is_readable(place: Workspace, folder: Path) -> bool:
    """Return whether the program may read a folder anyway, so that owning it reveals nothing."""
    if place.user is None:
        return os.access(folder, os.R_OK | os.X_OK)
    return folder.stat().st_mode & _PUBLIC == _PUBLIC


def _update_skeleton(place: Workspace, source: Path, skeleton: Path) -> set[str]:
    """Mirror the readable folders of a dataset, or the outermost ones of a very large dataset.

    Returns:
        The relative paths of the scanned files and folders.
    """
    paths = set[str]()
    wanted, pending, remaining = set[Path](), deque([Path()]), _MAX_SCANNED_ENTRIES
    while pending and remaining > 0 and len(wanted) < _MAX_SKELETON_FOLDERS:
        parent = pending.popleft()
        with suppress(OSError), os.scandir(source / parent) as entries:
            for entry in entries:
                remaining -= 1
                if remaining < 0 or len(wanted) >= _MAX_SKELETON_FOLDERS:
                    break
                paths.add(f"{parent}/{entry.name}")
                if entry.is_dir(follow_symlinks=False) and _is_readable(place, Path(entry)):
                    pending.append(parent / entry.name)
                    wanted.add(skeleton / parent / entry.name)
    existing = set(skeleton.rglob("*"))
    for folder in sorted(existing - wanted, reverse=True):
        folder.rmdir()
    for folder in sorted(wanted - existing):
        folder.mkdir()
        place.chown(folder)
    return paths


def _drop_orphaned_copies(source: Path, upper: Path, paths: set[str], listing: Path) -> None:
    """Delete the copies of files that the owner has deleted.

    Args:
        source: The dataset.
        upper: The project's changes to it.
        paths: The dataset's scanned paths. Those of any other copied files are added.
        listing: The file that stores the paths until the next task, to tell copies from new files.
    """
    earlier = set(os.fsdecode(listing.read_bytes()).split("\0")) if listing.exists() else set()
    if sys.platform != "win32":
        for folder, folders, files, descriptor in os.fwalk(upper, topdown=False):
            parent = Path(folder).relative_to(upper)
            for name in (*files, *folders):
                if os.path.lexists(source / (path := f"{parent}/{name}")):
                    paths.add(path)
                elif path in earlier:
                    with suppress(OSError):  # A folder stays if it holds the project's own files.
                        is_folder = stat.S_ISDIR(os.lstat(name, dir_fd=descriptor).st_mode)
                        (os.rmdir if is_folder else os.unlink)(name, dir_fd=descriptor)
    if paths != earlier:
        write_atomic(listing, os.fsencode("\0".join(paths)), mode=0o600)


def _drop_outdated_copies(place: Workspace, source: Path, upper: Path, since: float) -> None:
    """Delete the copies that hide a newer file, or the permissions of a restricted folder.

    Merely opening a database copies it, and creating a file copies its folder's permissions.
    """
    if sys.platform != "win32":
        for folder, folders, files, descriptor in os.fwalk(upper):  # It follows no links.
            original = source / Path(folder).relative_to(upper)
            for name in files:
                with suppress(OSError):
                    if (original / name).lstat().st_ctime > since:
                        os.unlink(name, dir_fd=descriptor)
            for name in folders[:]:
                if _hides_restriction(place, os.lstat(name, dir_fd=descriptor), original / name):
                    folders.remove(name)
                    os.rename(name, revoked := place.root / "revoked", src_dir_fd=descriptor)
                    remove_tree(revoked)


def _hides_restriction(place: Workspace, copy: os.stat_result, original: Path) -> bool:
    """Return whether a folder is restricted, and its copy has other permissions."""
    try:
        status = original.lstat()
        is_restricted = stat.S_ISDIR(status.st_mode) and not _is_readable(place, original)
    except OSError:
        return False
    return is_restricted and _PERMISSIONS(status) != _PERMISSIONS(copy)
