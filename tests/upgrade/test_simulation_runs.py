"""A recorded simulation run, which was killed in round 3, is listed and resumed."""

import subprocess
from pathlib import Path

import pytest
from roost.simulation import load_runs, simulate
from roost.simulation.runs.device_logs import log_file, read_log
from roost.site.state_dir import StateDir

RECORDED = Path(__file__).parent / "simulation_run"
# Never change this record.
LOGS = {
    "logs/proplet-1.log.1": "==> initial model <==\ncreated\n==> round 1 <==\nloss 0.9\n",
    "logs/proplet-1.log": "==> round 1, evaluation <==\naccuracy 0.5\n==> round 2 <==\nloss 0.7\n",
}


@pytest.mark.system
def test_recorded_run_resumes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    subprocess.run(["tar", "-xzf", RECORDED / "1.tar.gz"], cwd=tmp_path, check=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    assert [(run.name, run.status) for run in load_runs()] == [("a", "interrupted")]
    rounds: list[object] = []
    run = simulate("train.py", devices=2, rounds=4, name="a", on_round=rounds.append)
    assert (len(rounds), len(run.history), run.model["w"]) == (2, 4, 1 + 2 + 3 + 4)


@pytest.mark.system
def test_recorded_stamps_reveal_only_changed_data(tmp_path, monkeypatch, capsys):
    subprocess.run(["tar", "-xzf", RECORDED / "2.tar.gz"], cwd=tmp_path, check=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    assert simulate("train.py", devices=1, rounds=1, name="a").model["w"] == 2
    assert "changed" not in capsys.readouterr().err
    Path("data/step").write_text("3")
    simulate("train.py", devices=1, rounds=1, name="a")
    assert "warning: data/ changed" in capsys.readouterr().err


def test_recorded_logs_are_read_by_round(tmp_path):
    (tmp_path / "logs").mkdir()
    for name, text in LOGS.items():
        (tmp_path / name).write_text(text)
    file = log_file(StateDir(tmp_path), "proplet-1")
    shown = [[line for line in read_log(file, n) if not line.startswith("==>")] for n in range(3)]
    assert shown == [["created"], ["loss 0.9", "accuracy 0.5"], ["loss 0.7"]]
