"""`roost try` with more devices than workers."""

import json
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import psutil
import pytest
from roost.proplet.runtimes.program.run_as_user import login_name
from roost.site.state_dir import StateDir
from roost.train.weights.model_files import read_model

from tests.support.cli import CommandResult, up
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system

STATEFUL = """
import random
import numpy as np
import roost.train as fl

np.leaked = getattr(np, "leaked", 0) + 1  # state in a preloaded library
x = fl.shard(np.arange(60.0), labels=np.arange(60) % 3)
noise, momentum = np.random.rand() + random.random(), 0.0
model = {"w": np.random.rand(2), "head": np.zeros(1)}
fl.evaluate(lambda: {"loss": float(model["w"].sum())}, samples=1)
for _ in fl.rounds(model, samples=len(x), keep="head"):
    momentum += 1
    model["head"] += x.mean()
    model["w"] += np.leaked + noise + momentum + model["head"] + np.random.rand(2)
"""


def roost_try(folder: Path, script: str, *options: object) -> list[dict[str, Any]]:
    """Run a script successfully, and return the command's events."""
    (folder / "train.py").write_text(script)
    command = [sys.executable, "-m", "roost.cli", "try", "train.py", "--json", *map(str, options)]
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=2 * DEADLINE_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


@pytest.mark.slow
def test_pooled_simulation_matches_separate_devices(
    roost: Callable[..., CommandResult], state: StateDir, tmp_path: Path
) -> None:
    """PROG-070, PROG-071: globals, optimizer state and random state reach no other device."""
    sampling = ("--per-round", 2, "--rounds", 3)
    roost_try(tmp_path, STATEFUL, "--devices", 3, "--workers", 1, "--no-stay", *sampling, "-o", "a")
    at, script = ("--state", state.root), tmp_path / "train.py"
    command = ("--user", login_name(), "--", sys.executable, "-m", "roost.train", script)
    assert roost("program", "allow", "train", *at, *command).code == 0
    with up(state, "--proplets", 3, "--port", free_port(), "--dashboard-port", "off"):
        options = ("--program", "train", "--id", "try", "--tensorboard", tmp_path / "runs")
        done = roost("experiment", "start", *options, *sampling, *at)
        assert done.code == 0, done.out + done.err
        (events,) = (tmp_path / "runs/try").iterdir()
        assert events.read_bytes().count(b"loss") == 3
        assert roost("model", "pull", "--model", "train", "-o", tmp_path / "b", *at).code == 0
    assert read_model(tmp_path / "a")["w"].tobytes() == read_model(tmp_path / "b")["w"].tobytes()


COUNTER = """
from pathlib import Path
import numpy as np
import roost.train as fl

mine, rounds, file = fl.shard(np.arange(3))[0], 0, Path("count")
model = {"w": np.zeros((2, 3))}
for _ in fl.rounds(model, samples=1):
    rounds += 1
    file.write_text(file.read_text() + "x" if file.exists() else "x")
    model["w"][:] = 0
    model["w"][:, mine] = 3 * rounds, 3 * len(file.read_text())
"""


@pytest.mark.parametrize(("options", "variable"), [((), 3), (("--no-stay",), 1)])
def test_variables_persist_only_in_a_small_simulation(
    tmp_path: Path, options: tuple[str, ...], variable: int
) -> None:
    """Files persist per device in both modes, even on a single worker (PROG-071, PROG-072)."""
    roost_try(tmp_path, COUNTER, "--devices", 3, "--workers", 1, "--rounds", 3, "-o", "m", *options)
    variables, files = read_model(tmp_path / "m")["w"]
    assert np.allclose(variables, variable)
    assert np.allclose(files, 3)


THREADED = """
import threading
import time

threading.Thread(target=time.sleep, args=(600,), daemon=True).start()
"""
SECURE = """
import background
import numpy as np
import roost.train as fl

model = {"w": np.zeros(1)}
with fl.round(model, samples=1):
    model["w"] += fl.shard(np.arange(3.0))
"""


