"""Code provenance and `torchrun` on real proplets, as the guide to training scripts shows them."""

import re
import shlex
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.site.state_dir import StateDir
from safetensors.numpy import load_file

from tests.support.cli import up
from tests.support.ports import free_port

pytestmark = pytest.mark.system
GUIDE = (Path(__file__).parents[3] / "docs/guides/training/scripts.md").read_text("utf-8")
SCRIPT = """
import numpy as np
import roost.train as fl
from helper import STEP

model = {"w": np.zeros(1, np.float32)}
for _ in fl.rounds(model, samples=4):
    model["w"] += STEP
    fl.log(loss=0.5)
"""
DDP_PREAMBLE = """
import os, torch
import roost.train as fl

assert os.environ["MASTER_ADDR"] == "127.0.0.1", "the sandbox may not reach the host name"
net, train_set = torch.nn.Linear(1, 1, bias=False), range(2)
torch.nn.init.zeros_(net.weight)

def fit(model):
    target = 2.0 + 4 * int(os.environ["RANK"])
    ((model(torch.ones(1)) - target) ** 2).backward()
    net.weight.data -= 0.25 * net.weight.grad
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    state = StateDir.at(tmp_path_factory.mktemp("up") / "state")
    with up(state, "--proplets", 3, "--port", free_port(), "--dashboard-port", 0):
        yield ["--state", state.root]


def test_history_and_audit_show_the_code_and_rounds_warn(site, roost, tmp_path, monkeypatch):
    """CODE-003, CODE-005, CODE-006."""
    tmp_path.chmod(0o755)
    for number, step in ((1, 1), (2, 1), (3, 4)):
        folder = tmp_path / str(number)
        folder.mkdir()
        (folder / "train.py").write_text(SCRIPT)
        (folder / "helper.py").write_text(f"STEP = {step}")
        monkeypatch.chdir(folder)
        allow = ["program", "allow", "steps", "--stay", "--on", f"proplet-{number}", *site]
        result = roost(*allow, "--", sys.executable, "-m", "roost.train", "train.py")
        assert result.code == 0, result

    def train(*options):
        result = roost("experiment", "start", "--program", "steps", "--rounds", 1, *options, *site)
        assert result.code == 0, result
        return " ".join((result.out + result.err).split())

    warning = r"different code \((\w+) on proplet-1, proplet-2; (\w+) on proplet-3\)"
    usual, other = re.search(warning, train()).groups()
    assert re.search(warning, train("--update-type", "sum")).groups() == (usual, other)
    (tmp_path / "3/helper.py").write_text("STEP = 1")
    assert "different code" not in train()
    versions = [
        row for row in roost("model", "list", "--json", *site).json if row["model"] == "steps"
    ]
    assert [row.get("code") for row in versions] == [None, *[f"{usual}, {other}"] * 2, usual]
    assert versions[3]["provenance"]["libraries"]["numpy"] == [np.__version__]
    assert usual in roost("model", "list", *site).out
    assert f"code {usual} on proplet-1, proplet-2, proplet-3" in roost("audit", "--json", *site).out


@pytest.mark.thorough
def test_two_ranks_train_one_update(site, roost, tmp_path):
    """CODE-020. Each step halves the distance to 4, the mean of the ranks' targets."""
    tmp_path.chmod(0o755)
    section = GUIDE.partition("## Several GPUs")[2]
    script, command = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[:2]
    (tmp_path / "train.py").write_text(DDP_PREAMBLE + script)
    options, _, launcher = command.replace(" --gpu", "").partition(" -- torchrun ")
    torchrun = [sys.executable, "-m", "torch.distributed.run", *shlex.split(launcher)]
    result = roost(*shlex.split(options)[1:], "--on", "proplet-1", *site, "--", *torchrun)
    assert result.code == 0, result
    result = roost("experiment", "start", "--program", "digits", "--rounds", 2, *site)
    assert result.code == 0, result
    assert roost("model", "pull", "--model", "digits", "-o", "m.safetensors", *site).code == 0
    assert load_file("m.safetensors")["weight"].tolist() == [[3.0]]


def test_real_devices_name_an_unread_setting(site, roost, tmp_path, monkeypatch):
    """The summary repeats the warning, and a secure sum has none (NOTICE-020, CODE-021)."""
    tmp_path.chmod(0o755)
    monkeypatch.chdir(tmp_path)
    Path("train.py").write_text(SCRIPT.replace("+= STEP", "+= fl.settings.get('lr', STEP)"))
    Path("helper.py").write_text("STEP = 1")
    command = ("--", sys.executable, "-m", "roost.train", "train.py")
    assert roost("program", "allow", "reads", "--stay", *site, *command).code == 0
    start = ("experiment", "start", "--program", "reads", "--rounds", 1, *site)
    settings = ("--set", "lr=2", "--set", "rate=2")

    plain = roost(*start, *settings, "--id", "reads")
    summed = roost(*start, *settings, "--secure-aggregation")

    warning = "no device read the setting rate while"
    assert " ".join((plain.out + plain.err).split()).count(warning) == 1, plain
    assert warning in roost("experiment", "show", "reads", *site).out
    assert "The script read" not in plain.out + plain.err
    assert (summed.code, "no device read" in summed.out + summed.err) == (0, False), summed
