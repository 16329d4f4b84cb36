"""Running the code of a released version, exported from the repository's history."""

import os
import subprocess
from pathlib import Path

import pytest

RELEASE = "d25cc5a"


def export_release(folder: Path, *members: str) -> str:
    """Export workspace members of the last release, and return the PYTHONPATH that selects them."""
    archive, sources = folder / "release.tar", [f"{member}/src" for member in members]
    command = ["git", "archive", "-o", str(archive), RELEASE, *sources]
    if subprocess.run(command, cwd=Path(__file__).parents[2], check=False).returncode:
        pytest.skip(f"SKIPPED LOUDLY: this checkout lacks commit {RELEASE}")
    subprocess.run(["tar", "-xf", str(archive), "-C", str(folder)], check=True)
    return os.pathsep.join(str(folder / source) for source in sources)
