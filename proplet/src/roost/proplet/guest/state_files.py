"""Copying, measuring and reassigning a directory that a task may be changing concurrently."""

import os
import shutil
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.chassis.files import sync
from roost.proplet.guest.untrusted_dirs import remove_tree

_ENTRY_BYTES: Final = 512
"""The size charged for each directory entry, so that empty files count too."""


def create_copy(source: Path | None, target: Path) -> None:
    """Create `target` atomically and durably, with the contents of `source` if that exists."""
    partial = target.with_name(f"{target.name}.partial")
    remove_tree(partial)
    partial.mkdir(stat.S_IRWXU, parents=True)
    if source is not None and source.is_dir():
        _copy_contents(source, partial)
    partial.rename(target)
    for parent in target.parents[:3]:
        sync(parent)


def _copy_contents(source: Path, target: Path) -> None:
    """Copy files, links and directories. A link is never followed, even if it appears meanwhile."""
    if sys.platform == "win32":
        shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)
        return
    for folder, folders, files, descriptor in os.fwalk(source):
        copy = target / Path(folder).relative_to(source)
        for name in (*folders, *files):
            with suppress(FileNotFoundError):
                status = os.lstat(name, dir_fd=descriptor)
                mode = status.st_mode & 0o777
                if stat.S_ISLNK(status.st_mode):
                    (copy / name).symlink_to(os.readlink(name, dir_fd=descriptor))
                    folders[:] = [other for other in folders if other != name]
                elif stat.S_ISDIR(status.st_mode):
                    (copy / name).mkdir(mode | stat.S_IRWXU)
                elif stat.S_ISREG(status.st_mode):
                    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
                    with (
                        os.fdopen(os.open(name, flags, dir_fd=descriptor), "rb") as content,
                        (copy / name).open("xb") as file,
                    ):
                        shutil.copyfileobj(content, file)
                    os.utime(copy / name, ns=(status.st_atime_ns, status.st_mtime_ns))
                    sync(copy / name)
                    (copy / name).chmod(mode)
        sync(copy)


def transfer_ownership(folder: Path, uid: int, gid: int) -> None:
    """Give a user the files in a directory that belong to the directory's current owner."""
    if sys.platform == "win32":
        return
    if (previous := folder.stat().st_uid) == uid:
        return
    for _, folders, files, descriptor in os.fwalk(folder):
        for name in (*folders, *files):
            if os.lstat(name, dir_fd=descriptor).st_uid == previous:
                os.chown(name, uid, gid, dir_fd=descriptor, follow_symlinks=False)


def total_bytes(folder: Path) -> int:
    """Return the size of a directory with any number of files."""
    size, pending = 0, [str(folder)]
    while pending:
        with suppress(OSError), os.scandir(pending.pop()) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):
                    size += _ENTRY_BYTES + entry.stat(follow_symlinks=False).st_size
                    if entry.is_dir(follow_symlinks=False):
                        pending.append(entry.path)
    return size
