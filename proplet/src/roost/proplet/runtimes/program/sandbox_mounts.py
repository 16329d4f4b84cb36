"""The file system that a program sees, expressed as steps that build it inside a sandbox."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.run_as_user import device_files
from roost.proplet.runtimes.program.sandbox_links import find_mounts, hidden_paths_below

SYSTEM_DIR_NAMES: Final = (
    "bin", "etc", "gnu", "lib", "lib32", "lib64", "libx32", "nix", "opt", "sbin", "sys", "usr",
)  # fmt: skip
SYSTEM_FOLDERS: Final = frozenset({Path("/"), *(Path("/", name) for name in SYSTEM_DIR_NAMES)})
"""The system directories that every program needs."""
_TEMPORARY: Final = Path("/tmp")  # noqa: S108
_RESOLVER: Final = "/etc/resolv.conf"
_FOR_NETWORK: Final = (
    "/run/systemd/resolve", "/run/resolvconf", "/run/NetworkManager", "/run/netconfig",
    "/var/lib/ca-certificates",
)  # fmt: skip
"""Targets of the DNS and CA certificate symlinks in /etc. The last two are for openSUSE."""

Step = tuple[Path, tuple[str, ...]]
"""A path inside the sandbox, and the bubblewrap options that create it."""
Bind = tuple[str, Path, Path]
"""A bubblewrap bind option, its source, and its path inside the sandbox."""


@dataclass(frozen=True, slots=True)
class SandboxDirectories:
    """The directories that a process sees in addition to the system directories.

    Attributes:
        hidden: The proplet's directories, which hold other tasks' data and passwords.
        workspace: The directory with the process's tasks, mounted at the same path.
        writable: The process's directories that it may write to.
        temporary: The directory that is mounted as ``/tmp``.
        mounts: Pairs of a data directory and its path inside the sandbox.
    """

    hidden: Sequence[Path]
    workspace: Path
    writable: Sequence[Path]
    temporary: Path
    mounts: Sequence[tuple[Path, Path]]


def system_mounts() -> Iterator[Step]:
    """Yield sandbox options that mount the system directories read-only, with only safe devices."""
    for name in SYSTEM_DIR_NAMES:
        path = Path("/", name)
        if path.is_symlink():
            yield path, ("--symlink", str(path.readlink()), str(path))
        elif path.is_dir():
            yield path, ("--ro-bind", str(path), str(path))
    yield Path("/proc"), ("--proc", "/proc")
    yield Path("/dev"), ("--dev", "/dev")


def program_mounts(entry: ProgramEntry, view: SandboxDirectories) -> Iterator[Step]:
    """Yield sandbox options that mount a program's files and hide the proplet's directories."""
    allowed = _allowed_binds(entry, view.hidden)
    binds: list[Bind] = [
        ("--bind", view.temporary, _TEMPORARY),
        *allowed,
        *(("--dev-bind", Path(path), Path(path)) for path in device_files(entry)),
        ("--ro-bind", view.workspace, view.workspace),
        *(("--bind", folder, folder) for folder in view.writable),
        *(("--ro-bind", source, target) for source, target in view.mounts),
    ]
    if entry.network:
        binds += [("--ro-bind", path, path) for path in _existing(_FOR_NETWORK)]
        resolver = Path(_RESOLVER).resolve()  # on WSL, the link points elsewhere
        if resolver.is_file() and resolver.parts[1] not in SYSTEM_DIR_NAMES:
            binds.append(("--ro-bind", resolver, resolver))
    for option, source, target in binds:
        yield target, (option, str(source), str(target))
    targets = {target for _, _, target in binds}
    aliases = (
        path
        for _, source, target in allowed
        for path in hidden_paths_below(source, target, view.hidden)
    )
    for path in dict.fromkeys((*view.hidden, *aliases)):
        if path not in targets:
            yield path, ("--tmpfs", str(path))


def _allowed_binds(entry: ProgramEntry, hidden: Sequence[Path]) -> list[Bind]:
    """Return the mounts of the paths that the device's owner allowed."""
    allowed = [
        *(("--ro-bind", path) for path in (Path(entry.folder), *_existing(entry.read))),
        *(("--bind", path) for path in _existing((*entry.overlay, *entry.write))),
    ]
    others: dict[Path, Path | None] = {
        **{Path("/", name): Path("/", name) for name in SYSTEM_DIR_NAMES},
        **dict.fromkeys((Path("/dev"), Path("/proc"), _TEMPORARY, *hidden)),
    }
    binds = find_mounts([path for _, path in allowed], others, hidden, entry.write)
    return [(option, *binds[path]) for option, path in allowed if path in binds]


def _existing(paths: Iterable[str]) -> Iterator[Path]:
    """Yield the paths that exist. A program reports missing ones itself."""
    return (path for path in map(Path, paths) if path.exists())


def sort_mount_options(steps: Iterable[Step]) -> Iterator[str]:
    """Yield sandbox mount options with outer paths first, so they do not cover nested mounts."""
    by_depth = sorted(steps, key=lambda step: len(step[0].parts))
    mounts_root = by_depth[0][0] == Path("/")
    created = {Path("/")}
    for path, options in by_depth:
        if mounts_root and options[0] == "--symlink":
            continue  # the link is already part of the mounted root
        # Otherwise bubblewrap gives the parents of a private directory a private mode too.
        for outer in reversed([parent for parent in path.parents if parent not in created]):
            yield from ("--perms", "0755", "--dir", str(outer))
            created.add(outer)
        created.add(path)
        yield from options


def paths_to_expose(paths: Sequence[str], folder: Path) -> list[str]:
    """Return the outermost existing paths that the sandbox does not already expose."""
    visible = [folder, *(Path("/", name) for name in SYSTEM_DIR_NAMES)]
    for path in sorted({Path(other) for other in paths}):
        if not (path.is_absolute() and path.exists()):
            continue
        real = path.resolve()
        if not any(path.is_relative_to(other) for other in visible):
            visible.append(path)
        elif real.is_dir() and not any(real.is_relative_to(other.resolve()) for other in visible):
            visible += [path, real]  # A link, such as `.venv`, leads out of a visible directory.
    return [str(path) for path in visible[1 + len(SYSTEM_DIR_NAMES) :]]
