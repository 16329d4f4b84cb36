"""A script without the two lines is told so before it trains."""

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from .device import ScriptTask, environment

TRAINS = "print('trained')\n"
JOINS = "import roost.train as fl\ndef learn():\n    with fl.round({}, samples=1): pass\n"


def run(folder: Path, text: str, **files: str) -> subprocess.CompletedProcess[str]:
    """Run a script beside other files, in a round."""
    for name, more in files.items():
        (folder / f"{name}.py").write_text(more)
    (folder / "train.py").write_text(text)
    given = ScriptTask(folder / "t", {"w": np.zeros(2, np.float32)})
    return subprocess.run(
        [sys.executable, "-m", "roost.train", folder / "train.py"],
        env=environment(given),
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("text", "files"),
    [
        (f'"""How it was before roost.train."""\n{TRAINS}', {}),
        (f"import roost.train as fl\n{TRAINS}", {}),
        (f"import numpy, other\n{TRAINS}", {"other": "x = 1", "unused": JOINS}),
    ],
)
def test_script_that_never_joins_a_round_fails_before_training(
    tmp_path: Path, text: str, files: dict[str, str]
) -> None:
    done = run(tmp_path, text, **files)
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.startswith("train.py never joins the round")
    assert done.stderr.endswith("`with fl.round(model, samples=n):`\n")


@pytest.mark.parametrize(
    ("text", "files"),
    [
        ("def main():\n    from other import learn\n", {"other": JOINS}),
        ("import other\n", {"other": "from deep import *", "deep": JOINS}),
        ("import importlib\nimportlib.import_module('numpy')\n", {}),
        ("import os\nos.environ.get('ROOST_OUT')\n", {}),
    ],
)
def test_script_that_may_join_indirectly_is_run(
    tmp_path: Path, text: str, files: dict[str, str]
) -> None:
    done = run(tmp_path, text + TRAINS, **files)
    assert done.returncode == 0, done.stderr
    assert "trained" in done.stdout
    assert "without submitting an update" in done.stderr
