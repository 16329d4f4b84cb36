"""The launcher must work when the installed release's dependencies do not."""

import subprocess
import sys

SCRIPT = """
import runpy, sys
from roost.updater import launch
before = set(sys.modules)
launch.launch = lambda: sys.exit(print(*sorted(set(sys.modules) - before)))
runpy.run_module("roost.proplet", run_name="__main__")
"""


def test_the_proplet_imports_nothing_else_before_the_launcher_runs():
    result = subprocess.run(
        [sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=True
    )
    packages = sys.stdlib_module_names
    imported = {name for name in result.stdout.split() if name.partition(".")[0] not in packages}
    assert imported == {"roost.proplet"}
