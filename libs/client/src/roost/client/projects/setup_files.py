"""Reading `install_requires` from setup.py or setup.cfg, without running any code."""

import ast
import configparser
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.client.projects.folder import ProjectFolder
from roost.client.projects.ignored_files import read_lines

_KEY: Final = "install_requires"


def find_setup_file(project: ProjectFolder) -> Path | None:
    """Return the setuptools file with the dependencies, or None if it is absent or superseded."""
    is_listed = "dependencies" in project.pyproject.get("project", {})
    if is_listed or (project.path / "requirements.txt").is_file():
        return None
    files = (project.path / name for name in ("setup.py", "setup.cfg"))
    return next(
        (file for file in files if file.is_file() and _KEY.encode() in file.read_bytes()), None
    )


def read_install_requires(file: Path) -> list[str] | None:
    """Return the lines of `install_requires`, or None if they are computed."""
    with suppress(SyntaxError, TypeError, ValueError, configparser.Error):
        if file.suffix == ".py":
            return _read_literal(file.read_bytes())
        config = configparser.ConfigParser(interpolation=None)
        config.read_file(read_lines(file))
        listed = config.get("options", _KEY, fallback="")
        return None if listed.strip().startswith("file:") else listed.splitlines()
    return None


def _read_literal(source: bytes) -> list[str]:
    tree = ast.parse(source)
    if _KEY not in ast.unparse(tree):  # It is only in a comment.
        return []
    nodes = list(ast.walk(tree))
    [value] = (node.value for node in nodes if isinstance(node, ast.keyword) and node.arg == _KEY)
    if isinstance(value, ast.Name):  # Any use besides its assignment could change the list.
        [target] = {node for node in nodes if getattr(node, "id", None) == value.id} - {value}
        [value] = (
            n.value for n in tree.body if isinstance(n, ast.Assign) and n.targets == [target]
        )
    listed = ast.literal_eval(value)
    return (listed if isinstance(listed, str) else "\n".join(listed or ())).splitlines()
