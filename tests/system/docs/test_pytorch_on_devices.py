"""The guide to converted PyTorch models as printed, with a real broker and real proplets."""

import json
import re

import numpy as np
import pytest
from roost.client import connect
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.tutorial import Page

from .test_privacy_budgets import Owner

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.extra]

PAGE = Page("../guides/training/pytorch-on-devices.md")
NET, SCRIPT, _ = PAGE.code("python")
SHELL = PAGE.commands


@pytest.mark.thorough
def test_a_cnn_trains_on_guests_and_a_script_and_loads_back(tmp_path):
    """GUEST-080, GUEST-084, GUEST-086, GUEST-087."""
    pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
    (tmp_path / "net.py").write_text(NET)
    (tmp_path / "train.py").write_text(SCRIPT)
    user = Owner(tmp_path)
    user.run("roost data digits --proplets 2")
    with up(StateDir.at(tmp_path / ".roost"), "--proplets", 2, "--port", free_port()):
        PAGE.check("convert", user.run(SHELL["convert"]))
        # The seeds follow from the ID, so a fixed ID makes the accuracy reproducible.
        start = f"{SHELL['train'].strip()} --id e-0102-223325-8f55"
        printed = PAGE.check("train", user.run(start))
        assert float(re.findall(r"best version: .*? accuracy ([\d.]+)", printed)[0]) > 0.8, printed
        printed = user.run(SHELL["mixed"] + "roost task list")
        assert re.search(r"program:cnn +succeeded +proplet-1", printed), printed
        assert "cnn_v6 from 2 updates" in printed
        classes = json.loads(user.run(SHELL["load"]).splitlines()[-1])
        printed = user.run(SHELL["predict"])
        assert list(map(int, re.findall(r'"class": ?(\d)', printed))) == classes, printed
        code, printed = user.try_run("roost experiment start --model cnn --epsilon 3")
        assert (code, "batch normalization" in printed) == (2, True), printed


def test_a_module_from_python_keeps_its_frozen_layer(tmp_path):
    """GUEST-081, GUEST-087."""
    torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
    frozen = torch.nn.Linear(64, 16).requires_grad_(requires_grad=False)
    module = torch.nn.Sequential(frozen, torch.nn.Tanh(), torch.nn.Linear(16, 10))
    user, state = Owner(tmp_path), StateDir.at(tmp_path / ".roost")
    user.run("roost data digits --proplets 3")
    with up(state, "--proplets", 3, "--port", free_port()):
        models = connect(state=state.root).models
        version = models.init_from_torch(module, torch.rand(4, 64), loss="cross_entropy", name="m")
        assert (version.topic, version.architecture) == ("fl/models/m_v0", "graph")
        for index, options in enumerate(("--strategy fedadam", "--update-type sum"), start=1):
            before = models.pull(name="m")
            user.run(f"roost round start --id r{index} --model m {options}")
            user.run(f"roost round verify r{index}")
            after = models.pull(name="m")
            np.testing.assert_array_equal(after["0.weight"], frozen.weight)
            assert (after["2.weight"] != before["2.weight"]).any()
