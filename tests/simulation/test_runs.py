"""Stored runs: resuming, comparing, exporting and the disk bound."""

import json
import os
import shutil
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.client.errors import NotFound, RoostError, UsageError
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.simulation import compare, load_runs, simulate
from roost.simulation.driver.bus import MessageBus
from roost.simulation.driver.clock import RunClock
from roost.simulation.runs.locks import lock_run
from roost.simulation.runs.record import RunJournal
from roost.simulation.runs.retention import enforce_disk_bound

from tests.support.cli import CommandResult
from tests.support.processes import Process
from tests.support.waiting import wait_until

pytestmark = pytest.mark.usefixtures("in_tmp_path")

STEP = """
import numpy as np
import roost.train as fl
from helper import STEP

model = {"w": np.zeros(1)}
fl.evaluate(lambda: {"loss": float(model["w"][0])}, samples=1)
with fl.round(model, samples=1):
    model["w"] += STEP * fl.settings.get("lr", 1) + fl.settings.get("seed", 0)
"""
STATEFUL = """
import os, signal
from pathlib import Path
import numpy as np
import roost.train as fl

model, file = {"w": np.zeros(40, np.float32), "head": np.zeros(1)}, Path("count")
with fl.round(model, samples=1, keep="head"):
    file.write_text(file.read_text() + "x" if file.exists() else "x")
    model["head"] += 1
    model["w"] += np.random.rand(40) * model["head"] * len(file.read_text())
    if (fl.round_number(), fl.partition()[0]) == (3, 2) and "STOP_CACHE" in os.environ:
        Path(os.environ["STOP_CACHE"], "reached").touch()
        signal.pause()
"""


@pytest.fixture
def script() -> str:
    """Write a script with a helper module, and return its name."""
    Path("helper.py").write_text("STEP = 1")
    Path("step.py").write_text(STEP)
    return "step.py"


@pytest.mark.system
@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGKILL], ids=["ctrl-c", "kill"])
def test_interrupted_run_resumes_to_the_same_tensors(
    roost: Callable[..., CommandResult], tmp_path: Path, how: int
) -> None:
    """PROG-092: momentum, personal layers, residuals and each device's files are restored."""
    Path("train.py").write_text(STATEFUL)
    (stop := tmp_path / "stop").mkdir()
    line = "train.py --devices 3 --rounds 4 --workers 1 --strategy fedavgm --update-type topk:0.2"
    options = [*line.split(), "--state", ".roost"]
    command = [sys.executable, "-m", "roost.cli", "try", *options]
    with Process(command, env={**os.environ, "STOP_CACHE": str(stop)}) as process:
        try:
            wait_until((stop / "reached").exists, "round 3 begins")
            assert "is running in" in roost("try", *options).err
            assert roost("try", "--name", "straight", *options).code == 0
            assert [run.status for run in load_runs()] == ["running", "finished"]
        finally:
            process.send_signal(how)
    assert load_runs()[0].status == "interrupted"
    resumed = roost("try", "--resume", "--json", *options)
    assert [event["round"] for event in resumed.json if "round" in event] == [3, 4], resumed.err
    first, straight = load_runs()
    assert first.model["w"].tobytes() == straight.model["w"].tobytes()
    assert [row["updates"] for row in first.history] == [3] * 4


