"""Folders that a program changes for its device alone.

Several proplets of one machine may run the same command in the same folder. Each one finds there
what its owner has in it, and its own changes, not those of the others.
"""

import os
import stat
import subprocess
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from roost.proplet.guest.folders import remove
from roost.proplet.runtimes.program.entries import Entry

_PACKAGES: Final = str(Path(__file__).resolve().parents[4])
_PROBE: Final = (
    "import sys; sys.path[1:1] = sys.argv[1:2]; "
    "from roost.proplet.worker.overlays import try_each; try_each()"
)
_PROBE_S: Final = 20.0
_MOST_LOOKED_AT: Final = 2000


@dataclass(frozen=True, slots=True)
class Overlays:
    """The overlays of one process.

    Attributes:
        laid: For each the folder, where its changes go, and a folder for the kernel.
        real: What inside of them is changed as it is.
    """

    laid: Sequence[tuple[str, str, str]] = ()
    real: Sequence[str] = ()


NO_OVERLAYS: Final = Overlays()


def changes_in(changes: Path, folder: str | Path) -> Path:
    """Return where the changes of a folder lie: at its own path, below that of all changes."""
    return changes.joinpath(*Path(folder).parts[1:])


def overlays_of(entry: Entry, changes: Path, work: Path, real: Iterable[Path]) -> Overlays:
    """Prepare the overlays of a process that is to be started.

    Args:
        entry: What its owner allows.
        changes: Folder that keeps what the program changes.
        work: A folder for this process alone, on the same disk.
        real: Folders that are Roost's, wherever they lie, beside what the entry may write.
    """
    wanted = _outermost(entry.overlay)
    shared = why_shared(wanted, work.parent)
    folders = [each for each in wanted if each not in shared]
    if not folders:
        return NO_OVERLAYS
    changes.mkdir(parents=True, exist_ok=True)
    changes.chmod(stat.S_IRWXU)
    laid = []
    for number, folder in enumerate(folders):
        upper, extra = changes_in(changes, folder), work / f"overlay-{number}"
        upper.mkdir(parents=True, exist_ok=True)
        extra.mkdir()
        there = folder.stat()  # the program sees those of the upper folder
        upper.chmod(stat.S_IMODE(there.st_mode))
        if sys.platform == "linux" and os.geteuid() == 0:
            os.chown(upper, there.st_uid, there.st_gid)
        laid.append((str(folder), str(upper), str(extra)))
    written = (os.path.realpath(each) for each in (*map(str, real), *entry.write))
    inside = [path for path in written if any(Path(path).is_relative_to(each) for each in folders)]
    return Overlays(laid, inside)


def changes_shared(entry: Entry, disk: Path) -> bool:
    """Tell whether a program changes folders that its other tasks see as well.

    Args:
        entry: What its owner allows.
        disk: As for ``why_shared``.
    """
    return bool(entry.write or why_shared(_outermost(entry.overlay), disk))


def why_shared(folders: Iterable[Path], disk: Path) -> dict[Path, str]:
    """Say why programs change some folders themselves, though an entry has overlays for them.

    Args:
        folders: The folders.
        disk: A folder on the disk that would get the changes: not every disk can hold them.
    """
    found = {folder: _whose(folder) for folder in folders}
    left = tuple(folder for folder, why in found.items() if why is None)
    found |= _try(left, disk) if left else {}
    return {folder: why for folder, why in found.items() if why}


def _whose(folder: Path) -> str | None:
    if sys.platform != "linux":
        return "only Linux has overlays"
    if folder == Path("/"):
        return "it is the whole device"
    there, me = folder.stat(), (os.geteuid(), os.getegid())
    # The kernel knows no other user in such a view, and could not copy a file of one to change it.
    if me[0] != 0 and (there.st_uid, there.st_gid) != me and not there.st_mode & stat.S_ISVTX:
        return "it belongs to another user or group"
    return None


@cache
def _try(folders: tuple[Path, ...], disk: Path) -> dict[Path, str]:
    disk.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=disk, prefix=".overlay-") as made:
        places = [Path(made, name) for name in ("upper", "work")]
        for place in places:
            place.mkdir()
        words = [*map(str, places), *map(str, folders)]
        command = [sys.executable, "-I", "-S", "-c", _PROBE, _PACKAGES, str(len(words)), *words]
        try:
            done = subprocess.run(command, capture_output=True, timeout=_PROBE_S, check=True)  # noqa: S603 - this very interpreter
            said = done.stdout.decode(errors="replace").splitlines()
        except (OSError, subprocess.SubprocessError) as error:
            said = [str(error)] * len(folders)
        finally:
            remove(places[1])  # the kernel leaves a folder there that is closed to its owner
    return {folder: why for folder, why in zip(folders, said, strict=True) if why}


def state_of(entry: Entry) -> int:
    """Return something that differs once a program's files were added, replaced or removed.

    An overlay may go on to show a file that an editor has replaced, as most do to save it.
    """
    if not entry.overlay:
        return 0
    named = (Path(word) for word in entry.command[1:] if word.startswith("/"))
    folders = {entry.folder, *(str(path.parent) for path in named if path.is_file())}
    found, left = [], _MOST_LOOKED_AT
    pending = sorted(folders)
    while pending and left > 0:
        path = pending.pop(0)
        try:
            found.append((path, os.stat(path).st_mtime_ns))  # noqa: PTH116 - many paths
            with os.scandir(path) as entries:
                inner = [each for each in entries if not each.name.startswith((".", "__pycache__"))]
        except OSError:
            continue
        left -= len(inner)
        pending += [each.path for each in inner if each.is_dir(follow_symlinks=False)]
    return hash(tuple(found))


def _outermost(paths: Iterable[str]) -> list[Path]:
    """Return those that are there, without what lies inside of others."""
    found: list[Path] = []
    for path in sorted({Path(os.path.realpath(each)) for each in paths}):
        if path.exists() and not any(path.is_relative_to(each) for each in found):
            found.append(path)
    return found
