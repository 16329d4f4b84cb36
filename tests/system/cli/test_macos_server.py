"""`roost demo`, `roost try` and `roost up` on emulated macOS."""

import json
from pathlib import Path

import psutil
import pytest

from tests.support.platform_commands import run_on, running_on
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

SCRIPT = """
import numpy as np
import roost.train as fl

model = {"w": np.zeros(3)}
with fl.round(model, samples=4):
    model["w"] += 1
open("best.txt", "w").close()
"""


def test_demo_trains_with_the_embedded_broker(tmp_path: Path) -> None:
    how = ("--rounds", 3, "--proplets", 2, "--port", free_port(), "--broker", "embedded")
    ended = run_on("darwin", "demo", *how, "--json", cwd=tmp_path)
    last = json.loads(ended.stdout.splitlines()[-1])
    assert last.get("model") == "fl/models/global_model_v3", ended
    assert last["accuracy"] > 0.8


def test_try_runs_a_script_in_copies_of_its_folder(tmp_path: Path) -> None:
    (tmp_path / "ones.py").write_text(SCRIPT)
    ended = run_on("darwin", "try", "ones.py", "--devices", 2, "--rounds", 2, cwd=tmp_path)
    assert ended.returncode == 0, ended
    assert "round  2 of 2   2 of 2 updates" in ended.stdout
    assert not (tmp_path / "best.txt").exists()


def test_child_processes_exit_when_the_supervisor_is_killed(tmp_path: Path) -> None:
    how = ("--proplets", 1, "--port", free_port(), "--dashboard-port", "off")
    with running_on("darwin", "up", *how, cwd=tmp_path) as mac:
        mac.await_line(lambda said: said.get("event") == "ready")
        second = run_on("darwin", "up", *how, "--state", "other", cwd=tmp_path)
        assert f"(pid {mac.process.pid})" in second.stderr, second
        others = psutil.Process(mac.process.pid).children(recursive=True)
        mac.process.kill()
        assert psutil.wait_procs(others, DEADLINE_S)[1] == []
