"""Reading the program that a simulation is given as a path."""

from collections.abc import Callable
from pathlib import Path

from roost.client.projects.folder import read_project
from roost.simulation.notebooks import read_notebook
from roost.simulation.sources import Sources, read_script


def read_program(path: Path, show: Callable[[str], None]) -> Sources:
    """Read a script, a notebook or a project. `show` receives the list of a project's files.

    Raises:
        UsageError: If it cannot be simulated.
    """
    if path.is_dir():
        project = read_project(path)
        for line in project.describe():
            show(line)
        return Sources(project.entry, project.files, project=project.name)
    return read_notebook(path) if path.suffix.lower() == ".ipynb" else read_script(path)