@pytest.mark.system
def test_run_resumes_if_it_stopped_just_before_a_round(
    script: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The repeated start request once reached the workers but not the coordinator (PROG-092)."""
    publish = MessageBus.publish

    def crash(bus: MessageBus, message: Publish) -> None:
        if message.topic == "fl/rounds/start" and b"try:0002" in message.payload:
            raise SystemExit("crashed")
        publish(bus, message)

    with monkeypatch.context() as patch:
        patch.setattr(MessageBus, "publish", crash)
        with pytest.raises(RoostError, match="the simulation stopped: crashed"):
            simulate(script, devices=1, rounds=2, name="a", timeout_s=60)
    assert simulate(script, devices=1, rounds=2, name="a", timeout_s=60).model["w"] == 2


@pytest.mark.system
def test_rejected_run_frees_its_name(script: str) -> None:
    """Multi-Krum needs five updates, and used to be rejected with any number of devices."""
    with pytest.raises(RoostError, match="needs at least 5 updates"):
        simulate(script, devices=2, rounds=1, strategy="multikrum", name="a")
    assert simulate(script, devices=5, rounds=1, strategy="multikrum", name="a").model["w"] == 1


@pytest.mark.system
def test_run_keeps_its_sources_and_refuses_changes(script: str) -> None:
    """PROG-091, PROG-092."""

    def edit(_outcome: object) -> None:
        Path("helper.py").write_text("STEP = 100")

    run = simulate(script, devices=1, rounds=6, name="a", on_round=edit)
    assert run.model["w"] == 6
    with pytest.raises(UsageError, match=r"rounds was 6 and is now 5; helper\.py has changed"):
        simulate(script, devices=1, rounds=5, name="a")
    shutil.copy(run.script.with_name("helper.py"), ".")
    assert simulate(script, devices=1, rounds=6, name="a") == run


@pytest.mark.system
def test_runs_are_kept_compared_and_exported(
    roost: Callable[..., CommandResult], script: str
) -> None:
    """PROG-090."""
    at = ("--state", ".roost")
    assert "no such run to resume" in roost("try", "--resume", script, *at).err
    for lr in (1, 2):
        options = ("--devices", 1, "--rounds", 2, "--hyperparams", json.dumps({"lr": lr}))
        assert roost("try", "--seeds", 2, script, *options, *at).code == 0
    listed = roost("simulation", "list", "--json", *at).json
    assert [row["round"] for row in listed] == [2] * 4
    rows = roost("simulation", "compare", "--picture", "curves.svg", "--json", *at).json
    assert [(row["configuration"], row["seeds"], row["mean"]) for row in rows] == [
        ("lr=1", 2, 3),
        ("lr=2", 2, 5),
    ]
    assert "lr=2" in Path("curves.svg").read_text()
    assert roost("simulation", "export", listed[0]["name"], "--csv", "a.csv", *at).code == 0
    assert len(Path("a.csv").read_text().splitlines()) == 3
    assert load_runs()[0].model["w"] == 2
    with pytest.raises(UsageError, match="Their metrics: loss"):
        compare(load_runs(), "los")


@pytest.mark.system
@pytest.mark.thorough
def test_long_run_keeps_its_whole_curve(roost: Callable[..., CommandResult], script: str) -> None:
    """The coordinator retains only 2,000 rounds."""
    Path(script).write_text(STEP + "fl.cache")
    assert roost("try", script, "--devices", 1, "--rounds", 2100, "--state", ".roost").code == 0
    assert [row["loss"] for row in load_runs()[0].history] == list(range(1, 2101))


def test_killed_deletion_does_not_block_the_next_one() -> None:
    for folder in ("work/inner", "work.gone-0/inner"):
        Path("run", folder).mkdir(parents=True)
    remove_tree(Path("run/work"))
    assert not any(Path("run").iterdir())


def test_disk_bound_spares_running_and_recent_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    """PROG-093."""
    root, now, notes = Path(".roost/runs").absolute(), 100_000, list[str]()
    for name, at in {"running": 1, "old": 2, "recent": now - 60, "newest": now}.items():
        (root / name).mkdir(parents=True)
        (root / name / "model").write_bytes(bytes(100_000))
        RunJournal(root / name).update(name=name, status="finished", model="model")
        os.utime(root / name / "run.json", (at, at))
    monkeypatch.setenv("ROOST_RUNS_GB", "0.00005")
    with lock_run(root / "running"):
        enforce_disk_bound(root, now, notes.append)
    assert {file.parent.name for file in root.glob("*/model")} == {"running", "recent", "newest"}
    assert len(notes) == 1
    with pytest.raises(NotFound, match="ROOST_RUNS_GB"):
        _ = load_runs("old")[0].model
    monkeypatch.setenv("ROOST_RUNS_GB", "1e-9")
    enforce_disk_bound(root, now * 2, notes.append)
    assert [run.name for run in load_runs()] == ["newest"]


def test_interruption_does_not_count_towards_a_round_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """PROG-092."""
    times = iter([0, 0, 3000, 90_000, 90_000])
    monkeypatch.setattr("roost.simulation.driver.clock.monotonic", lambda: next(times))
    clock = RunClock(Path("clock"))
    start, clock.is_training = clock(), True
    assert clock() == start + 3000
    assert RunClock(Path("clock"))() == pytest.approx(start + 1, abs=0.01)
