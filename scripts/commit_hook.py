"""A Hatch build hook that stores the clone's commit in the `roost` and `roost-board` packages."""

import runpy
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface  # type: ignore[import-not-found, unused-ignore]

ROOT = Path(__file__).resolve().parents[1]
PACKAGE = "libs/chassis/src/roost/chassis"


class CommitHook(BuildHookInterface):  # type: ignore[misc, type-arg, unused-ignore]
    """The hook that adds the commit file, without writing to the source tree."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the file, unless the build is editable or from an sdist, which already has it."""
        self._scratch = tempfile.TemporaryDirectory(prefix="roost-build-")
        module = runpy.run_path(str(ROOT / PACKAGE / "version.py"))
        name = module["COMMIT_FILE"]
        if version == "editable" or (ROOT / PACKAGE / name).exists():
            return
        if commit := module["read_head"](ROOT) or _ask_git():
            file = Path(self._scratch.name, name)
            file.write_text(f"{commit}\n", encoding="utf-8")
            folder = PACKAGE if self.target_name == "sdist" else "roost/chassis"
            build_data["force_include"][str(file)] = f"{folder}/{name}"

    def finalize(self, *_: object) -> None:
        """Delete the temporary file."""
        self._scratch.cleanup()


def _ask_git() -> str:
    """Return the commit of a clone whose references only Git can read (reftable), or ""."""
    if (git := shutil.which("git")) is None:
        return ""
    command = [git, f"--git-dir={ROOT / '.git'}", "rev-parse", "--verify", "--quiet", "HEAD"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()  # noqa: S603
