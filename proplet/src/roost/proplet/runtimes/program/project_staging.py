"""Unpacking an approved project for one process, so that no process can change the next's code."""

import os
import shutil
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path

from roost.projects.errors import ProjectError
from roost.proplet.errors import ImageUnavailableError
from roost.proplet.runtimes.program.config import ProjectEntry
from roost.proplet.runtimes.program.workspace import Workspace


def stage_project(
    entry: ProjectEntry, digest: str, workspace: Workspace, args: Sequence[str]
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
    folder, library = workspace.root / "project", workspace.root / "library"
    bundle.extract(folder)
    library.mkdir()
    if launcher := bundle.manifest.launcher:
        spec = find_spec(launcher)
        if spec is None or not spec.submodule_search_locations:
            raise ImageUnavailableError(
                f"project {entry.project} needs {launcher}; on this device, run "
                "`pip install ./deploy/board` in a clone of Roost"
            )
        shutil.copytree(spec.submodule_search_locations[0], library.joinpath(*launcher.split(".")))
    for path in (folder, library, *folder.rglob("*"), *library.rglob("*")):
        workspace.chown(path)
    search_path = os.pathsep.join(map(str, (library, folder, folder / "src")))
    changes = {
        "command": entry.command if launcher else (*entry.command, *args),
        "folder": str(folder),
        "write": (str(folder),),
        "env": {**entry.env, "PYTHONPATH": search_path},
    }
    return entry.model_copy(update=changes)
