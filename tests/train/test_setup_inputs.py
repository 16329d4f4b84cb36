"""A loaded script never trains with values that its setup code read for another task."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest

from .device import ScriptTask, warm_script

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
    process.run_task(task)
    return task.updated_tensors()["w"].tolist()


def test_round_after_an_evaluation_uses_its_own_inputs(tmp_path, task, data):
    """CODE-012."""
    (tmp_path / "train.py").write_text(SCRIPT)
    with warm_script(("-m", "roost.train", "train.py"), task("a:0001.evaluation")) as process:
        process.await_done()
        assert train(process, task("a:0002", lr=5)) == [5, 1, 1]
        process.run_task(task("a:0002.evaluation", number=3))
        assert train(process, task("b:0001")) == [1, 1, 1]
        process.run_task(task("b:0001.evaluation"))
        data.write_text("7")
        assert train(process, task("c:0001")) == [1, 1, 7]


NATIVE_READER = """
import subprocess
import numpy as np
import roost.train as fl

print("setting up")
model = {"w": np.zeros(3)}
folder = fl.data_folder("data")
total = sum(map(int, subprocess.check_output(f"cat {folder}/x*", shell=True).decode()))
(folder / "cache").write_text("")  # Like an overlay, this makes the folder's own times useless.
fl.evaluate(lambda: {"loss": 1}, samples=1)
for _ in fl.rounds(model, samples=1):
    model["w"][:] = total
"""


@pytest.mark.parametrize(
    ("change", "total"),
    [
        (lambda: Path("data/x3").write_text("4"), 7),
        (lambda: Path("data/x2").write_text("5"), 6),
        (lambda: Path("data/x2").unlink(), 1),
    ],
    ids=["added", "modified", "removed"],
)
def test_experiment_reloads_changed_data_until_it_has_trained(tmp_path, task, data, change, total):
    """Regression: a resumed experiment trained on its last evaluation's data (CODE-012)."""
    Path("data/x2").write_text("2")
    (tmp_path / "train.py").write_text(NATIVE_READER)
    with warm_script(("-m", "roost.train", "train.py"), task("a:0001.evaluation")) as process:
        process.await_done()
        process.run_task(task("a:0002.evaluation"))
        change()
        assert train(process, task("a:0003")) == [total] * 3
        data.write_text("9")
        assert train(process, task("a:0004")) == [total] * 3
        assert process.finish()[0].count("setting up") == 2


@pytest.mark.parametrize("command", [("train.py",), ("-m", "roost.train", "train.py")])
def test_loop_lasts_for_one_experiment_or_for_equal_single_rounds(tmp_path, task, data, command):
    """CODE-012."""
    script = SCRIPT.replace("with fl.round(", "count = 0\nfor _ in fl.rounds(")
    script += '    model["w"][1] = count = count + 1\n    open("data/cache", "w").close()\n'
    (tmp_path / "train.py").write_text("import this" + script)  # It prints when it is loaded.
    with warm_script(command, task("a:0001")) as process:
        process.await_done()
        assert train(process, task("a:0002", number=2)) == [1, 2, 1]
        assert train(process, task("b:0001")) == [1, 1, 1]
        assert train(process, task("one")) == [1, 1, 1]
        assert train(process, task("two", number=2, unread=1)) == [1, 2, 1]
        assert train(process, task("three", lr=5)) == [5, 1, 1]
        data.write_text("7")
        assert train(process, task("four", lr=5)) == [5, 1, 7]
        assert process.finish()[0].count("Zen of Python") == (1 if "-m" in command else 5)


def test_loop_at_a_child_site_lasts_for_one_upstream_experiment(tmp_path, task):
    """Regression: all relayed rounds counted as one experiment (CODE-012)."""
    script = SCRIPT.replace("with fl.round(", "count = 0\nfor _ in fl.rounds(")
    (tmp_path / "train.py").write_text(script + '    model["w"][1] = count = count + 1\n')
    with warm_script(("train.py",), task("above:a:0001:1")) as process:
        process.await_done()
        assert train(process, task("above:a:0002:1")) == [1, 2, 1]
        assert train(process, task("above:b:0001:1", lr=5)) == [5, 1, 1]
        assert train(process, task("above:one:1")) == [1, 1, 1]
        assert train(process, task("above:two:1")) == [1, 2, 1]


LOOP = """
import os, pathlib, sqlite3
import numpy as np
import roost.train as fl

print("setting up")
model = {"w": np.zeros(3)}
value = READ
for _ in fl.rounds(model, samples=1):
    model["w"][:] = value
    WRITE
"""
COUNT = '.execute("select sum(n) from t").fetchone()[0]'


def add_row():
    with closing(sqlite3.connect("data/db")) as database, database:
        database.execute("create table if not exists t (n)")
        database.execute("insert into t values (1)")


@pytest.mark.parametrize(
    ("read", "change"),
    [
        ('np.loadtxt("data/x")', lambda: Path("data/x").write_text("2")),
        ('len(list(pathlib.Path("data").glob("x*")))', lambda: Path("data/x2").touch()),
        (f'sqlite3.connect("data/db"){COUNT}', add_row),
        (f'sqlite3.connect("file:data/%64b?mode=ro", uri=True){COUNT}', add_row),
        ('int(open("data/x", "r+").read())', lambda: Path("data/x").write_text("2")),
    ],
    ids=["file", "folder", "database", "database URI", "read-write file"],
)
def test_loop_restarts_if_data_outside_data_folder_changed(tmp_path, task, read, change):
    """CODE-012."""
    add_row()
    (tmp_path / "train.py").write_text(LOOP.replace("READ", read).replace("WRITE", ""))
    with warm_script(("-m", "roost.train", "train.py"), task("one")) as process:
        process.await_done()
        assert train(process, task("two")) == [1, 1, 1]
        change()
        assert train(process, task("three")) == [2, 2, 2]
        assert process.finish()[0].count("setting up") == 2


@pytest.mark.parametrize(
    "write",
    [
        'pathlib.Path("data/x").write_text("22")',
        'pathlib.Path("data/y").write_text("22"); os.replace("data/y", "data/x")',
    ],
    ids=["in place", "renamed"],
)
def test_loop_stays_loaded_after_it_rewrites_a_file_that_it_read(tmp_path, task, write):
    """CODE-012."""
    read = '(fl.version() * 0 + np.loadtxt("data/x"), open("/proc/uptime").read())[0]'
    (tmp_path / "train.py").write_text(LOOP.replace("READ", read).replace("WRITE", write))
    first = task("one")
    with warm_script(("train.py",), first) as process:
        process.await_done()
        shutil.rmtree(tmp_path / "one")
        assert train(process, task("two")) == [1, 1, 1]
        assert process.finish()[0].count("setting up") == 1


def test_unreadable_script_gets_no_advice_about_updates(task):
    with warm_script(("-m", "roost.train", "missing.py"), task("one")) as process:
        assert process.finish()[1] == "cannot read missing.py: No such file or directory\n"
