"""Selects the files of a state folder that belong in a backup.

Services' temporary files are recognized by name. Users and their tasks choose their own file
names, so no name has a special meaning inside their folders.
"""

import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.storage.state_lock import STORE_MARKER

DATABASE: Final = "state.sqlite"
STAGING: Final = ".backup"
# Services recreate these files, or they are useless to another process.
_TRANSIENT_FOLDERS = {
    ("logs",),
    ("blobs",),
    ("compiled",),
    ("releases",),
    ("broker", "store"),
    (STAGING,),
}
_SIMULATED_DEVICES = {
    (name,)
    for name in ("tasks", "work", "sums", "changes", "written", "debug", "undo", "configuration")
}
_TRANSIENT_NAMES = (
    "lock",
    "activity.json",
    f"{DATABASE}-wal",
    f"{DATABASE}-shm",
    f"{DATABASE}-journal",
)
_TRANSIENT_SUFFIXES = (".partial", ".part")
# These tie a folder to one database, but a backup can be restored to any store.
_STORE_LINKS = {("broker", "shared.json"), ("broker", "synced.json")}
_BROKERS_STORE = "mosquitto.db"


@dataclass
class BackupContents:
    """The entries of a state folder, with paths relative to it.

    Attributes:
        databases: The services' databases.
        files: All other files to save.
        user_folders: Folders of users and their tasks, which are saved even if they are empty.
        skipped: The reason for each entry that cannot be saved.
    """

    databases: list[Path] = field(default_factory=list)
    files: list[Path] = field(default_factory=list)
    user_folders: list[Path] = field(default_factory=list)
    skipped: dict[Path, str] = field(default_factory=dict)


def scan_state_dir(root: Path, *, with_data: bool) -> BackupContents:
    """List the contents of a state folder; `with_data` includes private data."""
    contents, starts = BackupContents(), set(_scan_roots(root))
    pending = [start for start in starts if not _is_transient(start, with_data)]
    while pending:
        folder = pending.pop()
        try:
            entries = list(os.scandir(root / folder))
        except FileNotFoundError:
            continue
        except OSError as error:
            contents.skipped[folder] = f"cannot be read: {error.strerror}"
            continue
        if is_user_folder(folder):
            contents.user_folders.append(folder)
        for entry in entries:
            path = folder / entry.name
            if path in starts or _is_transient(path, with_data) or _is_temporary_file(path, entry):
                continue
            if entry.is_symlink():
                contents.skipped[path] = "symbolic link"
            elif entry.is_dir():
                pending.append(path)
            elif not entry.is_file():
                contents.skipped[path] = "not a regular file"
            else:
                (contents.databases if is_database(path) else contents.files).append(path)
    return contents


def find_databases(root: Path) -> list[Path]:
    """Return the absolute paths of the services' databases in a state folder."""
    return sorted(root / name for name in scan_state_dir(root, with_data=False).databases)


def find_data_folders(root: Path) -> Iterator[Path]:
    """Yield the absolute path of each folder of datasets in a state folder, including teams'."""
    for folder in scan_state_dir(root, with_data=True).user_folders:
        match parts_within_site(folder):
            case ("data",) | ("proplets", _, "data"):
                yield root / folder


def is_database(path: Path) -> bool:
    """Return whether a path, relative to the state folder, is a service's database."""
    return path.name == DATABASE and not is_user_folder(path.parent)


def is_user_folder(folder: Path) -> bool:
    """Return whether a folder's file names are chosen by users or their tasks, not by Roost."""
    match parts_within_site(folder):
        case ("data" | "workloads", *_) | ("proplets", _, "data", *_):
            return True
        case ("proplets", _, "state", "programs" | "kept" | "tasks", *_):
            return True
        case _:
            return False


def parts_within_site(path: Path) -> tuple[str, ...]:
    """Split a path into parts, relative to the innermost state folder that contains it.

    Teams and `roost try` have their own state folders inside the main one.
    """
    match path.parts:
        case ("try", seed, first, *rest) if seed.startswith("seed-"):
            return parts_within_site(Path(first, *rest))
        case ("teams" | "runs", _, first, *rest) | ("try", first, *rest):
            return parts_within_site(Path(first, *rest))
        case _:
            return path.parts


def _scan_roots(root: Path) -> Iterator[Path]:
    """Yield the root, and service folders that are symbolic links (systemd's dynamic users).

    No other links are followed, because guests can create them.
    """
    yield Path()
    for parent in (root, root / "proplets"):
        for child in sorted(parent.iterdir()) if parent.is_dir() else ():
            if child.is_symlink() and child.is_dir():
                yield child.relative_to(root)


def _is_transient(folder: Path, with_data: bool) -> bool:
    parts = parts_within_site(folder)
    if parts == ("tune",) or ({"try", "runs"} & {*folder.parts} and parts in _SIMULATED_DEVICES):
        return True
    match parts:
        case ("data",) | ("proplets", _, "data"):
            return not with_data
        case (
            ("proplets", _, "state", "images" | "derived" | "printed" | "failed" | "followed")
            | ("proplets", _, "state", "owner-requests")
            | ("proplets", _, "state", "projects", "environments" | "attachments")
        ):
            return True  # caches, a log, and the inputs of failed tasks
        case ("proplets", _, "state", "sums" | "spool"):
            return True  # An old copy would allow the reuse of keys, or repeat stream output.
        case ("proplets", _, "state", "programs" | "kept"):
            return not with_data  # What programs and guests store derives from private data.
        case _:
            is_removed = parts[:1] == ("proplets",) and parts[-1].endswith(".removing")
            return is_removed or parts in _TRANSIENT_FOLDERS


def _is_temporary_file(path: Path, entry: "os.DirEntry[str]") -> bool:
    if entry.is_dir(follow_symlinks=False) or is_user_folder(path.parent):
        return False
    if parts_within_site(path)[0] == "broker" and path.name.startswith(_BROKERS_STORE):
        return True
    if path.name == STORE_MARKER or parts_within_site(path) in _STORE_LINKS:
        return True
    return path.name in _TRANSIENT_NAMES or path.name.endswith(_TRANSIENT_SUFFIXES)
