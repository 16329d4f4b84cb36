"""`roost try`: from a script to a federated run on this machine."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import numpy as np
import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.cli.output import CommandOutput
from roost.cli.simulation.script_runner import _RoundReporter
from roost.cli.wait_with_progress import ExperimentReporter
from roost.client.errors import RoostError, UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.proplet.runtimes.program.overlay_filesystem import (
    overlay_upper_directory,
    unsupported_overlays,
)
from roost.proplet.runtimes.program.run_as_user import login_name
from roost.protocol.round.messages import RoundComplete, RoundStatus
from roost.protocol.round.notices import DeviceFailure, Notice
from roost.protocol.task.state import TaskState, TaskStatus
from roost.simulation import script_output_files
from roost.simulation.config import SimulationConfig
from roost.simulation.python_interpreter import ScriptInterpreter, find_python
from roost.simulation.script_output_files import shared_cache_folders
from roost.site.state_dir import StateDir
from roost.train.weights.model_files import read_model

from tests.support.cli import CommandResult, up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

SCRIPT = """
import os
import numpy as np
import roost.train as fl

x = np.random.default_rng(1).normal(size=(400, 3))
y = x @ [1, 2, 3]
model = {"w": np.zeros(3)}
x, y = fl.shard((x, y))
assert len(x) == 200
assert os.environ["OMP_NUM_THREADS"] == str(max(1, len(os.sched_getaffinity(0)) // 2))

def loss():
    return float(((x @ model["w"] - y) ** 2).mean())

fl.evaluate(lambda: {"loss": loss()}, samples=len(x))
for settings in fl.rounds(model, samples=len(x)):
    for _ in range(5):
        model["w"] -= 0.1 * x.T @ (x @ model["w"] - y) / len(x)
    if loss() < settings.get("until", 0):
        raise RuntimeError("it learned too much")
"""


def roost_try(folder: Path, *options: str) -> subprocess.CompletedProcess[str]:
    """Run it in a folder with the script, as a person does."""
    (folder / "line.py").write_text(SCRIPT)
    return run_try(folder, "line.py", *options)


def run_try(folder: Path, script: str, *options: str) -> subprocess.CompletedProcess[str]:
    """Run a script of a folder on two devices."""
    command = [sys.executable, "-m", "roost.cli", "try", script, "--devices", "2", *options]
    env = {name: value for name, value in os.environ.items() if name != "OMP_NUM_THREADS"}
    return subprocess.run(
        command,
        cwd=folder,
        env=env,
        capture_output=True,
        text=True,
        timeout=2 * DEADLINE_S,
        check=False,
    )


@pytest.mark.system
def test_script_trains_on_simulated_devices_and_saves_the_final_model(tmp_path: Path) -> None:
    options = ("--rounds", "3", "--strategy", "fedavgm:momentum=0.1")
    done = roost_try(tmp_path, *options, "--json", "-o", "last.safetensors")
    assert done.returncode == 0, done.stderr
    events = [json.loads(line) for line in done.stdout.splitlines()]
    rounds = [event for event in events if event["event"] == "round"]
    assert [each["round"] for each in rounds] == [1, 2, 3]
    assert [each["updates"] for each in rounds] == [2, 2, 2]
    losses = [each["evaluation"]["loss"] for each in rounds]
    assert losses == sorted(losses, reverse=True)
    assert losses[-1] < losses[0] / 4
    last = read_model(tmp_path / "last.safetensors")["w"]
    assert abs(last - [1, 2, 3]).max() < 0.8
    assert [*tmp_path.glob("**/coordinator/models/states/*.fedavgm.step")]


CHECKPOINTS = """
import os
import time
from pathlib import Path
import numpy as np
import roost.train as fl

assert os.environ["WANDB_MODE"] == "offline"
mine = fl.shard(np.arange(8.0)).mean()
beside = Path(__file__).parent / "data" / "best.npy"
model = {"w": np.zeros(1)}
with fl.round(model, samples=1):
    model["w"] += mine
    for file in ("best.npy", beside, "/var/tmp/{tmp}.npy"):
        np.save(file, model["w"])
    time.sleep(0.5)
    for file in ("best.npy", beside, "/var/tmp/{tmp}.npy"):
        assert np.load(file) == model["w"], file
    assert np.load(Path("{elsewhere}") / "given.npy") == 1
"""


@pytest.mark.system
def test_script_keeps_its_environment_and_devices_write_separate_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: devices loaded each other's checkpoints; variables and folders were missing."""
    if why := unsupported_overlays([tmp_path], tmp_path):
        pytest.skip(why[tmp_path])
    folder, elsewhere = tmp_path / "mine", tmp_path / "elsewhere"
    for each in (folder / "data", elsewhere):
        each.mkdir(parents=True)
    np.save(elsewhere / "given.npy", 1)
    monkeypatch.setenv("WANDB_MODE", "offline")
    text = CHECKPOINTS.replace("{elsewhere}", str(elsewhere)).replace("{tmp}", tmp_path.name)
    (folder / "saves.py").write_text(text)
    done = run_try(folder, "saves.py", "--rounds", "2")
    assert done.returncode == 0, done.stderr
    assert "round  2 of 2   2 of 2 updates" in done.stdout
    assert "are in .roost/try/written, one folder per device: best.npy, data" in done.stdout
    assert not Path("/var/tmp", f"{tmp_path.name}.npy").exists()
    saved = [np.load(each) for each in folder.glob(".roost/try/written/*/best.npy")]
    assert len(saved) == 2
    assert saved[0] != saved[1]
    assert {each.name for each in folder.iterdir()} == {".roost", "data", "saves.py"}
    assert not (folder / ".roost/try/programs.toml").exists()  # Variables are stored nowhere.


@pytest.mark.system
def test_per_round_samples_trainers_but_all_devices_evaluate(tmp_path: Path) -> None:
    """The sampled devices alone do not represent the other devices' data."""
    done = roost_try(tmp_path, "--rounds", "2", "--per-round", "1", "--json")
    assert done.returncode == 0, done.stderr
    rounds = [event for line in done.stdout.splitlines() if "round" in (event := json.loads(line))]
    assert [(each["round"], each["updates"]) for each in rounds] == [(1, 1), (2, 1)]
    assert [each["evaluation"]["num_samples"] for each in rounds] == [400, 400]


@pytest.mark.system
def test_script_error_is_shown_with_its_traceback(tmp_path: Path) -> None:
    done = roost_try(tmp_path, "--rounds", "9", "--hyperparams", '{"until": 3}')
    assert done.returncode == 1
    assert "round  1 of 9   2 of 2 updates" in done.stdout
    # Both fail in that round, which does not wait for the second one.
    assert re.search(r"line\.py failed on proplet-[12]: ", done.stderr)
    assert 'line.py", line 21, in <module>' in done.stderr
    assert done.stderr.splitlines()[-1] == "RuntimeError: it learned too much"


@pytest.mark.parametrize(
    ("failed", "says"),
    [("c", r"line.py failed on c: failed\nwrong shape"), (None, "the strategy raised")],
)
def test_warning_is_not_reported_as_the_failure_cause(failed: str | None, says: str) -> None:
    ends = {"a": TaskStatus.SUCCEEDED, "b": TaskStatus.CANCELLED, "c": TaskStatus.FAILED}
    verdicts = {"a": "accepted", "b": "missing", "c": "exit_code: wrong shape"}
    if failed is None:
        verdicts = dict.fromkeys(verdicts, "accepted")

    def collect(*topics: str) -> list[ReceivedMessage]:
        found = []
        for topic in topics:
            who = topic.split("/")[1].rpartition(":")[2]
            text = "wrong shape" if who == failed else "UserWarning: old"
            state = TaskState(task_id=f"try:0001:{who}", state=ends[who], stderr_tail=text)
            found.append(ReceivedMessage(topic, state.encode()))
        return found

    complete = RoundComplete(
        round_id="try:0001",
        outcome=RoundStatus.FAILED,
        message="the strategy raised",
        verdicts=verdicts,
        device_failures=tuple(
            DeviceFailure(device=name, round_id="try:0001", kind="failed", cause=verdict)
            for name, verdict in verdicts.items()
            if verdict not in ("accepted", "missing")
        ),
    )
    wire = cast("BrokerConnection", SimpleNamespace(collect=collect))
    trial = SimpleNamespace(script="line.py", proplets=["a", "b", "c"])
    lines = ExperimentReporter(CommandOutput(), 2, 1)
    teller = _RoundReporter(lines, wire, cast("SimulationConfig", trial))
    with pytest.raises(RoostError, match=says) as e:
        teller.on_round(complete)
    assert "UserWarning" not in str(e.value)


def test_repeated_round_message_is_printed_once(capsys: pytest.CaptureFixture[str]) -> None:
    trial = SimpleNamespace(script="line.py", proplets=["a"], rounds=2, devices_per_round=1)
    wire = cast("BrokerConnection", SimpleNamespace(collect=lambda *_: ()))
    lines = ExperimentReporter(CommandOutput(), 2, 1)
    teller = _RoundReporter(lines, wire, cast("SimulationConfig", trial))
    for number in (1, 2):
        made = {"model_topic": f"fl/models/m_v{number}", "updates": 1, "metrics": {"loss": 0.5}}
        teller.on_round(
            RoundComplete(
                round_id=f"try:000{number}",
                outcome=RoundStatus.COMPLETED,
                message="this round taught the model nothing",
                **made,
            )
        )
    told = capsys.readouterr()
    assert told.out.count("1 of 1 updates") == 2
    assert (told.out + told.err).count("round 1: this round taught the model nothing") == 1
    assert "round 2: this" not in told.out + told.err


def test_script_warning_is_printed_once_across_rounds_and_devices(
    capsys: pytest.CaptureFixture[str],
) -> None:
    reporter = ExperimentReporter(CommandOutput(), 2, 2)
    for number, loss in ((1, "1.5"), (2, "2e-3")):
        complete = RoundComplete(
            round_id=f"try:000{number}",
            outcome=RoundStatus.COMPLETED,
            verdicts=dict.fromkeys("ab", "accepted"),
            notices=(
                Notice.of("script", f"odd: loss {loss}", "ab"),
                Notice.of("script", "overflow", "b"),
            ),
        )
        reporter.report_round(complete, {})
    assert capsys.readouterr().err.splitlines() == [
        "warning: odd: loss 1.5",
        "warning on b: overflow",
    ]


@pytest.mark.system
def test_program_experiment_creates_its_model_and_trains_on_allowed_devices(
    roost: Callable[..., CommandResult], state: StateDir
) -> None:
    script = state.root.parent / "line.py"
    script.write_text(SCRIPT)
    command = ("--user", login_name(), "--env", "ROOST_SHARD=1/2", "--", sys.executable, script)
    at = ("--state", state.root)
    assert roost("program", "allow", "line", "--on", "proplet-2", *at, *command).code == 0
    with up(state, "--proplets", 2, "--port", free_port()):
        for versions in ([0, 1], [0, 1, 2]):
            done = roost("experiment", "start", "--program", "line", "--rounds", 1, "--json", *at)
            assert done.code == 0, done.out + done.err
            assert done.json[0]["verdicts"] == {"proplet-2": "accepted"}
            listed = roost("model", "list", "--json", *at).json
            assert [each["version"] for each in listed if each["model"] == "line"] == versions
        refused = roost("experiment", "start", "--program", "other", *at)
        assert refused.code == 2
        assert "roost program allow other -- COMMAND" in refused.err


@pytest.mark.parametrize(
    ("script", "name"),
    [("my script.v2.py", "my-script-v2"), ("éé.py", "script"), ("a_b.py", "a_b")],
)
def test_model_name_is_the_sanitized_script_name(script: str, name: str) -> None:
    """The name must be valid in a topic."""
    assert SimulationConfig(Path(script), (), ScriptInterpreter(sys.executable), 2, 1).name == name


def test_python_with_missing_packages_is_rejected_with_a_pip_command(tmp_path: Path) -> None:
    python = tmp_path / "python3"
    python.write_text(f'#!/bin/sh\nexec {sys.executable} -S "$@"\n')
    python.chmod(0o755)
    with pytest.raises(UsageError, match="python3 -m pip install msgpack numpy safetensors"):
        find_python(str(python))
    with pytest.raises(UsageError, match="'python9' not found"):
        find_python("python9")


def test_current_interpreter_is_used_if_path_has_no_python(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    assert find_python(None).path == sys.executable


def test_devices_share_library_caches_but_not_the_project_folder(tmp_path: Path) -> None:
    """Otherwise each device would download the same model."""
    project = tmp_path / "project"
    for name in ("nltk_data", "hf", "project"):
        (tmp_path / name).mkdir()
    environ = {"HF_HOME": str(tmp_path / "hf"), "MY_HOME": str(tmp_path), "JAVA_HOME": "gone"}
    found = shared_cache_folders(tmp_path, environ | {"RUN_HOME": str(project)}, project)
    assert sorted(each.name for each in found) == [".cache", "hf", "nltk_data"]


def test_bytecode_of_a_package_is_not_reported_as_written(tmp_path, capsys):
    site = StateDir.at(tmp_path / ".roost")
    changes = overlay_upper_directory(
        script_output_files.device_changes_folder(site, "a"), tmp_path
    )
    for name in ("common/layers/__pycache__/a.pyc", "plots/loss.png"):
        (changes / name).parent.mkdir(parents=True)
        (changes / name).touch()
    script_output_files.report_written_files(CommandOutput(), site, ["a"], tmp_path)
    assert capsys.readouterr().out.endswith("per device: plots\n")
