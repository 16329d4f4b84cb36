"""Locating the files that a script wrote on simulated devices, and those that they share."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from roost.proplet.runtimes.program.layers import BRANCH_VARIABLE
from roost.proplet.runtimes.program.overlay_filesystem import overlay_upper_directory
from roost.proplet.runtimes.program.sandbox_mounts import SYSTEM_DIR_NAMES
from roost.site.reporting import Reporter
from roost.site.state_dir import StateDir
from roost.wire.name_lists import abbreviate_names

# Suffixes of environment variables that name cache folders. `_DATA` lists non-hidden ones in home.
_CACHE_SUFFIXES = ("_HOME", "_CACHE", "_CACHE_DIR", "_DATA")
_SYSTEM = {
    *SYSTEM_DIR_NAMES,
    "boot",
    "dev",
    "home",
    "lost+found",
    "proc",
    "root",
    "run",
    "snap",
    "var",
}
_DATA = ("scikit_learn_data", "nltk_data", "tensorflow_datasets")


def shared_cache_folders(home: Path, environ: Mapping[str, str], folder: Path) -> list[Path]:
    """Return the user's folders that all devices share: the download caches of libraries.

    Args:
        home: The user's home folder.
        environ: The environment, which may name caches in variables such as `HF_HOME`.
        folder: The script's working directory. Neither it nor its parents are shared.
    """
    (home / ".cache").mkdir(exist_ok=True)  # Otherwise each device would create a private one.
    named = [Path(value) for name, value in environ.items() if name.endswith(_CACHE_SUFFIXES)]
    candidates = [*home.glob(".*"), *(home / name for name in _DATA), *named]
    return [
        path
        for path in candidates
        if path.is_absolute() and path.is_dir() and not folder.is_relative_to(path)
    ]


def writable_root_folders() -> list[Path]:
    """Return the writable top-level folders outside home, such as `/tmp` and `/data`."""
    return [
        path
        for path in (*Path("/").iterdir(), Path("/var/tmp"))  # noqa: S108 - as scripts name it
        if path.name not in _SYSTEM and path.is_dir() and os.access(path, os.W_OK)
    ]


def layer_name(device: str, env: Mapping[str, str]) -> str:
    """Return the name of the writable layer for a device's task with these variables."""
    return f"{device}.{branch}" if (branch := env.get(BRANCH_VARIABLE)) else device


def device_changes_folder(site: StateDir, layer: str) -> Path:
    """Return the folder of a writable layer, which holds a device's changes to the user's files."""
    return site.root / "changes" / layer


def report_written_files(
    out: Reporter, site: StateDir, proplets: Sequence[str], folder: Path
) -> None:
    """Report where to find the files that a script wrote.

    Args:
        out: The receiver of progress and results.
        site: The devices' state folder. Its `written` subfolder gets a link per device.
        proplets: The devices' ids.
        folder: The script's working directory.
    """
    folder, links = folder.resolve(), site.root / "written"
    names = set[str]()
    for proplet in proplets:
        data = device_changes_folder(site, proplet)
        if not data.exists():
            continue
        changes = overlay_upper_directory(data, folder)
        here, elsewhere = _files(changes), _files_elsewhere(data, changes)
        names.update(here, elsewhere)
        for link, target, files in (
            (links / proplet, changes, here),
            (links / "elsewhere" / proplet, data, elsewhere),
        ):
            if files:
                link.parent.mkdir(parents=True, exist_ok=True)
                link.unlink(missing_ok=True)  # The run was resumed.
                link.symlink_to(os.path.relpath(target, link.parent))
    shown = sorted(names, key=lambda name: (name.startswith("/"), name))
    if shown:
        out.result(
            {"event": "written", "folder": str(links), "files": shown},
            f"Files that the script wrote are in {os.path.relpath(links)}, one folder per device: "
            f"{abbreviate_names(shown)}",
        )


def _files(folder: Path) -> list[str]:
    """Return the names in a folder, except folders that hold only bytecode."""
    if not folder.is_dir():
        return []
    return [entry.name for entry in folder.iterdir() if not _is_bytecode(entry)]


def _is_bytecode(path: Path) -> bool:
    """Return whether a path is `__pycache__`, or a folder that contains nothing else."""
    if path.name == "__pycache__":
        return True
    children = [] if path.is_symlink() else list(path.glob("*"))
    return bool(children) and all(map(_is_bytecode, children))


def _files_elsewhere(data: Path, changes: Path) -> list[str]:
    """Return the absolute paths of files written outside the working and temporary directories."""
    paths, skipped = [], (changes, data / "tmp", data / "var")
    for parent, folders, files in os.walk(data):
        folders[:] = [
            sub for sub in folders if Path(parent, sub) not in skipped and sub != "__pycache__"
        ]
        for file in (Path(parent, name) for name in files):
            path = f"/{file.relative_to(data)}"
            # A folder that was copied on its first write has links to its other entries.
            if not (file.is_symlink() and file.readlink() == Path(path)):
                paths.append(path)
    return paths
