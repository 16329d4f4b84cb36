"""Somebody with a PyTorch script installs Roost, adds two lines, and sees the script learn."""

import os
import re
import subprocess
import sys
import sysconfig
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.support.uv import ROOT, uv

pytestmark = [pytest.mark.slow, pytest.mark.system]

FIVE_MINUTES_S = 300


@pytest.mark.thorough
@pytest.mark.skipif(
    find_spec("torch") is None,
    reason="SKIPPED LOUDLY: PyTorch is not installed here; `make torch` does it",
)
def test_script_with_two_added_lines_trains_on_a_fresh_install(place: Path, wheel: Path) -> None:
    environment, folder = place / "own", place / "work"
    uv(["venv", "--python", sys.executable, environment])
    uv(["pip", "install", "--python", environment / "bin/python", wheel])
    # The person has PyTorch already: here it is that of these tests, behind all that was installed.
    [packages] = environment.glob("lib/python*/site-packages")
    (packages / "torch.pth").write_text(sysconfig.get_path("platlib") + "\n")
    folder.mkdir()
    script = (ROOT / "examples/pytorch/digits.py").read_text()
    for before, after in (
        ("import torch\n", "import roost.train as fl\nimport torch\n"),
        (
            "\nfit(model, train_set)\n",
            "\nwith fl.round(model, samples=len(train_set)):\n    fit(model, train_set)\n",
        ),
    ):
        assert before in script
        script = script.replace(before, after, 1)
    (folder / "digits.py").write_text(script)
    done = subprocess.run(
        ["roost", "try", "digits.py", "--devices", "2", "--rounds", "3"],
        env={"HOME": str(folder), "PATH": f"{environment / 'bin'}:{os.environ['PATH']}"},
        cwd=folder,
        timeout=FIVE_MINUTES_S,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    accuracies = [float(each) for each in re.findall(r"accuracy ([0-9.]+)%", done.stdout)]
    assert len(accuracies) == 3
    assert accuracies == sorted(accuracies)
    assert accuracies[-1] > 85
