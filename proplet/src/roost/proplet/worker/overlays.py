"""Lays overlays over folders: what a program changes there lands elsewhere, for it alone.

This is done in the new process of the program, whose view of the files is its own from then on.
"""

from __future__ import annotations

import ctypes
import os
import sys

assert sys.platform == "linux"

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

_CLONE_NEWNS = 0x0002_0000
_CLONE_NEWUSER = 0x1000_0000
_MS_BIND = 0x1000
_MS_REC = 0x4000
_MS_PRIVATE = 0x4_0000

_libc = ctypes.CDLL(None, use_errno=True)


def lay(overlays: Iterable[tuple[str, str, str]], real: Iterable[str]) -> None:
    """Lay all overlays.

    Args:
        overlays: The folder, the one that gets the changes, and an empty one on the same disk that
            the kernel works with.
        real: Files and folders inside of them that the program changes as they are.

    Raises:
        OSError: the kernel does not let this user do it.
    """
    is_root = os.geteuid() == 0
    _leave(is_root=is_root)
    overlays = [*overlays]
    # Descriptors, since paths may hold the signs that divide the options.
    kept = [
        (path, os.open(path, os.O_PATH))
        for path in _outermost([*real, *_mounted_in([folder for folder, _, _ in overlays])])
        if os.access(path, os.F_OK)
    ]
    # All of them first: an overlay may hide what the next one needs.
    opened = [(each[0], [os.open(path, os.O_PATH) for path in each]) for each in overlays]
    for folder, numbers in opened:
        options = ",".join(
            f"{name}dir=/proc/self/fd/{number}"
            for name, number in zip(("lower", "upper", "work"), numbers, strict=True)
        )
        _mount("overlay", folder, "overlay", 0, options + ("" if is_root else ",userxattr"))
        for number in numbers:
            os.close(number)
    for path, number in kept:
        _mount(f"/proc/self/fd/{number}", path, None, _MS_BIND | _MS_REC, None)
        os.close(number)


def try_each() -> None:
    """Print for each folder of ``argv`` why no overlay can lie over it, or an empty line.

    ``argv``: a folder for changes, an empty one on the same disk, then the folders.
    """
    changes, work, *folders = sys.argv[-int(sys.argv[2]) :]
    for folder in folders:
        reads, writes = os.pipe()
        if (child := os.fork()) == 0:
            try:
                lay([(folder, changes, work)], [])
            except OSError as error:
                os.write(writes, f"{error.filename}: {error.strerror}".encode())
            os._exit(0)
        os.close(writes)
        os.waitpid(child, 0)
        with open(reads, "rb") as said:  # noqa: PTH123 - a pipe
            os.write(1, said.read() + b"\n")


def _mounted_in(folders: list[str]) -> list[str]:
    """Return where other disks are mounted inside of folders: an overlay shows none of them."""
    with open("/proc/self/mountinfo", "rb") as mounts:  # noqa: PTH123 - loads nothing more
        places = [line.split()[4].decode("unicode_escape") for line in mounts]
    paths = [os.fsdecode(place.encode("latin-1")) for place in places]
    return [path for path in paths if any(path.startswith(f"{each}/") for each in folders)]


def _outermost(paths: Iterable[str]) -> list[str]:
    """Return paths without those that lie inside of others, which come with them."""
    found: list[str] = []
    for path in sorted(paths):
        if not any(path == each or path.startswith(f"{each}/") for each in found):
            found.append(path)
    return found


def _leave(*, is_root: bool) -> None:
    """Give this process a view of its own; who is not root needs a user namespace for that."""
    user, group = os.geteuid(), os.getegid()
    if _libc.unshare(_CLONE_NEWNS | (0 if is_root else _CLONE_NEWUSER)):
        raise _error("unshare")
    if not is_root:
        for name, said in (
            ("setgroups", "deny"),
            ("uid_map", f"{user} {user} 1"),
            ("gid_map", f"{group} {group} 1"),
        ):
            with open(f"/proc/self/{name}", "w", encoding="ascii") as file:  # noqa: PTH123
                file.write(said)
    _mount(None, "/", None, _MS_REC | _MS_PRIVATE, None)


def _mount(source: str | None, target: str, kind: str | None, flags: int, data: str | None) -> None:
    words = [None if each is None else os.fsencode(each) for each in (source, target, kind, data)]
    if _libc.mount(*words[:3], ctypes.c_ulong(flags), words[3]):
        raise _error(target)


def _error(what: str) -> OSError:
    number = ctypes.get_errno()
    return OSError(number, os.strerror(number), what)
