"""Moving a simulated device's process into its copy of the script's folders (PROG-099)."""

import json
import os
import sys
from pathlib import Path
from typing import Final

from roost.train.project.project_sources import ORIGIN_VARIABLE, is_installed

COPY_VARIABLE: Final = "ROOST_COPY"
"""The variable with the folder in which each original's absolute path leads to its copy."""
LAYOUT_VARIABLE: Final = "ROOST_COPY_LAYOUT"
"""The variable with the original working directory and the copied paths, as JSON."""


def enter_copy(script: Path) -> Path:
    """Point the working directory, the arguments and the import path to this process's copy.

    Returns:
        The script's path in the copy, or `script` if this process has no copy.
    """
    if not (root := os.environ.get(COPY_VARIABLE)):
        return script
    layout = json.loads(os.environ[LAYOUT_VARIABLE])

    def translate(text: str) -> str:
        if not text.startswith("/") or text.startswith(f"{root}/") or is_installed(text):
            return text
        path = Path(os.path.realpath(text))
        if not any(map(path.is_relative_to, layout["copied"])):
            return text
        return f"{root}{path}{'/' if text.endswith('/') else ''}"

    def translate_argument(text: str) -> str:
        name, equals, value = text.partition("=")
        return translate(text) if text.startswith("/") else name + equals + translate(value)

    os.chdir(folder := root + layout["folder"])
    os.environ["PWD"] = folder
    for name in {"HOME", "PYTHONPATH", ORIGIN_VARIABLE} & os.environ.keys():
        os.environ[name] = os.pathsep.join(map(translate, os.environ[name].split(os.pathsep)))
    if not script.is_relative_to(root):
        script = Path(f"{root}{script.parent.resolve()}", script.name)
    sys.argv[:] = [str(script), *map(translate_argument, sys.argv[1:])]
    sys.path[:] = [str(script.resolve().parent), *map(translate, sys.path[1:])]
    return script
