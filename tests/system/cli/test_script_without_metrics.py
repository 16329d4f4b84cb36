"""A training script that tells no numbers, in rounds on real devices."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.support.cli import Roost, RunningRoost

SCRIPT = """
import numpy as np
import roost.train as fl

model = {"w": np.zeros(3, np.float32)}
with fl.round(model, samples=4):
    model["w"] += 1
    LOG
"""


@pytest.mark.system
@pytest.mark.parametrize("log", ["print('done')", "fl.log(loss=0.5)"])
def test_fl_log_hint_appears_only_when_script_reports_no_metrics(
    log: str, running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    tmp_path.chmod(0o755)
    (tmp_path / "train.py").write_text(SCRIPT.replace("LOG", log))
    name = f"quiet-{log[:2]}"
    allow = ["program", "allow", name, *running.at, "--", sys.executable, "train.py"]
    assert roost(*allow).code == 0
    order = ["--program", name, "--rounds", 1, "--on", "proplet-1"]
    done = roost("experiment", "start", *order, *running.at)
    assert done.code == 0, done
    assert ("`fl.log(loss=…)`" in done.err) == ("print" in log), done
