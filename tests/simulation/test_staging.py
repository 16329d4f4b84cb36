"""The files that a simulated script sees, and the warnings about what a site would refuse."""

import os
from pathlib import Path

import pytest
from roost.client.errors import RoostError
from roost.simulation import simulate
from roost.train.simulated import site_permissions

from tests.support.package_index import write_files

pytestmark = pytest.mark.usefixtures("in_tmp_path")
SCRIPT = """
import os, pathlib, numpy as np, roost.train as fl
model = {"w": np.zeros(1)}
with fl.round(model, samples=1):
"""
CHECKPOINTS = """
    fl.cache
    with open("checkpoint", "ab") as file:
        file.truncate(size := max(file.tell(), 55_000_000) + 1)
    if fl.round_number() == 1:
        os.remove("old")
    assert not os.path.exists("old")
    model["w"] += size % 10 * int(next(pathlib.Path().glob("*/*/sgd.*")).read_text())
    if fl.round_number() == 3 and os.environ.get("CRASH" + "ES"):
        os.kill(os.getpid(), 9)
"""


@pytest.mark.system
def test_run_resumes_with_its_checkpoints_and_its_original_configuration(capsys, monkeypatch):
    """PROG-091, PROG-092."""
    files = {"src/train.py": SCRIPT + CHECKPOINTS, "configs/optim/sgd.yaml": "1", "old": ""}
    write_files(Path(), files)

    def run():
        def edit(_outcome):
            Path("configs/optim/sgd.yaml").write_text("100")

        return simulate("src/train.py", devices=1, rounds=4, name="a", on_round=edit).model["w"]

    monkeypatch.setenv("CRASHES", "1")
    with pytest.raises(RoostError, match="lost its worker"):
        run()
    monkeypatch.delenv("CRASHES")
    assert run() == 1 + 2 + 3 + 4
    assert "resuming run a after round 2" in capsys.readouterr().err
    assert run() == 10
    notes = capsys.readouterr().err
    assert "nothing was trained" in notes
    assert "sgd.yaml changed" in notes


@pytest.mark.system
def test_project_runs_but_reports_the_file_that_a_site_lacks(capsys, tmp_path):
    """PROG-097."""
    body = f"""
    import packaging
    data = fl.data_folder("data")
    (data / "cache").write_text((data / "rows.csv").read_text())
    model["w"] += int(open("{tmp_path}/table").read())
"""
    files = {"train.py": SCRIPT + body, "requirements.txt": "", "data/rows.csv": "1"}
    write_files(Path("study"), files)
    Path("table").write_text("2")
    assert simulate("study", devices=1, rounds=1).model["w"] == 2
    notes = capsys.readouterr().err
    assert f"cannot read {tmp_path}/table" in notes
    assert "fails without packaging; add the line `packaging` to requirements.txt" in notes
    assert notes.count("on a real device") == 2


@pytest.mark.parametrize(
    ("settings", "count"), [({}, 2), ({"models": ["org/base"]}, 1), ({"network": True}, 0)]
)
def test_network_and_cached_models_must_be_requested(monkeypatch, settings, count):
    """PROG-097."""
    monkeypatch.setattr(site_permissions, "warn", (warnings := []).append)
    permissions = site_permissions.SitePermissions([], 0, settings)
    permissions.check_host("127.0.0.1")
    permissions.check_host("hub.invalid")
    permissions.check_file("/cache/models--org--base/refs/main", os.O_RDONLY)
    assert len(warnings) == count


@pytest.mark.system
def test_run_warns_if_a_lack_of_memory_resets_its_loop(roost, monkeypatch):
    """PROG-072."""
    monkeypatch.setattr("roost.simulation.workers.script_workers.total_memory_mb", lambda: 1)
    loop = SCRIPT.replace("with fl.round", "for _ in fl.rounds")
    Path("train.py").write_text(f'{loop}    model["w"] += 1')
    result = roost("try", "--devices", 2, "--rounds", 1, "train.py")
    assert "warning: 2 processes do not fit in this machine's memory" in result.err


def test_hint_for_the_model_hub_names_the_models_setting(monkeypatch):
    """PROG-097."""
    monkeypatch.setattr(site_permissions, "warn", (warnings := []).append)
    site_permissions.SitePermissions([], 0, {}).check_host("huggingface.co")
    assert "`models`" in warnings[0]
