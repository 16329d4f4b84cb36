"""Whether something can be written: to this machine's disks, by a proplet or by programs."""

import errno
import os
import shlex
import sys
from datetime import datetime
from pathlib import Path

from roost.cli.checks.finding import changed_at

_MB = 1024 * 1024
_ENOUGH_MB = 500
#: Of a disk that is smaller than that, such a part.
_PART = 20


def lack(place: Path) -> tuple[str, str] | None:
    """Why little or nothing can be written there, and what to do; None: there is room."""
    if sys.platform == "win32":
        raise NotImplementedError
    try:
        disk = os.statvfs(place)
    except FileNotFoundError:
        return "it is not there", f"Is its disk mounted? `lsblk` shows disks, `ls {_quoted(place)}`"
    except OSError:
        return None  # it is another user's
    if disk.f_flag & os.ST_RDONLY:
        return os.strerror(errno.EROFS), cure(place, is_full=False)
    free, size = (blocks * disk.f_frsize // _MB for blocks in (disk.f_bavail, disk.f_blocks))
    if (why := left(place)) is not None:
        return why, cure(place, is_full=True)
    if free < _ENOUGH_MB and disk.f_bavail * _PART < disk.f_blocks:
        return f"{free} of {size} MB are free", cure(place, is_full=True)
    return None


def left(place: Path) -> str | None:
    """That a disk takes no more files, although it may have room; None: it does."""
    if sys.platform == "win32":
        raise NotImplementedError
    disk = os.statvfs(place)
    return "its disk takes no more files" if disk.f_files and not disk.f_favail else None


def cure(place: Path, *, is_full: bool) -> str:
    """What to do about a disk that takes nothing."""
    if is_full and left(place) is not None:
        return (
            "It has no inodes left, of which each file takes one, however small. `du --inodes -xd3 "
            f"$(stat -c %m {_quoted(place)}) | sort -n` shows where they are, `df -i "
            f"{_quoted(place)}` how many: remove some"
        )
    if is_full:
        return (
            f"Make room: `du -axhd1 $(stat -c %m {_quoted(place)}) | sort -h` shows what takes it, "
            f"`df -h {_quoted(place)}` what is left"
        )
    return (
        f"`dmesg | tail` says why; then `sudo mount -o remount,rw $(stat -c %m {_quoted(place)})`. "
        "If it comes again, the card is worn out"
    )


def written_at(folder: Path) -> datetime | None:
    """When something in a folder was written last; None: never, or this user may not look."""
    try:
        return max((changed_at(each) for each in folder.iterdir() if each.is_file()), default=None)
    except OSError:
        return None


def _quoted(place: Path) -> str:
    return shlex.quote(str(place))
