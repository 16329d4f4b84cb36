"""A supervised service never imports modules of two releases."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from roost.chassis import upgrade_guard

SERVICE = """
import pathlib, sys
from roost.chassis import upgrade_guard

upgrade_guard.exit_on_import_after_upgrade(75)
pathlib.Path(upgrade_guard.__file__).with_name(sys.argv[1]).write_text("# changed")
import roost.chassis.import_gc
"""


@pytest.mark.parametrize(
    ("changed", "is_supervised", "exit_code"),
    [
        ("version.py", True, 75),
        ("commit.txt", True, 75),
        ("notes", True, 0),
        ("version.py", False, 0),
    ],
)
def test_import_after_an_upgrade_requests_a_restart(tmp_path, changed, is_supervised, exit_code):
    shutil.copytree(Path(upgrade_guard.__file__).parent, tmp_path / "roost/chassis")
    env = {**os.environ, "PYTHONPATH": str(tmp_path)}
    env[upgrade_guard.SUPERVISOR_PID] = str(os.getpid() if is_supervised else 0)
    assert subprocess.call([sys.executable, "-c", SERVICE, changed], env=env) == exit_code
