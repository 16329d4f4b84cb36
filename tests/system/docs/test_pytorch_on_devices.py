"""The guide to converted PyTorch models as printed, with a real broker and real proplets."""

import json
import re
from pathlib import Path

import pytest
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port

from .test_privacy_budgets import Owner
from .test_readme import BLOCK

pytestmark = [pytest.mark.system, pytest.mark.slow]

PAGE = (Path(__file__).parents[3] / "docs/guides/training/pytorch-on-devices.md").read_text("utf-8")
NET, SCRIPT = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
SHELL = {block["name"]: block["code"] for block in BLOCK.finditer(PAGE)}


def test_a_cnn_trains_on_guests_and_a_script_and_loads_back(tmp_path):
    """GUEST-080, GUEST-084, GUEST-086, GUEST-087."""
    pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
    (tmp_path / "net.py").write_text(NET)
    (tmp_path / "train.py").write_text(SCRIPT)
    user = Owner(tmp_path)
    user.does("roost data digits --proplets 2")
    with up(StateDir.at(tmp_path / ".roost"), "--proplets", 2, "--port", free_port()):
        assert "published fl/models/cnn_v0" in user.does(SHELL["convert"])
        printed = user.does(SHELL["train"])
        assert float(re.findall(r"best version: .*? accuracy ([\d.]+)", printed)[0]) > 0.8, printed
        printed = user.does(SHELL["mixed"] + "roost task list")
        assert re.search(r"program:cnn +succeeded +proplet-1", printed), printed
        assert "cnn_v6 from 2 updates" in printed
        classes = json.loads(user.does(SHELL["load"]).splitlines()[-1])
        printed = user.does(SHELL["predict"])
        assert list(map(int, re.findall(r'"class": ?(\d)', printed))) == classes, printed
        code, printed = user.types("roost experiment start --model cnn --epsilon 3")
        assert (code, "batch normalization" in printed) == (2, True), printed
