"""Helpers to detect full or read-only disks, and to suggest remedies."""

import errno
import os
import shlex
import sys
from datetime import datetime
from pathlib import Path

from roost.chassis.storage.disk_faults import is_low_on_space
from roost.doctor.finding import modified_at

_MB = 1024 * 1024


def diagnose_unwritable(path: Path) -> tuple[str, str] | None:
    """Return why little or nothing can be written to a path, and the remedy; None if it is fine."""
    if sys.platform == "win32":
        raise NotImplementedError
    try:
        disk = os.statvfs(path)
    except FileNotFoundError:
        return "it does not exist", f"Is its disk mounted? Check `lsblk` and `ls {_quoted(path)}`"
    except OSError:
        return None  # It belongs to another user.
    if disk.f_flag & os.ST_RDONLY:
        return os.strerror(errno.EROFS), suggest_disk_fix(path, is_full=False)
    free, size = (blocks * disk.f_frsize // _MB for blocks in (disk.f_bavail, disk.f_blocks))
    if (why := describe_inode_shortage(path)) is not None:
        return why, suggest_disk_fix(path, is_full=True)
    if is_low_on_space(disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize):
        return f"{free} of {size} MB are free", suggest_disk_fix(path, is_full=True)
    return None


def describe_inode_shortage(path: Path) -> str | None:
    """Return a message if a path's disk has run out of inodes, otherwise None."""
    if sys.platform == "win32":
        raise NotImplementedError
    disk = os.statvfs(path)
    return "its disk is out of inodes" if disk.f_files and not disk.f_favail else None


def suggest_disk_fix(path: Path, *, is_full: bool) -> str:
    """Return the remedy for a disk that is full or, if not `is_full`, read-only."""
    if is_full and describe_inode_shortage(path) is not None:
        return (
            "Every file needs an inode, however small it is. Find the files with `du --inodes -xd3 "
            f"$(stat -c %m {_quoted(path)}) | sort -n` and remove some; `df -i "
            f"{_quoted(path)}` shows how many inodes are left"
        )
    if is_full:
        return (
            f"Free up space: `du -axhd1 $(stat -c %m {_quoted(path)}) | sort -h` shows what uses "
            f"it, and `df -h {_quoted(path)}` what is left"
        )
    return (
        "Check `dmesg | tail` for the cause, then run `sudo mount -o remount,rw "
        f"$(stat -c %m {_quoted(path)})`. If it happens again, the SD card is worn out"
    )


def last_written_at(folder: Path) -> datetime | None:
    """Return the latest modification time of a folder's files; None if empty or unreadable."""
    try:
        return max((modified_at(file) for file in folder.iterdir() if file.is_file()), default=None)
    except OSError:
        return None


def _quoted(path: Path) -> str:
    return shlex.quote(str(path))
