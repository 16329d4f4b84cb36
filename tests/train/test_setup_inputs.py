"""A loaded script never trains with values that its setup code read for another task."""

import numpy as np
import pytest

from .device import ScriptTask, loaded

SCRIPT = """
import numpy as np
import roost.train as fl

print("setting up")
model = {"w": np.zeros(3)}
values = fl.settings["lr"], fl.round_number(), int((fl.data_folder("data") / "x").read_text())
fl.evaluate(lambda: {"loss": 1}, samples=1)
with fl.round(model, samples=1):
    model["w"][:] = values
"""


@pytest.fixture(autouse=True)
def data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data").mkdir()
    (tmp_path / "data/x").write_text("1")
    return tmp_path / "data/x"


@pytest.fixture
def task(tmp_path):
    def create(round_id, number=1, **settings):
        args = ("evaluate",) if round_id.endswith(".evaluation") else ()
        folder, env = tmp_path / round_id, {"ROUND_ID": round_id}
        return ScriptTask(folder, {"w": np.zeros(3)}, number, {"lr": 1, **settings}, args, env=env)

    return create


def train(process, task):
    process.give(task)
    return task.new()["w"].tolist()


def test_round_after_an_evaluation_uses_its_own_inputs(tmp_path, task, data):
    """CODE-012."""
    (tmp_path / "train.py").write_text(SCRIPT)
    with loaded(("-m", "roost.train", "train.py"), task("a:0001.evaluation")) as process:
        process.await_done()
        assert train(process, task("a:0002", lr=5)) == [5, 1, 1]
        process.give(task("a:0002.evaluation", number=3))
        assert train(process, task("b:0001")) == [1, 1, 1]
        process.give(task("b:0001.evaluation"))
        data.write_text("7")
        assert train(process, task("c:0001")) == [1, 1, 7]


def test_loop_restarts_only_for_an_experiment_with_other_inputs(tmp_path, task):
    """CODE-012."""
    (tmp_path / "train.py").write_text(SCRIPT.replace("with fl.round(", "for _ in fl.rounds("))
    with loaded(("train.py",), task("a:0001")) as process:
        process.await_done()
        process.give(task("a:0002", number=2))
        process.give(task("b:0001", unread=1))
        assert train(process, task("c:0001", lr=5)) == [5, 1, 1]
        assert process.end()[0].count("setting up") == 2
