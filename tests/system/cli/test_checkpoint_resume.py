"""`kill -9` in a real round: the training goes on from its checkpoint (GUEST-070, GUEST-071)."""

import json
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

import pytest
from roost.simulation.digits_data import partition_digits
from roost.site.state_dir import StateDir

from tests.support.cli import Roost, RunningRoost, kill_and_wait, up
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.slow]
Found = TypeVar("Found")

SCRIPT = """
import os, pathlib, signal
import numpy as np
import roost.train as fl

params = {"w": np.zeros(3, np.float32)}
with fl.round(params, samples=5):
    for epoch in fl.epochs(6):
        params["w"] += np.random.rand(3)
        mark = pathlib.Path(os.environ["ROOST_CHECKPOINT"], f"was-in-{epoch}")
        if "killed" in fl.settings and epoch in (2, 4) and not mark.exists():
            assert not mark.with_name("was-in-4").exists()
            mark.touch()
            os.kill(os.getpid(), 9) if epoch == 2 else signal.pause()
"""


@pytest.fixture
def site(state: StateDir) -> Iterator[RunningRoost]:
    """Return a Roost with one proplet, which it starts again when it is killed."""
    partition_digits(state, ["proplet-1"], 0)
    with up(state, "--proplets", 1, "--port", free_port(), "--dashboard-port", "off") as ready:
        yield RunningRoost(state, ready)


def awaited(find: Callable[[], Found | None]) -> Found:
    """Return what is found, as soon as it is."""

    def find_if_readable() -> Found | None:
        with suppress(OSError):  # files and processes come and go
            return find()
        return None

    return wait_until(find_if_readable, "the script reaches its next step", max_pause_s=0.005)


def holder(parent: int, folder: Path) -> int | None:
    """Return the process below another one that has a folder open."""
    for listed in Path(f"/proc/{parent}/task").glob("*/children"):
        for child in map(int, listed.read_text().split()):
            if any(each.readlink() == folder for each in Path(f"/proc/{child}/fd").iterdir()):
                return child
            if found := holder(child, folder):
                return found
    return None


def made(roost: Roost, site: RunningRoost, name: str) -> tuple[str, Any]:
    """Wait for a round; return the digest of its model, and whether its task was resumed."""
    answer = roost("round", "watch", name, "--json", *site.at)
    assert answer.code == 0, answer.out + answer.err
    shown = roost("task", "show", f"{name}:proplet-1", "--json", *site.at).json[0]
    assert not list(site.state.root.rglob("checkpoint*"))
    return answer.json[-1]["model_digest"], shown["usage"].get("resumed")


def test_guest_resumes_to_the_same_model_after_guest_and_proplet_kills(
    roost: Roost, site: RunningRoost
) -> None:
    assert roost("model", "init", "--arch", "mlp", "--layers", "64,64,10", *site.at).code == 0
    settings = json.dumps({"epochs": 500, "momentum": 0.5, "seed": 1, "checkpoint_s": 0.1})
    start = (
        "round",
        "start",
        "--model",
        "fl/models/global_model_v0",
        "--hyperparams",
        settings,
        "--detach",
        *site.at,
    )
    assert roost(*start, "--id", "killed").code == 0
    proplet = site.ready["pids"]["proplet-1"]
    saved = awaited(lambda: next(site.state.root.rglob("checkpoint-*/training"), None))
    kill_and_wait(awaited(lambda: holder(proplet, saved.parent)))
    before = saved.read_bytes()
    awaited(lambda: saved.read_bytes() != before)
    kill_and_wait(proplet)
    digest, resumed = made(roost, site, "killed")
    assert resumed
    assert roost(*start, "--id", "calm").code == 0
    assert made(roost, site, "calm") == (digest, None)


@pytest.mark.thorough
def test_script_resumes_to_the_same_model_after_script_and_proplet_kills(
    roost: Roost, site: RunningRoost, tmp_path: Path
) -> None:
    (tmp_path / "train.py").write_text(SCRIPT)
    tmp_path.chmod(0o755)  # under root it runs as a user of its own
    command = (sys.executable, "-m", "roost.train", "train.py")
    assert roost("program", "allow", "steps", "--stay", *site.at, "--", *command).code == 0
    awaited(lambda: "steps" in roost("device", "list", *site.at).out)
    start = ("round", "start", "--program", "steps", "--detach", *site.at, "--hyperparams")
    settings = {"seed": 1, "checkpoint_s": 0}
    assert roost(*start, json.dumps(settings), "--id", "calm").code == 0
    digest, _ = made(roost, site, "calm")
    again = ("--id", "killed", "--model", "fl/models/steps_v0")
    assert roost(*start, json.dumps({**settings, "killed": 1}), *again).code == 0
    awaited(lambda: next(site.state.root.rglob("was-in-4"), None))
    kill_and_wait(site.ready["pids"]["proplet-1"])
    assert made(roost, site, "killed") == (digest, True)
