"""A simulation names what would go wrong, or mean nothing, at real devices."""

from pathlib import Path

import pytest
from roost.simulation import simulate
from roost.simulation.program_sources import read_program

from tests.support.package_index import serve_index, write_files

pytestmark = pytest.mark.usefixtures("in_tmp_path")

SCRIPT = """
import numpy as np
import roost.train as fl
{}
model = {{"w": np.zeros(1)}}
with fl.round(model, samples=1):
    model["w"] += 1
"""


@pytest.mark.system
@pytest.mark.parametrize(("line", "warnings"), [("", 1), ("import loading", 0)])
def test_devices_that_all_load_the_same_data_are_reported_once(line, warnings, capsys, monkeypatch):
    """The partitioning may be in a library."""
    write_files(Path("library"), {"loading.py": "import roost.train as fl\nfl.shard([1, 2])"})
    monkeypatch.setenv("PYTHONPATH", str(Path("library").absolute()))
    Path("train.py").write_text(SCRIPT.format(line))
    run = simulate("train.py", devices=2, rounds=2)
    assert capsys.readouterr().err.count("add `data = fl.shard(data)`") == warnings
    assert sum("load the same data" in notice.text for notice in run.notices) == warnings


@pytest.mark.parametrize(
    ("line", "call"),
    [
        ('open("rows.csv")', 'fl.data_folder(".") / "rows.csv"'),
        ('open("data/a/b.png")', 'fl.data_folder("data") / "a/b.png"'),
        ('Path("./data")', 'fl.data_folder("data")'),
        ('fl.data_folder(".") / "rows.csv"', None),
        ('open("missing.csv"), ".", "", "a\\0.csv", "config.yaml"', None),
    ],
)
def test_a_script_is_told_how_to_find_a_devices_own_data(line, call):
    files = dict.fromkeys(("rows.csv", "data/a/b.png", "config.yaml"), "")
    notes = []
    read_program(write_files(Path(), {**files, "t.py": SCRIPT.format(line)}) / "t.py", notes.append)
    assert [note.split("`")[1] for note in notes] == [call] * bool(call)


def test_a_project_is_never_advised_to_send_its_data():
    files = {"t.py": SCRIPT.format('open("rows.csv")'), "rows.csv": "", "requirements.txt": ""}
    notes = []
    read_program(write_files(Path("study"), files), notes.append)
    assert [("fl.data_folder" in n, "include" in n) for n in notes if "rows.csv" in n] == [
        (True, False)
    ] * 2


def test_data_beside_a_project_is_named():
    files = {"study/t.py": SCRIPT.format('open("../data")'), "study/requirements.txt": ""}
    notes = []
    read_program(write_files(Path(), {**files, "data/x": ""}) / "study", notes.append)
    assert notes[-1].startswith("'../data' is not packed")


@pytest.mark.system
def test_a_dependency_conflict_is_reported_without_writing_a_lock(tmp_path, capsys, monkeypatch):
    """PROG-097."""
    with serve_index(tmp_path / "index") as index:
        monkeypatch.setenv("ROOST_PACKAGE_INDEX", index.url)
        monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "uv"))
        for name in ("msgpack", "numpy", "safetensors", "beta"):
            index.add(name, "2.0")
        index.add("alpha", requires=["beta<2"])
        write_files(
            Path("study"), {"t.py": SCRIPT.format(""), "requirements.txt": "alpha\nbeta>=2"}
        )
        simulate("study", devices=1, rounds=1)
    notes = capsys.readouterr().err
    assert "cannot be sent to real devices: cannot resolve the dependencies" in notes
    assert "beta<2" in notes
    assert not Path("study/roost.lock").exists()
