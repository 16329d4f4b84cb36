"""Commands that connect to a deployment work on emulated macOS and Windows."""

import json
import os
import subprocess
import sys
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path

import pytest

from tests.support.cli import GREETER, RunningRoost, wasm
from tests.support.waiting import DEADLINE_S

ROOT = Path(__file__).parents[2]
SYSTEMS = ("darwin", "win32")

#: Runs command lines, one a line of standard input, and prints how each ended.
SEVERAL = """
import json, sys
from roost.cli.app import main
for line in sys.stdin.read().splitlines():
    print(json.dumps([line, main(line.split())]), flush=True)
"""
FROM_PYTHON = """
import numpy as np
import roost.train as fl
from roost.client import connect

model = {"w": np.zeros(3, np.float32)}
with fl.round(model, samples=4):
    model["w"] += 1
assert fl.shard([1, 2]) == [1, 2]
there = connect()
assert [each.name for each in there.proplets() if each.online] == ["proplet-1", "proplet-2"]
assert there.models.pull()["layers.0.weight"].shape == (16, 64)
"""
NEED_LINUX = ("doctor", "kafka work --servers a --node a -- true")
NOT_ON_WINDOWS = (
    *NEED_LINUX, "up --port 1884", "demo --help", "try train.py --devices 4", "broker show",
    "site backup x", "site restore x", "site move", "device invite",
    "device remove x --kind proplet", "device phone bridge", "device phone simulate 2",
    "round verify r",
)  # fmt: skip


def play(
    system: str, program: str, folder: Path, said: Sequence[str] = (), **settings: str
) -> subprocess.CompletedProcess[str]:
    """Run Python code on another system; there a text that is read without its encoding fails."""
    (folder / "program.py").write_text(program)
    variables = {name: of for name, of in os.environ.items() if not name.startswith("ROOST_")}
    return subprocess.run(
        [sys.executable, "-X", "warn_default_encoding", "-W", "error::EncodingWarning",
         "-m", "tests.support.platform_emulation", system, "program.py"],
        input="\n".join(said), capture_output=True, text=True, check=False, cwd=folder,
        timeout=2 * DEADLINE_S,
        env={**variables, "PYTHONPATH": str(ROOT), "ROOST_MDNS": "127.0.0.1", **settings},
    )  # fmt: skip


def broker_of(running: RunningRoost) -> str:
    """Where the Roost is reached that runs on Linux."""
    instance = running.state.read_instance()
    assert instance is not None
    return instance.broker


def ends(ended: subprocess.CompletedProcess[str]) -> dict[str, int]:
    """How each command line of `SEVERAL` ended."""
    return dict(json.loads(line) for line in ended.stdout.splitlines() if line.startswith('["'))


@pytest.mark.system
@pytest.mark.parametrize("system", SYSTEMS)
def test_client_commands_work_against_a_linux_deployment(
    system: str, running: RunningRoost, tmp_path: Path
) -> None:
    app = wasm(tmp_path, GREETER.replace("CODE", "0")).read_bytes()
    (tmp_path / "fruit.csv").write_text("weight,kind\n0.9,pear\n1.0,pear\n0.2,apple\n0.3,apple\n")
    lines = (
        "image push app.wasm", f"task run blob:operator/{sha256(app).hexdigest()}", "task list",
        f"round start --id r-{system} --on proplet-1", f"round show r-{system}",
        "experiment start --rounds 1 --on proplet-1,proplet-2", "experiment list",
        "model list", "model pull latest -o model.safetensors", "proplet list", "schedule list",
        "workload list", "data import fruit.csv --label kind --data-dir there",
    )  # fmt: skip
    ended = play(system, SEVERAL, tmp_path, lines, ROOST_BROKER=broker_of(running))
    assert ends(ended) == dict.fromkeys(lines, 0), ended.stdout + ended.stderr
    assert (tmp_path / "there/train/label.npy").exists()


@pytest.mark.system
@pytest.mark.parametrize("system", SYSTEMS)
def test_python_client_and_training_script_work(
    system: str, running: RunningRoost, tmp_path: Path
) -> None:
    ended = play(system, FROM_PYTHON, tmp_path, ROOST_BROKER=broker_of(running))
    assert ended.returncode == 0, ended.stderr


@pytest.mark.parametrize(("system", "way_on"), [("darwin", "in a container"), ("win32", "in WSL")])
def test_linux_only_commands_fail_with_a_platform_hint(
    system: str, way_on: str, tmp_path: Path
) -> None:
    lines = NOT_ON_WINDOWS if system == "win32" else NEED_LINUX
    ended = play(system, SEVERAL, tmp_path, lines)
    assert ends(ended) == dict.fromkeys(lines, 2), ended.stderr
    said = ended.stderr.splitlines()
    assert len(said) == len(lines)
    for line, told in zip(lines, said, strict=True):
        assert f"`roost {line.split()[0]}" in told
        assert f"needs Linux: run it {way_on}" in told


def test_portable_commands_of_server_groups_load_on_windows(tmp_path: Path) -> None:
    lines = ("broker clean -h", "site log-level -h", "site -h", "device remove -h")
    ended = play("win32", SEVERAL, tmp_path, lines)
    assert ends(ended) == dict.fromkeys(lines, 0), ended.stderr


def test_import_for_a_proplet_on_windows_suggests_the_data_option(tmp_path: Path) -> None:
    (tmp_path / "fruit.csv").write_text("weight,kind\n0.9,pear\n0.2,apple\n")
    line = "data import fruit.csv --label kind --on proplet-1"
    ended = play("win32", SEVERAL, tmp_path, [line])
    assert ends(ended) == {line: 2}
    assert "--data-dir DIR" in ended.stderr


def test_undetectable_time_zone_on_windows_requires_the_zone_option(tmp_path: Path) -> None:
    """Windows has its own zone names, and a fallback to UTC could be hours off."""
    program = (
        "from pathlib import Path\nfrom roost.client import time_zone as zone\n"
        "zone._LOCAL_TIME = zone._ZONE_NAME = Path('nowhere')\nprint(zone.local_time_zone())"
    )
    assert "specify one with --zone" in play("win32", program, tmp_path, TZ="").stderr
