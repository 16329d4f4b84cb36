"""Unpacking an approved project into its layer, or for one process if it has none."""

import os
import shutil
import threading
from importlib.util import find_spec
from itertools import filterfalse
from pathlib import Path
from typing import Final

from roost.chassis.files import sync
from roost.projects.errors import ProjectError
from roost.proplet.errors import ImageUnavailableError
from roost.proplet.runtimes.program.config import ProjectEntry
from roost.proplet.runtimes.program.device_secret import PUBLIC_SEEDS_VARIABLE
from roost.proplet.runtimes.program.project_launch import ProjectLaunch
from roost.proplet.runtimes.program.workspace import Workspace

LIBRARY_DIR: Final = "library"
_UNPACKING: Final = threading.Lock()


def import_path(folder: Path) -> tuple[str, str]:
    """Return the folders of an unpacked project that are on Python's import path."""
    return str(folder), str(folder / "src")


def has_launcher(workspace: Workspace) -> bool:
    """Return whether a workspace holds a staged project that runs under a launcher."""
    return any(workspace.root.glob(f"{LIBRARY_DIR}/*"))


def stage_project(
    entry: ProjectEntry, digest: str, workspace: Workspace, launch: ProjectLaunch
) -> ProjectEntry:
    """Verify and unpack a project into a workspace, and return the entry that runs it there.

    Raises:
        ImageUnavailableError: If the stored bundle is damaged, or its launcher is not installed.
    """
    from roost.projects.bundle import read_bundle  # noqa: PLC0415 - most devices get no project

    try:
        bundle = read_bundle(Path(entry.bundle), digest)
    except (ProjectError, FileNotFoundError) as error:
        raise ImageUnavailableError(f"project {entry.project}: {error}") from None
    folder, library = workspace.files / "project", workspace.root / LIBRARY_DIR
    attachments, view = bundle.manifest.attachments, launch.view
    with _UNPACKING:
        if not folder.exists():
            bundle.extract(unpacked := workspace.root / "unpacked")
            if attachments and view:
                attachments.link_files(view, unpacked)
            for path in filterfalse(Path.is_symlink, (*unpacked.rglob("*"), unpacked)):
                workspace.chown(path)
                if workspace.layer is not None:
                    sync(path)
            unpacked.rename(folder)
    library.mkdir()
    if launcher := bundle.manifest.launcher:
        spec = find_spec(launcher)
        if spec is None or not spec.submodule_search_locations:
            raise ImageUnavailableError(
                f"project {entry.project} needs {launcher}; on this device, run "
                "`pip install ./deploy/board` in a clone of Roost"
            )
        shutil.copytree(spec.submodule_search_locations[0], library.joinpath(*launcher.split(".")))
    for path in (library, *library.rglob("*")):
        workspace.chown(path)
    search_path = os.pathsep.join((str(library), *import_path(folder)))
    env = launch.stage_network(entry, workspace.root)
    if attachments and view:
        env |= attachments.environment(view)
    env |= {PUBLIC_SEEDS_VARIABLE: "1"} if launch.has_public_seeds else {}
    changes = {
        "command": (*entry.command, *launch.args),
        "read": (*entry.read, str(view)) if view else entry.read,
        "folder": str(folder),
        "write": (str(folder),),
        "env": {**env, **entry.env, "PYTHONPATH": search_path},
    }
    return entry.model_copy(update=changes)
