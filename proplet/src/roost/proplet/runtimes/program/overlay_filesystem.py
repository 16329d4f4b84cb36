"""Overlay directories, in which a program's changes are private to one proplet.

Several proplets on one machine may run the same command in the same directory. Each sees the
owner's files and its own changes, but not the changes of the others.
"""

import os
import stat
import subprocess
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.program.config import ProgramEntry

_PACKAGES: Final = str(Path(__file__).resolve().parents[4])
_HELPER: Final = (
    "import sys; sys.path[1:1] = sys.argv[1:2]; "
    "from roost.proplet.worker.overlays import {0}; {0}()"
)
_PROBE_S: Final = 20.0
_MAX_SCANNED_ENTRIES: Final = 2000
_APPARMOR_RESTRICTION: Final = Path("/proc/sys/kernel/apparmor_restrict_unprivileged_userns")


@dataclass(frozen=True, slots=True)
class OverlayMounts:
    """The overlay file system mounts that keep one program process's file changes private.

    Attributes:
        mounts: For each overlay, the directory, its upper directory and the kernel's work
            directory. See `mount_overlays`.
        passthrough: Paths inside those directories that are written directly, bypassing the
            overlay.
    """

    mounts: Sequence[tuple[str, ...]] = ()
    passthrough: Sequence[str] = ()


NO_OVERLAYS: Final = OverlayMounts()


def overlay_upper_directory(changes: Path, folder: str | Path) -> Path:
    """Return the overlay upper directory, which stores a program's changes to one folder.

    It is the folder's own path, under ``changes``.
    """
    return changes.joinpath(*Path(folder).parts[1:])


def prepare_overlays(
    entry: ProgramEntry, changes: Path, work: Path, real: Iterable[Path]
) -> OverlayMounts:
    """Prepare the overlays for a new process.

    Args:
        entry: The approved program.
        changes: The directory that stores the program's changes.
        work: A directory exclusive to this process, on the same file system.
        real: Roost's own directories, which bypass the overlay as ``entry.write`` paths do.
    """
    wanted = _outermost(entry.overlay)
    shared = unsupported_overlays(wanted, work.parent)
    folders = [path for path in wanted if path not in shared]
    if not folders:
        return NO_OVERLAYS
    changes.mkdir(parents=True, exist_ok=True)
    changes.chmod(stat.S_IRWXU)
    overlays = []
    for number, folder in enumerate(folders):
        upper, workdir = overlay_upper_directory(changes, folder), work / f"overlay-{number}"
        upper.mkdir(parents=True, exist_ok=True)
        workdir.mkdir()
        status = folder.stat()  # the program sees the upper directory's mode and owner
        upper.chmod(stat.S_IMODE(status.st_mode))
        if sys.platform == "linux" and os.geteuid() == 0:
            os.chown(upper, status.st_uid, status.st_gid)
        overlays.append((str(folder), str(upper), str(workdir)))
    written = (os.path.realpath(path) for path in (*map(str, real), *entry.write))
    inside = [path for path in written if any(Path(path).is_relative_to(root) for root in folders)]
    return OverlayMounts(overlays, inside)


def has_shared_writes(entry: ProgramEntry, disk: Path) -> bool:
    """Return whether a program writes to directories that its other tasks can also see.

    Args:
        entry: The approved program.
        disk: See ``unsupported_overlays``.
    """
    return bool(entry.write or unsupported_overlays(_outermost(entry.overlay), disk))


def unsupported_overlays(folders: Iterable[Path], disk: Path) -> dict[Path, str]:
    """Return the directories that cannot have an overlay, each with the reason.

    Args:
        folders: The directories for which overlays are requested.
        disk: A directory on the file system that would store the changes. Not all of them can.
    """
    reasons = {folder: _unsupported_reason(folder) for folder in folders}
    candidates = tuple(folder for folder, reason in reasons.items() if reason is None)
    reasons |= _probe(candidates, disk) if candidates else {}
    return {folder: reason for folder, reason in reasons.items() if reason}


def overlay_problem(disk: Path, folder: Path | None = None) -> str | None:
    """Return why an overlay cannot show all of a folder, and the owner's fix; None if it can.

    Args:
        disk: See ``unsupported_overlays``.
        folder: The folder, or None for one of Roost's own.
    """
    if sys.platform != "linux":
        return "overlays are supported only on Linux"
    lower = folder or Path(__file__).parent
    if _contains_mounts(lower):
        return (
            "an overlay would hide the file system that is mounted inside it; its owner can offer "
            "that one as a separate dataset with `roost data add`"
        )
    try:
        error = _probe((lower,), disk).get(lower)
    except OSError as failure:
        return f"the state folder is not writable ({failure.strerror})"
    if error is None:
        return None
    cause = error.rpartition(": ")[2]
    if error.startswith(("unshare:", "/proc/self/", "/:")):
        return f"the proplet's user may not create mount namespaces ({cause}); {_namespace_fix()}"
    return (
        f"the kernel refused an overlay ({cause}); the device's owner can put the proplet's state "
        "on a local ext4, XFS or Btrfs disk, with Linux 5.11 or later"
    )


