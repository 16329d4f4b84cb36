"""The user that a program runs as when the proplet is root, and the device files it may use."""

import getpass
import hashlib
import os
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from glob import glob
from typing import Final

from roost.proplet.errors import ImageRefusedError
from roost.proplet.runtimes.program.config import GPU, ProgramEntry

# The uid range of systemd's dynamic users, which is never assigned permanently.
_FIRST_USER: Final = 61184
_USERS: Final = 65519 - _FIRST_USER
GPU_FILES: Final = (
    "/dev/nvidia*",
    "/dev/nvhost*",
    "/dev/nvgpu",  # Jetson Orin and Thor
    "/dev/nvmap",
    "/dev/dri",
    "/dev/kfd",
    "/dev/dxg",
    "/dev/accel",
)


@dataclass(frozen=True, slots=True)
class User:
    """The user that a program runs as.

    Attributes:
        name: The user name, for the program's environment.
        uid: The user id.
        gid: The primary group id.
        groups: The supplementary group ids.
    """

    name: str
    uid: int
    gid: int
    groups: tuple[int, ...] = ()


def is_root() -> bool:
    """Return whether this process is root on Linux, and so can run programs as other users."""
    return sys.platform == "linux" and os.geteuid() == 0


def resolve_user(name: str, entry: ProgramEntry) -> User | None:
    """Return the user to run a program as, or None unless the proplet is root on Linux.

    Raises:
        ImageRefusedError: If the entry names a user that does not exist on this device.
    """
    if sys.platform != "linux" or os.geteuid() != 0:
        return None
    # Never grant root's group for a device file. A user who needs it is already a member.
    groups = {os.stat(path).st_gid for path in _nodes(device_files(entry))} - {0}  # noqa: PTH116
    if entry.user is None:
        name_hash = int.from_bytes(hashlib.sha256(name.encode()).digest()[:4])
        uid = _FIRST_USER + name_hash % _USERS
        return User(f"roost-{name}", uid, uid, tuple(sorted(groups)))
    import pwd  # noqa: PLC0415 - not available on Windows

    try:
        account = pwd.getpwnam(entry.user)
    except KeyError:
        raise ImageRefusedError(
            f"program '{name}': user '{entry.user}' does not exist on this device"
        ) from None
    groups |= set(os.getgrouplist(account.pw_name, account.pw_gid))
    return User(account.pw_name, account.pw_uid, account.pw_gid, tuple(sorted(groups)))


def device_files(entry: ProgramEntry) -> list[str]:
    """Return the existing device files under /dev that an approved program may use."""
    patterns = [
        path for device in entry.devices for path in (GPU_FILES if device == GPU else (device,))
    ]
    return [match for path in patterns for match in sorted(glob(path))]  # noqa: PTH207 - str paths


def _nodes(paths: Iterable[str]) -> Iterator[str]:
    """Yield each device path and all files below it, which may belong to different groups.

    The files in /dev/dri are an example.
    """
    for path in paths:
        yield path
        yield from filter(os.path.exists, glob(f"{path}/**", recursive=True))  # noqa: PTH207


def login_name() -> str:
    """Return the name of this process's user, or its uid if it has no name."""
    if sys.platform == "win32":
        return getpass.getuser()
    import pwd  # noqa: PLC0415 - not available on Windows

    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())
