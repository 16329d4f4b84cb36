"""Reading the program that a simulation is given as a path."""

import os
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from roost.client.projects.folder import ProjectFolder, read_project
from roost.simulation.notebooks import read_notebook
from roost.simulation.sources import Sources, read_script
from roost.wire.notes import Note, NoteCallback

_DATA_SUFFIXES: Final = (
    *(".csv", ".tsv", ".txt", ".jsonl", ".xlsx", ".parquet", ".feather", ".arrow", ".sqlite"),
    *(".npy", ".npz", ".mat", ".h5", ".hdf5", ".nc", ".gz", ".zip"),
)
_DATA_FOLDERS: Final = (("data",), ("dataset",), ("datasets",))


def read_program(path: Path, show: NoteCallback, settings_file: Path | None = None) -> Sources:
    """Read a script, a notebook or a project. `show` receives a project's files and warnings.

    A project is read without `settings_file`, the experiment file in use.

    Raises:
        UsageError: If it cannot be simulated.
    """
    if path.is_dir():
        project = read_project(path, settings_file)
        attachments = project.collect_attachments(show)
        for line in (*project.describe(), *(attachments.describe() if attachments else ())):
            show(line)
        sources = Sources(
            project.entry,
            project.files,
            project=project.name,
            origin=project.path,
            settings=project.settings.model_dump(),
            attachments=attachments,
            left_out_warning=project.left_out_warning,
        )
        if not sources.mention(rb"data_folder") and (name := _unpacked_path(sources, project)):
            show(
                f"{name!r} is not packed, so the script cannot read it, here or on a device; "
                'locate data with `fl.data_folder("FOLDER")`'
            )
        return _add_dependencies(sources, project, show)
    sources = read_notebook(path) if path.suffix.lower() == ".ipynb" else read_script(path)
    if not sources.mention(rb"data_folder") and (data := _find_data_path(sources)):
        folder, *rest = data.parts if data.is_dir() or data.parent.name else (".", data.name)
        call = f'fl.data_folder("{folder}")' + (f' / "{"/".join(rest)}"' if rest else "")
        show(f"{data} would not be packed for real devices; read their own data with `{call}`")
    return sources


def _find_data_path(sources: Sources) -> Path | None:
    """Return a dataset below the working directory that a lone script names, or None."""
    for text in sources.strings():
        path = Path(text)
        is_local = path.name and not path.is_absolute() and ".." not in path.parts
        is_data = path.suffix.lower() in _DATA_SUFFIXES or path.parts[:1] in _DATA_FOLDERS
        if is_local and is_data and os.path.exists(text):  # noqa: PTH110 - any text
            return path
    return None


def _add_dependencies(sources: Sources, project: ProjectFolder, show: NoteCallback) -> Sources:
    from roost.client.projects import lock_file, requirements  # noqa: PLC0415 - slow, and only for projects

    try:
        declared = lock_file.preview_dependencies(project, show)
    except (OSError, ValueError) as error:
        show(Note.warning(f"real devices cannot install this project's dependencies: {error}"))
        return sources
    hint = requirements.describe_how_to_require(project)
    find_conflict = partial(lock_file.find_conflict, project)
    return replace(
        sources, dependencies=declared, requirement_hint=hint, find_conflict=find_conflict
    )


def _unpacked_path(sources: Sources, project: ProjectFolder) -> str | None:
    """Return a string of the code that names a path which was left out or is outside, or None."""
    left_out = {Path(name) for name in project.left_out}
    packed_folders = {
        folder for name in (*project.files, *project.large_files) for folder in Path(name).parents
    }
    left_out |= {folder for path in left_out for folder in path.parents} - packed_folders
    for text in sources.strings():
        if not left_out.isdisjoint((Path(text), *Path(text).parents)):
            return text
        is_outside = text.startswith("../") and text.strip("./")
        if is_outside and os.path.exists(project.path / text):  # noqa: PTH110 - any text
            return text
    return None
