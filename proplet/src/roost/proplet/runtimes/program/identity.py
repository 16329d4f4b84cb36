"""Whom a program runs as where the proplet is root, and which device files it uses."""

import getpass
import hashlib
import os
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from glob import glob
from typing import Final

from roost.proplet.errors import ImageRefused
from roost.proplet.runtimes.program.entries import GPU, Entry

# Where systemd takes the users of its dynamic services from: nobody has them for good.
_FIRST_USER: Final = 61184
_USERS: Final = 65519 - _FIRST_USER
_GPUS: Final = (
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
    """Whom a program runs as.

    Attributes:
        name: For the program's environment.
        uid: Its number.
        gid: The number of its group.
        groups: Further groups.
    """

    name: str
    uid: int
    gid: int
    groups: tuple[int, ...] = ()


def is_root() -> bool:
    """Tell whether this process can let programs run as other users."""
    return sys.platform == "linux" and os.geteuid() == 0


def user_of(name: str, entry: Entry) -> User | None:
    """Return whom a program runs as; None: as the proplet, which is not root on Linux.

    Raises:
        ImageRefused: the owner named somebody whom this device does not know.
    """
    if sys.platform != "linux" or os.geteuid() != 0:
        return None
    # Root's group is for none of them; whoever needs it is in it.
    groups = {os.stat(path).st_gid for path in _nodes(device_files(entry))} - {0}  # noqa: PTH116
    if entry.user is None:
        number = int.from_bytes(hashlib.sha256(name.encode()).digest()[:4])
        own = _FIRST_USER + number % _USERS
        return User(f"roost-{name}", own, own, tuple(sorted(groups)))
    import pwd  # noqa: PLC0415 - Windows has none

    try:
        known = pwd.getpwnam(entry.user)
    except KeyError:
        raise ImageRefused(f"program '{name}': there is no user '{entry.user}' here") from None
    groups |= set(os.getgrouplist(known.pw_name, known.pw_gid))
    return User(known.pw_name, known.pw_uid, known.pw_gid, tuple(sorted(groups)))


def device_files(entry: Entry) -> list[str]:
    """Return the device files that an entry allows and that are there."""
    wanted = [path for each in entry.devices for path in (_GPUS if each == GPU else (each,))]
    return [found for path in wanted for found in sorted(glob(path))]  # noqa: PTH207 - texts


def _nodes(paths: Iterable[str]) -> Iterator[str]:
    """Yield device files, and those in folders such as /dev/dri, whose group differs from its."""
    for path in paths:
        yield path
        yield from filter(os.path.exists, glob(f"{path}/**", recursive=True))  # noqa: PTH207


def login_name() -> str:
    """Return the name of whom this process runs as, or its number."""
    if sys.platform == "win32":
        return getpass.getuser()
    import pwd  # noqa: PLC0415 - Windows has none

    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())
