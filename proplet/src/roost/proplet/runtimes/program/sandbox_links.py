"""Mount points for allowed paths that lead through symbolic links inside the sandbox.

bubblewrap cannot mount on a symbolic link. If a path contains a link that another mount exposes,
such as `.venv` in the program's folder, it is mounted where that link leads instead.
"""

from collections.abc import Iterable, Mapping, Sequence
from os.path import islink, realpath
from pathlib import Path
from typing import Final, TypeAlias

_MAX_LINKS: Final = 40
"""The number of links that Linux follows in one path."""
_ROOT: Final = Path("/")

Mounts: TypeAlias = Mapping[Path, Path | None]
"""The source of each mount point, or None if it shows none of the device's files."""


def find_mounts(
    paths: Sequence[Path], others: Mounts, hidden: Sequence[Path], writable: Iterable[str]
) -> dict[Path, tuple[Path, Path]]:
    """Return the source and mount point of each allowed path that may be mounted.

    A link inside the sandbox exposes nothing new if it leads into a hidden directory, or if the
    program could have replaced it.

    Args:
        paths: The paths that the device's owner allowed.
        others: The sandbox's other mounts.
        hidden: The proplet's directories.
        writable: The paths at which the program can change the device's files.
    """
    private = [Path(realpath(path)) for path in hidden]
    changeable = [Path(realpath(path)) for path in writable]
    binds = {path: (path, path) for path in paths}
    for _ in range(_MAX_LINKS):  # A moved mount may expose the links in other paths.
        mounts = {**others, **{point: source for source, point in binds.values()}}
        before, binds = binds, {}
        for path in paths:
            point, links = _follow(path, mounts)
            if not links:
                binds[path] = path, path
            elif (source := _safe_destination(path, private, changeable)) is not None:
                binds[path] = source, point
        if binds == before:
            break
    return binds


def hidden_paths_below(source: Path, point: Path, hidden: Iterable[Path]) -> list[Path]:
    """Return the paths at which hidden directories would appear inside a mount."""
    real = Path(realpath(source))
    folders = (Path(realpath(path)) for path in hidden if path.exists())
    return [point / folder.relative_to(real) for folder in folders if real in folder.parents]


def _safe_destination(
    path: Path, private: Sequence[Path], changeable: Sequence[Path]
) -> Path | None:
    """Return where a path leads on the device, or None if that must not be exposed."""
    real, links = _follow(path, {_ROOT: _ROOT})
    is_replaceable = any(_is_within(link, changeable) for link in links)
    if _is_within(real, private) or (is_replaceable and not _is_within(real, changeable)):
        return None
    return real


def _is_within(path: Path, folders: Iterable[Path]) -> bool:
    return any(path.is_relative_to(folder) for folder in folders)


def _follow(path: Path, mounts: Mounts) -> tuple[Path, list[Path]]:
    """Follow the links that `mounts` expose in a path; return its destination and those links."""
    current, pending = _ROOT, list(path.parts)
    links: list[Path] = []
    while pending and len(links) <= _MAX_LINKS:
        name = pending.pop(0)
        source = _source_of(current, mounts)
        if name in ("/", ".."):
            current = _ROOT if name == "/" else current.parent
        elif source is not None and islink(source / name):  # noqa: PTH114 - it never raises
            links.append(current / name)
            pending[:0] = (source / name).readlink().parts
        else:
            current /= name
    return current, links


def _source_of(folder: Path, mounts: Mounts) -> Path | None:
    """Return the device's directory that appears at a path in the sandbox, if any."""
    point = next((outer for outer in (folder, *folder.parents) if outer in mounts), None)
    if point is None or (source := mounts[point]) is None:
        return None
    return source / folder.relative_to(point)
