"""The files and commands of the tutorial on Python and JavaScript workloads, as printed."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S

PAGE = Page("python-workload.md")


def run_script(script: str, folder: Path) -> subprocess.CompletedProcess[str]:
    """Run a shell script in a folder, with this virtual environment activated."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("ROOST_")}
    env |= {"PATH": f"{Path(sys.executable).parent}:{env['PATH']}", "VIRTUAL_ENV": sys.prefix}
    return subprocess.run(
        ["bash", "-ec", script],
        cwd=folder,
        env=env,
        capture_output=True,
        text=True,
        timeout=5 * DEADLINE_S,
        check=False,
    )


def build(language: str, folder: Path) -> Path:
    """Build the tutorial's `python` or `javascript` workload in a folder, and return its file."""
    for name, text in PAGE.files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    script = PAGE.commands.get(f"install {language}", "") + PAGE.commands[f"build {language}"]
    result = run_script(script, folder)
    assert result.returncode == 0, result.stdout + result.stderr
    return folder / "app.wasm"