@pytest.mark.slow
def test_secure_aggregation_works_with_a_library_that_cannot_be_forked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PROG-071: each task gets a new interpreter, as on macOS, and each device its own keys."""
    for name in ("libraries", "project"):
        (tmp_path / name).mkdir()
    (tmp_path / "libraries/background.py").write_text(THREADED)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "libraries"))
    script = SECURE + "import threading\nassert threading.active_count() == 2\n"
    options = ("--devices", 3, "--workers", 1, "--rounds", 2, "--update-type", "sum", "-o", "m")
    roost_try(tmp_path / "project", script, *options)
    assert read_model(tmp_path / "project/m")["w"] == pytest.approx(2, abs=1e-3)


@pytest.mark.slow
@pytest.mark.thorough
def test_seeds_differ_and_are_summarized(tmp_path: Path) -> None:
    """Each seed has its own model, and the summary has the final evaluations."""
    events = roost_try(
        tmp_path, STATEFUL, "--devices", 2, "--rounds", 1, "--seeds", 2, "-o", "m.st"
    )
    losses = [event["evaluation"]["loss"] for event in events if event["event"] == "round"]
    assert len(set(losses)) == 2
    assert events[-1]["metrics"]["loss"]["values"] == losses
    assert events[-1]["metrics"]["loss"]["std"] == pytest.approx(np.std(losses, ddof=1))
    assert sorted(file.name for file in tmp_path.glob("m*")) == ["m-seed-0.st", "m-seed-1.st"]


HANGING = """
import subprocess
import numpy as np
import roost.train as fl

with fl.round({"w": np.zeros(1)}, samples=1):
    if fl.version():
        subprocess.run(["sleep", "600"])
"""


@pytest.mark.slow
def test_killing_the_command_terminates_all_descendants(tmp_path: Path) -> None:
    """PROG-074."""
    (tmp_path / "train.py").write_text(HANGING)
    command = [sys.executable, "-m", "roost.cli", "try", "train.py", "--devices", "1"]
    with Process(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as started:
        process = psutil.Process(started.pid)
        try:
            wait_until(lambda: is_sleeping(process), "the script starts `sleep`")
            descendants = process.children(recursive=True)
        finally:
            process.kill()
    wait_until(lambda: not any(map(is_alive, descendants)), "all its processes have ended")


def is_sleeping(process: psutil.Process) -> bool:
    """Return whether a descendant of a process is `sleep`."""
    with suppress(psutil.NoSuchProcess):
        return any(child.name() == "sleep" for child in process.children(recursive=True))
    return False


def is_alive(process: psutil.Process) -> bool:
    """Return whether a process exists and is not a zombie."""
    with suppress(psutil.NoSuchProcess):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False


TUNED = """
import numpy as np
import roost.train as fl

model = {"w": np.zeros(1)}
fl.evaluate(lambda: {"loss": float(abs(model["w"][0] - 2))}, samples=10)
with fl.round(model, samples=1):
    model["w"] += fl.settings.get("lr", 0)
"""


@pytest.mark.slow
def test_tune_simulates_its_own_devices(
    roost: Callable[..., CommandResult], tmp_path: Path
) -> None:
    """PROG-072: no site is running."""
    (script := tmp_path / "train.py").write_text(TUNED)
    options = ("--devices", 120, "--per-round", 2, "--rounds", 2, "--vary", "lr=0.1,1")
    files = ("--state", tmp_path / "state", "--picture", tmp_path / "tune.svg")
    done = roost("tune", script, *options, *files, "--json")
    assert done.code == 0, done.out + done.err
    assert done.json[-1]["best"] == {"lr": "1"}
    assert "--devices needs a script" in roost("tune", *options).err
    assert "cannot combine --model" in roost("tune", script, "--model", "other", *files).err
