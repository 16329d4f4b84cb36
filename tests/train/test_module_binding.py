"""A module that only the round has is refused before anything trains another one."""

from pathlib import Path

import pytest

from .device import ScriptTask, run

pytestmark = pytest.mark.extra

HEAD = """
import torch, roost.train as fl
from torch import nn
class Net(nn.Linear):
    def __init__(self):
        super().__init__(1, 1)
        self.me = [self]
class Trainer:
    def __init__(self): self.net = Net()
net, trainer, nets = Net(), Trainer(), {"a": Net()}
"""
TRAIN = "    torch.optim.SGD(Net().parameters(), 0.1)\n"


@pytest.mark.usefixtures("torch")
def test_module_created_inline_in_the_round_call_is_rejected(tmp_path: Path) -> None:
    script = tmp_path / "train.py"
    lines = ("with fl.round(Net(), samples=1):\n", "for _ in fl.rounds(Net(), samples=1):\n")
    for n, line in enumerate(lines):
        script.write_text(HEAD + line + TRAIN)
        done = run(script, ScriptTask(tmp_path / f"t{n}"))
        assert done.returncode == 1
        assert "with fl.round(model := Net(…), samples=n):" in done.stderr.splitlines()[-1]


@pytest.mark.usefixtures("torch")
def test_module_referenced_by_the_script_is_accepted(tmp_path: Path) -> None:
    ways = ("model := Net()", "trainer.net", "nets['a']", "nn.ModuleList([net, trainer.net])")
    text = HEAD + "def make():\n    made = Net()\n    global opt\n"
    text += "    opt = torch.optim.SGD(made.parameters(), 0.1)\n    return made\n"
    text += "from roost.train.trainer import Round\n"
    text += "Round._begin = lambda self: None\n"
    for way in (*ways, "make()", "nn.Sequential(nets['a'])"):
        text += f"fl.round({way}, samples=1).__enter__()\n"
    script = tmp_path / "train.py"
    script.write_text(text)
    done = run(script, ScriptTask(tmp_path / "t"))
    assert done.returncode == 0, done.stderr
