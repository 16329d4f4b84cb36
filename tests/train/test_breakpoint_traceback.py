"""The error of a script that reaches a breakpoint in a task, which has no terminal."""

import os
import subprocess
import sys
from pathlib import Path

SCRIPT = """\
from roost.train.tracebacks import install_traceback_hooks

def train():
    breakpoint()
    print("finished")

install_traceback_hooks()
train()
"""


def test_traceback_ends_in_the_script_and_names_the_fix(tmp_path: Path) -> None:
    script = tmp_path / "train.py"
    script.write_text(SCRIPT)
    done = subprocess.run(
        [sys.executable, script],
        env={**os.environ, "PYTHONBREAKPOINT": ""},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    frames = [line.split()[-1] for line in done.stderr.splitlines() if line.startswith("  File ")]
    assert frames == ["<module>", "train"], done.stderr
    assert "use `roost try --debug`" in done.stderr
