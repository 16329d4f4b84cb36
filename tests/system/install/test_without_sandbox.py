"""`make test` asks for Python alone, and many machines have no bubblewrap."""

import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.uv import ROOT

pytestmark = [pytest.mark.thorough, pytest.mark.slow, pytest.mark.system]


def test_quick_proplet_tests_pass_without_bubblewrap(tmp_path: Path) -> None:
    """Regression: 74 tests failed when run as root without a sandbox."""
    for folder in map(Path, os.environ["PATH"].split(os.pathsep)):
        for command in folder.glob("*"):
            with suppress(FileExistsError):
                (tmp_path / command.name).symlink_to(command)
    (tmp_path / "bwrap").unlink(missing_ok=True)
    which = ("--part", "quick", "tests/proplet", "tests/system/cli/test_smoke.py")
    ran = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "--no-skips", *which],
        cwd=ROOT,
        env={**os.environ, "PATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 0, ran.stdout