def _contains_mounts(folder: Path) -> bool:
    if sys.platform == "linux":
        from roost.proplet.worker.overlays import mounted_in  # noqa: PLC0415 - Linux only

        return bool(mounted_in([str(folder.resolve())]))
    return False


def _namespace_fix() -> str:
    with suppress(OSError):
        if _APPARMOR_RESTRICTION.read_bytes().strip() == b"1":
            return (
                "AppArmor forbids that, so the device's owner must enroll it with sudo, or run "
                "`sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0` and restart it"
            )
    return (
        "the device's owner can enroll it with sudo, or allow unprivileged user namespaces (in "
        "Docker, with `--security-opt seccomp=unconfined --security-opt apparmor=unconfined`)"
    )


def refresh_overlays(pid: int, folders: Sequence[Path]) -> bool:
    """Let a process's overlays show files that were replaced below them. Return False on error."""
    try:
        _run_helper("refresh_each", [str(pid), *map(str, folders)])
    except (OSError, subprocess.SubprocessError):
        return False
    return True


def _run_helper(function: str, args: Sequence[str]) -> str:
    """Run a function of `worker.overlays` in a new process, and return its output."""
    code = _HELPER.format(function)
    command = [sys.executable, "-I", "-S", "-c", code, _PACKAGES, str(len(args)), *args]
    result = subprocess.run(command, capture_output=True, timeout=_PROBE_S, check=True)  # noqa: S603 - runs the current interpreter
    return result.stdout.decode(errors="replace")


def _unsupported_reason(folder: Path) -> str | None:
    if sys.platform != "linux":
        return "overlays are supported only on Linux"
    if folder == Path("/"):
        return "it is the root directory"
    status, own_ids = folder.stat(), (os.geteuid(), os.getegid())
    # A user namespace maps no other users, so the kernel could not copy up their files.
    if (
        own_ids[0] != 0
        and (status.st_uid, status.st_gid) != own_ids
        and not status.st_mode & stat.S_ISVTX
    ):
        return "it belongs to another user or group"
    return None


@cache
def _probe(folders: tuple[Path, ...], disk: Path) -> dict[Path, str]:
    disk.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=disk, prefix=".overlay-") as temporary:
        directories = [Path(temporary, name) for name in ("upper", "work")]
        for directory in directories:
            directory.mkdir()
        args = [*map(str, directories), *map(str, folders)]
        try:
            reasons = _run_helper("try_each", args).splitlines()
        except (OSError, subprocess.SubprocessError) as error:
            reasons = [str(error)] * len(folders)
        finally:
            remove_tree(directories[1])  # the kernel leaves a directory without owner permissions
    return {folder: reason for folder, reason in zip(folders, reasons, strict=True) if reason}


def files_fingerprint(entry: ProgramEntry) -> int:
    """Return a fingerprint that changes when a program's files are added, replaced or removed.

    An overlay may keep showing the old file after an editor saves by replacing it, as most do.
    """
    if not entry.overlay:
        return 0
    arg_paths = (Path(arg) for arg in entry.command[1:] if arg.startswith("/"))
    folders = {entry.folder, *(str(path.parent) for path in arg_paths if path.is_file())}
    stamps, remaining = [], _MAX_SCANNED_ENTRIES
    pending = sorted(folders)
    while pending and remaining > 0:
        path = pending.pop(0)
        try:
            stamps.append((path, os.stat(path).st_mtime_ns))  # noqa: PTH116 - many paths
            with os.scandir(path) as entries:
                children = [
                    item for item in entries if not item.name.startswith((".", "__pycache__"))
                ]
        except OSError:
            continue
        remaining -= len(children)
        pending += [item.path for item in children if item.is_dir(follow_symlinks=False)]
    return hash(tuple(stamps))


def _outermost(paths: Iterable[str]) -> list[Path]:
    """Return the paths that exist and are not inside another one."""
    roots: list[Path] = []
    for path in sorted({Path(os.path.realpath(name)) for name in paths}):
        if path.exists() and not any(path.is_relative_to(root) for root in roots):
            roots.append(path)
    return roots
