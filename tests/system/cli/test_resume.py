"""A real experiment that was stopped in mid-round and then failed ends like an undisturbed one."""

import os
import sys
from contextlib import closing
from pathlib import Path
from subprocess import DEVNULL

import httpx
import pytest
from roost.client import connect
from safetensors.numpy import load_file

from tests.support.cli import Roost, RunningRoost
from tests.support.processes import Process
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S, wait_until

SCRIPT = """
import threading
from pathlib import Path

import numpy as np
import roost.train as fl

model = {"w": np.zeros(3, np.float32)}
with fl.round(model, samples=4):
    fault = Path("fault").read_text() if model["w"].any() else ""
    if fault == "hang":
        threading.Event().wait()
    assert not fault, fault
    model["w"] += (1 - model["w"]) / 4
    fl.log(loss=0.5)
"""


@pytest.mark.system
def test_stopped_and_failed_experiment_resumes_with_its_optimizer_state(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    """EXP-081, EXP-084, EXP-097."""
    tmp_path.chmod(0o755)
    (tmp_path / "train.py").write_text(SCRIPT)
    fault, at = tmp_path / "fault", running.at
    fault.write_text("hang")
    assert roost("program", "allow", "again", *at, "--", sys.executable, "train.py").code == 0
    request = ["--program", "again", "--on", "proplet-1", "--strategy", "fedavgm", *at]
    roost("experiment", "start", "--id", "again", "--rounds", 2, "--detach", *request)
    with closing(connect(state=running.state.root).experiments("again").watch()) as changes:
        next(change for change in changes if getattr(change, "rounds_completed", 0))
    stopped = roost("experiment", "stop", "again", "--now", *at)
    assert "stopped, 1 of 2 rounds" in stopped.out, stopped
    assert "during round again:0002" in stopped.out

    fault.write_text("the data is missing")
    failed = roost("experiment", "resume", "again", *at)
    assert failed.code == 1
    assert "continue with `roost experiment resume again`" in failed.out
    assert "round again:0002:" not in failed.out

    def is_listed() -> bool:
        problems = connect(state=running.state.root).problems().problems
        return ("experiment_failed", "again") in {(p.code, p.subject) for p in problems}

    wait_until(is_listed, "the failure is a problem")
    assert "the failure is dismissed" in roost("experiment", "stop", "again", *at).err
    wait_until(lambda: not is_listed(), "the problem is dismissed")

    fault.write_text("")
    with httpx.Client(base_url=f"{running.ready['dashboard']}/api/v1/", timeout=DEADLINE_S) as web:
        refused = web.post("experiments/again/resume", json={"rounds": 1})
        assert "already completed 1 round" in refused.text
        assert web.post("experiments/again/resume", json={"rounds": 3}).status_code == 200
    assert roost("experiment", "watch", "again", *at).code == 0
    roost("model", "pull", "latest", "--model", "again", "-o", "resumed.safetensors", *at)
    assert roost("experiment", "start", "--fresh", "--rounds", 3, *request).code == 0
    roost("model", "pull", "latest", "--model", "again", "-o", "undisturbed.safetensors", *at)
    resumed, undisturbed = (
        load_file(tmp_path / f"{name}.safetensors")["w"] for name in ("resumed", "undisturbed")
    )
    assert resumed.tolist() == undisturbed.tolist()


@pytest.mark.system
def test_experiment_continues_without_a_removed_device_as_the_guide_shows(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    """A device dies between two rounds of a run with server momentum (EXP-086, EXP-087)."""
    page, at = Page("../guides/training/removed-devices.md"), running.at
    instance = running.state.read_instance()
    assert instance is not None

    def follow(step: str) -> str:
        """Run a step, and return its output with the guide's names for the other devices."""
        command = page.commands[step].replace("north,south", "proplet-1,proplet-2")
        result = roost(*command.split()[1:], *at, merge=True)
        assert result.code == 0, result
        return result.out.replace("proplet-1,proplet-2", "north,south")

    env = {
        **os.environ,
        "ROOST_BROKER": instance.broker,
        "ROOST_PROPLET_ID": "west",
        "ROOST_STATE_DIR": str(tmp_path / "state"),
        "ROOST_DATA_DIR": str(running.state.mount("proplet-1", "train").parent),
    }
    site = connect(state=running.state.root)

    def west_is(status: str) -> bool:
        return any((d.name, d.status) == ("west", status) for d in site.proplets())

    roost("model", "init", "--model", "gone", "--arch", "mlp", "--layers", "64,10", *at)
    request = ["--model", "gone", "--on", "proplet-1,proplet-2,west", "--strategy", "fedavgm"]
    with Process([sys.executable, "-m", "roost.proplet"], env=env, stderr=DEVNULL) as west:
        try:
            wait_until(lambda: west_is("online"), "west is online")
            started = roost("experiment", "start", "--id", "gone", "--rounds", 1, *request, *at)
        finally:
            west.kill()
    assert started.code == 0, started
    wait_until(lambda: west_is("offline"), "west is offline")
    assert roost("experiment", "resume", "gone", "--rounds", 4, "--detach", *at).code == 0
    wait_until(lambda: roost("task", "show", "gone:0002:west", *at).out, "west has a task")

    page.check("remove device", follow("remove device"))
    failed = roost("experiment", "watch", "gone", *at)
    assert failed.code == 1
    assert failed.out.count("roost experiment resume gone") == 1, failed
    assert "proplet_removed" in roost("task", "show", "gone:0002:west", *at).out
    assert "--on proplet-1,proplet-2" in roost("experiment", "resume", "gone", *at).err
    page.check("resume without device", follow("resume without device"))
    outcomes = [row["outcome"] for row in site.experiments("gone").rows()]
    assert outcomes == ["completed", "failed", "completed", "completed", "completed"]
    assert site.rounds.outcome("gone:0003").strategy_resumed
