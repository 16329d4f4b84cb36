"""The user's workload bindings in a backup, which are stored outside the state folder.

They declare services and schedules, so a manager that starts without them cancels those.
"""

import json
import os
import shutil
import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from roost.chassis.toml import parse_toml
from roost.manager.binding_history import read_binding_history
from roost.manager.bindings import binding_files
from roost.manager.core.states import WORKLOADS
from roost.site.backup.file_selection import DATABASE
from roost.site.secret_files import make_private_folder, write_private_files
from roost.site.state_dir import StateDir
from roost.site.workload_folders import DEFAULT_FOLDER, SOURCE_CHECKOUT
from roost.wire.notes import Note, NoteLike

SAVED_WORKLOADS: Final = "saved-workloads"
"""The folder of a backup, and of a restored state folder, that holds the bindings."""


def save_workloads(state: StateDir, copy: Path) -> dict[Path, str]:
    """Add the bindings of a site and its teams to the copy of its state folder.

    Returns:
        The reason for each folder of bindings that cannot be saved.
    """
    skipped = {}
    for site in _site_and_teams(state):
        target = copy / site.root.relative_to(state.root)
        folder = _find_folder(site, target, is_team=site != state)
        if folder is None or folder.resolve().is_relative_to(state.root.resolve()):
            continue
        try:
            files = _read(folder)
        except OSError as error:
            skipped[folder] = f"cannot be read: {error.strerror}"
            continue
        if folder.is_dir():  # It supersedes the files from an earlier restore.
            shutil.rmtree(target / SAVED_WORKLOADS, ignore_errors=True)
        if files:
            _write(make_private_folder(target / SAVED_WORKLOADS), files)
    return skipped


def restore_workloads(state: StateDir) -> Iterator[NoteLike]:
    """Put a restored site's bindings where `roost up` reads them, and yield notes for the user.

    A folder that has bindings is never changed, because another site may be using it.
    """
    folder = Path(os.environ.get("ROOST_WORKLOADS") or DEFAULT_FOLDER).absolute()
    for site in _site_and_teams(state):
        saved = site.root / SAVED_WORKLOADS
        if not (files := _read(saved)):
            continue
        if site == state and _install(files, folder):
            shutil.rmtree(saved)
            yield f"the backup's workload bindings are in {folder}"
        else:
            yield Note.warning(
                f"the backup's workload bindings are in {saved}. Copy them into your "
                f"folder of bindings, or run `roost up --workloads {saved}`; without them, the "
                "manager cancels the services that they declare"
            )


def _site_and_teams(state: StateDir) -> list[StateDir]:
    return [state, *map(StateDir, sorted(state.team("*").root.parent.glob("*/")))]


def _find_folder(site: StateDir, copy: Path, *, is_team: bool) -> Path | None:
    """Return the user's folder of bindings, also for a site that `roost up` does not run."""
    if (instance := site.read_instance()) is not None and instance.workloads:
        return Path(instance.workloads[0])
    if not is_team and (given := os.environ.get("ROOST_WORKLOADS")):
        return Path(given)
    if not (database := copy / "manager" / DATABASE).exists():
        return None
    with closing(sqlite3.connect(database)) as reader, suppress(sqlite3.Error):
        for (body,) in reader.execute("SELECT body FROM entities WHERE kind=?", (WORKLOADS,)):
            return next(map(Path, json.loads(body).get("folders", ())), None)
    return None


def _read(folder: Path) -> dict[str, bytes]:
    """Return a folder's binding files by name, without a source checkout's built-in ones."""
    if folder.exists():
        os.listdir(folder)  # noqa: PTH208 - `binding_files` ignores a lack of permission
    files = {file.name: file.read_bytes() for file in binding_files(folder)}
    if folder.resolve() != SOURCE_CHECKOUT:
        return files
    return {name: content for name, content in files.items() if not _is_builtin(name, content)}


def _is_builtin(name: str, content: bytes) -> bool:
    with suppress(ValueError):
        return parse_toml(content.decode()) in read_binding_history().get(name, ())
    return False


def _install(files: Mapping[str, bytes], folder: Path) -> bool:
    """Write bindings into a folder that has none, and return whether it now has exactly those."""
    with suppress(OSError):
        if not _read(folder):
            folder.mkdir(parents=True, exist_ok=True)
            _write(folder, files)
        return _read(folder) == files
    return False


def _write(folder: Path, files: Mapping[str, bytes]) -> None:
    """Write bindings privately, because a service's environment may hold a secret."""
    write_private_files({folder / name: content for name, content in files.items()})
