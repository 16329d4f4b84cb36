"""A project's first job on a real site, following the next step that each command prints."""

import re
import shlex
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.cli import CommandResult, Roost
from tests.support.enrolled_devices import await_online, proplet
from tests.support.package_index import serve_index, write_files
from tests.support.ports import free_port
from tests.system.cli import test_projects
from tests.system.cli.test_projects import request

pytestmark = test_projects.pytestmark
TRAIN = """\
import numpy as np
import roost.train as fl

rows = len(list(fl.data_folder("data").iterdir()))
model = {"w": np.zeros(1, np.float32)}
fl.evaluate(lambda: {"accuracy": float(model["w"][0]) / 4}, samples=rows)
with fl.round(model, samples=rows):
    model["w"] += 1
"""
MANIFEST = """\
[project]
name = "study"
version = "1"
dependencies = ["numpy"]
[tool.roost.experiment]
rounds = 1
"""


def printed_command(result: CommandResult, verb: str) -> list[str]:
    """Return the arguments of the last command with this verb that a successful command printed."""
    assert result.code == 0, result
    return shlex.split(re.findall(rf"roost ({verb}[^`\n]*)", result.out + result.err)[-1])


def test_printed_steps_lead_from_a_project_to_its_model(
    roost: Roost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The built-in proplet lacks the dataset, so the project trains on the enrolled device."""
    write_files(tmp_path / "study", {"train.py": TRAIN, "pyproject.toml": MANIFEST, "data/1": ""})
    monkeypatch.chdir(tmp_path / "study")
    monkeypatch.setenv("ROOST_STATE", str(tmp_path / "state"))
    monkeypatch.setenv("ROOST_MDNS", "off")
    with ExitStack() as stack:
        index = stack.enter_context(serve_index(tmp_path / "index"))
        for name in ("numpy", "msgpack", "safetensors"):
            index.add(name, "99.0")
        monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
        monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "uv"))
        simulated = roost("try", "--devices", 1)
        start = printed_command(simulated, "experiment start")

        stack.callback(roost, "down")
        ports = ("--port", free_port(), "--listen", f"127.0.0.1:{free_port(others=2)}")
        started = roost("up", "--detach", "--proplets", 1, "--dashboard-port", "off", *ports)
        assert not re.search("mosquitto_|digits|round start", started.out)
        invite = printed_command(started, "device invite")
        invited = roost(*(word.replace("NAME", "north") for word in invite))
        joined = roost(*printed_command(invited, "device join"), "--dir", tmp_path / "north")
        assert not re.search("data import|program allow", joined.out)
        values = {"FOLDER": "data", "NAME": "train"}
        offered = roost(*(values.get(word, word) for word in printed_command(joined, "data add")))
        with (tmp_path / "north/proplet.env").open("a") as settings:
            settings.write(f"ROOST_PACKAGE_INDEX={index.url}\n")
        stack.enter_context(proplet(tmp_path / "north/proplet.env"))
        await_online("north", "--state", tmp_path / "state")

        with request(tmp_path, "north", *start) as lines:
            reviewed = roost(*printed_command(offered, "program review"))
            approve = printed_command(reviewed, "program approve")
            assert roost(*approve, "--python", sys.prefix, "--add-missing").code == 0
        trained = "".join(lines)
        assert "leaving out the server's built-in proplet-1" in trained
        assert "study_v1 from 1 update" in trained
        assert (trained.count("awaiting the owner"), trained.count(": receiving")) == (1, 0)
        score = "base model fl/models/study_v0: accuracy 0 on 1 samples held out"
        assert (score in simulated.out, score in trained) == (True, True)
        assert "fl/models/study_v1: accuracy 0.25 on 1 samples held out" in simulated.out

        assert roost(*printed_command(roost("experiment", "show"), "model pull")).code == 0
        for command in ("watch", "results", "report", "export --csv curve.csv"):
            assert roost("experiment", *command.split()).code == 0, command
