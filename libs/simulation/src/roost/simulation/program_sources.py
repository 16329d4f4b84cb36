"""Reading the program that a simulation is given as a path."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from roost.client.projects.folder import ProjectFolder, read_project
from roost.simulation.notebooks import read_notebook
from roost.simulation.sources import Sources, read_script


def read_program(path: Path, show: Callable[[str], None]) -> Sources:
    """Read a script, a notebook or a project. `show` receives a project's files and warnings.

    Raises:
        UsageError: If it cannot be simulated.
    """
    if path.is_dir():
        project = read_project(path)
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
    return read_notebook(path) if path.suffix.lower() == ".ipynb" else read_script(path)


def _add_dependencies(
    sources: Sources, project: ProjectFolder, show: Callable[[str], None]
) -> Sources:
    from roost.client.projects import lock_file, requirements  # noqa: PLC0415 - slow, and only for projects

    try:
        declared = lock_file.preview_dependencies(project, show)
    except (OSError, ValueError) as error:
        show(f"warning: real devices cannot install this project's dependencies: {error}")
        return sources
    hint = requirements.describe_how_to_require(project)
    return replace(sources, dependencies=declared, requirement_hint=hint)


def _unpacked_path(sources: Sources, project: ProjectFolder) -> str | None:
    """Return a string of the code that names a path which was left out, or None."""
    left_out = {Path(name) for name in project.left_out}
    packed_folders = {
        folder for name in (*project.files, *project.large_files) for folder in Path(name).parents
    }
    left_out |= {folder for path in left_out for folder in path.parents} - packed_folders
    for text in sources.strings():
        if not left_out.isdisjoint((Path(text), *Path(text).parents)):
            return text
    return None
