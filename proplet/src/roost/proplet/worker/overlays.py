"""Overlay mounts, which redirect a program's changes to a private location.

They are set up in the program's new process, which gets its own mount namespace.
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
_MS_REMOUNT = 0x20
_MS_BIND = 0x1000
_MS_REC = 0x4000
_MS_PRIVATE = 0x4_0000

_libc = ctypes.CDLL(None, use_errno=True)


def mount_overlays(
    overlays: Iterable[tuple[str, ...]],
    real: Iterable[str],
    *,
    volatile: bool = False,
    unshare: bool = True,
) -> None:
    """Mount the overlay file systems that redirect a program's writes to private directories.

    Args:
        overlays: For each overlay, the directory, the upper directory that receives the changes,
            and an empty work directory on the same file system. Any further directories are
            stacked, topmost first, and shown instead of the first.
        real: Paths inside those directories that the program writes directly.
        volatile: Whether to skip syncing the whole disk when the program exits, on Linux 5.10 and
            later. The work directories cannot be used again.
        unshare: Whether to enter a new mount namespace. If False, an earlier call must have.

    Raises:
        OSError: If the kernel does not allow this user to mount them.
    """
    is_root = os.geteuid() == 0
    if unshare:
        _enter_namespace(is_root=is_root)
    overlays = [*overlays]
    # Use file descriptors, since paths may contain the separators of mount options.
    passthrough = [
        (path, os.open(path, os.O_PATH))
        for path in _outermost([*real, *mounted_in([dirs[0] for dirs in overlays])])
        if os.access(path, os.F_OK)
    ]
    # Open everything first, because one overlay may hide what the next one needs.
    opened = [(dirs[0], [os.open(path, os.O_PATH) for path in dirs]) for dirs in overlays]
    for folder, fds in opened:
        original, upper, work, *lower = (f"/proc/self/fd/{fd}" for fd in fds)
        options = f"lowerdir={':'.join(lower) or original},upperdir={upper},workdir={work}"
        options += ",index=off"  # With an index, two processes could not share an upper directory.
        options += "" if is_root else ",userxattr"
        try:
            _mount("overlay", folder, "overlay", 0, options + (",volatile" if volatile else ""))
        except OSError:
            if not volatile:
                raise
            _mount("overlay", folder, "overlay", 0, options)
        for fd in fds:
            os.close(fd)
    for path, fd in passthrough:
        _mount(f"/proc/self/fd/{fd}", path, None, _MS_BIND | _MS_REC, None)
        os.close(fd)


def refresh_each() -> None:
    """Make a running process's overlays forget the files that they have looked up.

    ``argv`` ends with the process's id and its mount points.
    """
    process, *folders = sys.argv[-int(sys.argv[2]) :]
    kinds = ("user", "mnt") if os.geteuid() else ("mnt",)
    for namespace in [os.open(f"/proc/{process}/ns/{kind}", os.O_RDONLY) for kind in kinds]:
        if _libc.setns(namespace, 0):
            raise _error("setns")
    for folder in folders:
        _mount(None, folder, None, _MS_REMOUNT, None)


def try_each() -> None:
    """Test each directory in ``argv`` for overlay support; print the error or an empty line.

    ``argv`` ends with an upper directory, an empty work directory on the same file system, and the
    directories to test.
    """
    changes, work, *folders = sys.argv[-int(sys.argv[2]) :]
    for folder in folders:
        read_fd, write_fd = os.pipe()
        if (child := os.fork()) == 0:
            try:
                mount_overlays([(folder, changes, work)], [])
            except OSError as error:
                os.write(write_fd, f"{error.filename}: {error.strerror}".encode())
            os._exit(0)
        os.close(write_fd)
        was_killed = os.waitpid(child, 0)[1] != 0  # by a system call filter
        with open(read_fd, "rb") as pipe:  # noqa: PTH123 - a pipe
            os.write(1, (b"unshare: blocked" if was_killed else pipe.read()) + b"\n")


def mounted_in(folders: list[str]) -> list[str]:
    """Return the mount points inside ``folders``, which an overlay would hide."""
    with open("/proc/self/mountinfo", "rb") as mounts:  # noqa: PTH123 - loads nothing more
        mount_points = [line.split()[4].decode("unicode_escape") for line in mounts]
    paths = [os.fsdecode(point.encode("latin-1")) for point in mount_points]
    return [path for path in paths if any(path.startswith(f"{folder}/") for folder in folders)]


def _outermost(paths: Iterable[str]) -> list[str]:
    """Return the paths that are not inside another one."""
    roots: list[str] = []
    for path in sorted(paths):
        if not any(path == root or path.startswith(f"{root}/") for root in roots):
            roots.append(path)
    return roots


def _enter_namespace(*, is_root: bool) -> None:
    """Enter a new mount namespace, along with a new user namespace unless running as root."""
    user, group = os.geteuid(), os.getegid()
    if _libc.unshare(_CLONE_NEWNS | (0 if is_root else _CLONE_NEWUSER)):
        raise _error("unshare")
    if not is_root:
        for name, content in (
            ("setgroups", "deny"),
            ("uid_map", f"{user} {user} 1"),
            ("gid_map", f"{group} {group} 1"),
        ):
            with open(f"/proc/self/{name}", "w", encoding="ascii") as file:  # noqa: PTH123
                file.write(content)
    _mount(None, "/", None, _MS_REC | _MS_PRIVATE, None)


def _mount(source: str | None, target: str, kind: str | None, flags: int, data: str | None) -> None:
    args = [None if arg is None else os.fsencode(arg) for arg in (source, target, kind, data)]
    if _libc.mount(*args[:3], ctypes.c_ulong(flags), args[3]):
        raise _error(target)


def _error(what: str) -> OSError:
    code = ctypes.get_errno()
    return OSError(code, os.strerror(code), what)
