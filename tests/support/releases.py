"""Running the code of a released version, exported from the repository's history."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.uv import uv

RELEASES = {
    "f7e1246": "0.1.0",
    "aaa6c3a": "0.1.0",
    "d25cc5a": "0.2.0",
    "74215343": "0.2.0",
    "800f087e": "0.3.0",
    "30ccddfa": "0.4.0",
    "f58996fd": "0.5.0",
}
"""The version of each released commit, oldest first."""
*_, LAST_RELEASE = RELEASES


def export_release(folder: Path, *members: str, release: str = "d25cc5a") -> str:
    """Export workspace members of a release, and return the PYTHONPATH that selects them.

    Without `members`, export the whole repository.
    """
    archive, sources = folder / "release.tar", [f"{member}/src" for member in members]
    command = ["git", "archive", "-o", str(archive), release, *sources]
    if subprocess.run(command, cwd=Path(__file__).parents[2], check=False).returncode:
        pytest.skip(f"SKIPPED LOUDLY: this checkout lacks commit {release}")
    subprocess.run(["tar", "-xf", str(archive), "-C", str(folder)], check=True)
    paths = [folder / source for source in sources]
    return os.pathsep.join(map(str, paths or (path.parent for path in folder.glob("**/src/roost"))))


def call_in_release(release: str, module: str, function: str) -> None:
    """Call `function(release)` of a test module in a process that has a release's Roost."""
    with tempfile.TemporaryDirectory() as code:
        environment = os.environ | {"PYTHONPATH": export_release(Path(code), release=release)}
        script = f"from {module} import {function}; {function}({release!r})"
        subprocess.run([sys.executable, "-c", script], env=environment, check=True)


def install_release(folder: Path, release: str, *packages: str) -> str:
    """Install a release and other packages in a new environment, and return its Python."""
    export_release(folder, release=release)
    python = str(folder / "venv/bin/python")
    uv(["venv", "--python", sys.executable, folder / "venv"])
    uv(["pip", "install", "--python", python, f"{folder}[stats]", *packages])
    return python


def activated(python: str) -> dict[str, str]:
    """Return the variables that activate a Python's environment, in which scripts then run."""
    scripts = Path(python).parent
    path = os.pathsep.join([str(scripts), os.environ["PATH"]])
    return os.environ | {"VIRTUAL_ENV": str(scripts.parent), "PATH": path}
