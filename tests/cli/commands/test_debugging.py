"""Debugging a round with `roost try --debug`, and a failed task with `roost task replay`."""

import os
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.proplet.runtimes.program.run_as_user import login_name
from roost.site.state_dir import StateDir

from tests.support.cli import CommandResult, up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

SCRIPT = """
import numpy as np
import roost.train as fl

x = fl.shard(np.arange(9))
model = {"w": np.zeros(1), "head": np.zeros(1)}
with fl.round(model, samples=len(x), keep="head"):
    if fl.settings.get("stop"):
        breakpoint()
    model["w"] += 1
    model["head"] += 10
    assert fl.version() != fl.settings.get("fail_at"), "planted"
"""
INSPECT = "p 'state', model['w'].item(), model['head'].item(), len(x), fl.settings['lr']\nc\n"


def run(
    folder: Path, *args: object, typed: str = "", **env: str
) -> subprocess.CompletedProcess[str]:
    """Run a Python module with the given input for the debugger."""
    return subprocess.run(
        [sys.executable, "-m", *map(str, args)],
        cwd=folder,
        env={**os.environ, **env},
        input=typed,
        capture_output=True,
        text=True,
        timeout=2 * DEADLINE_S,
        check=False,
    )


def read_env_file(file: Path) -> dict[str, str]:
    """Parse a `.env` file."""
    return dict(word.split("=", 1) for word in shlex.split(file.read_text()))


@pytest.mark.system
def test_breakpoint_sees_the_rounds_model_shard_and_settings(tmp_path: Path) -> None:
    """An IDE can then repeat the task from the same device-local tensors (PROG-082, PROG-083)."""
    (tmp_path / "train.py").write_text(SCRIPT)
    options = ("--devices", 3, "--hyperparams", '{"stop": true, "lr": 0.5}')
    target = ("--debug-round", 3, "--debug-device", 2)
    done = run(tmp_path, "roost.cli", "try", "train.py", *options, *target, typed=INSPECT)
    assert done.returncode == 0, done.stderr
    assert "debugging round 3 on proplet-2" in done.stderr
    assert "(Pdb) ('state', 2.0, 20.0, 3, 0.5)" in done.stdout
    env = read_env_file(tmp_path / ".roost/try/debug/task.env")
    again = run(tmp_path, "roost.train", "train.py", typed=INSPECT, **env)
    assert "(Pdb) ('state', 2.0, 20.0, 3, 0.5)" in again.stdout, again.stderr


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.thorough
def test_an_earlier_failure_is_debugged_post_mortem(tmp_path: Path) -> None:
    """PROG-082, PROG-083."""
    (tmp_path / "train.py").write_text(SCRIPT)
    options = ("--devices", 1, "--hyperparams", '{"fail_at": 1, "lr": 0.5}', "--debug-round", 5)
    done = run(tmp_path, "roost.cli", "try", "train.py", *options, typed=INSPECT)
    assert done.returncode == 1
    assert "task try:0002:proplet-1 failed before round 5" in done.stderr
    assert "(Pdb) ('state', 2.0, 20.0, 9, 0.5)" in done.stdout


@pytest.mark.system
@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--debug-device", 5), "at most --devices (4), got 5"),
        (("--devices", 900, "--per-round", 1, "--debug-device", 5), "device 5 is not sampled"),
    ],
)
def test_out_of_range_debug_target_is_rejected(
    roost: Callable[..., CommandResult], tmp_path: Path, options: tuple[object, ...], message: str
) -> None:
    (tmp_path / "train.py").write_text(SCRIPT)
    done = roost("try", tmp_path / "train.py", *options, "--state", tmp_path / "state")
    assert done.code == 2
    assert message in done.err


@pytest.mark.system
@pytest.mark.slow
def test_owner_replays_a_failed_task(
    roost: Callable[..., CommandResult], state: StateDir, tmp_path: Path
) -> None:
    """The replay needs no site and uses the currently allowed programs (PROG-080, PROG-081)."""
    (script := tmp_path / "train.py").write_text(SCRIPT)
    at = ("--state", state.root)
    assert "no failed task is stored" in roost("task", "replay", *at).err
    command = ("--user", login_name(), "--", sys.executable, "-m", "roost.train", script)
    assert roost("program", "allow", "train", *at, *command).code == 0
    with up(state, "--proplets", 1, "--port", free_port(), "--dashboard-port", "off"):
        options = ("--program", "train", "--id", "e", "--hyperparams", '{"fail_at": 1, "lr": 0.5}')
        assert roost("experiment", "start", *options, *at).code == 1
    expected = "(Pdb) ('state', 2.0, 20.0, 9, 0.5)"
    done = run(tmp_path, "roost.cli", "task", "replay", *at, typed=INSPECT)
    assert done.returncode == 1
    assert "replaying e:0002:proplet-1" in done.stderr
    assert expected in done.stdout, done.stderr
    exported = roost("task", "replay", "e:0002:proplet-1", "--export", tmp_path / "ide", *at)
    assert exported.code == 0, exported.err
    env = read_env_file(tmp_path / "ide/task.env")
    assert expected in run(tmp_path, "roost.train", script, typed=INSPECT, **env).stdout
    assert "stored: e:0002:proplet-1" in roost("task", "replay", "other", *at).err
    assert roost("program", "remove", "train", *at).code == 0
    assert "is not allowed on this device" in roost("task", "replay", *at).err
