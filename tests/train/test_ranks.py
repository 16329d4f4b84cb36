"""The ranks that `torchrun` starts share one task (CODE-020)."""

import numpy as np
import pytest

from .device import ScriptTask, run

SCRIPT = """
import numpy as np
import roost.train as fl

model = {"w": np.zeros(1), "own": np.zeros(1)}
fl.evaluate(lambda: print("evaluated", model["w"]) or {"loss": 1}, samples=1)
with fl.round(model, samples=1, keep="own"):
    for _ in fl.epochs(3):
        model["w"] += 1
"""
RANK_1 = {"TORCHELASTIC_RUN_ID": "none", "WORLD_SIZE": "2", "RANK": "1", "ROOST_CONTROL": "99"}
BASE = {"w": np.array([5.0])}


@pytest.mark.parametrize(("base", "args"), [(BASE, ()), (BASE, ("evaluate",)), (None, ())])
def test_other_ranks_load_the_model_and_write_nothing(tmp_path, base, args):
    (tmp_path / "train.py").write_text(SCRIPT)
    task = ScriptTask(tmp_path / "task", base, args=args, settings={"checkpoint_s": 0})
    before = set(tmp_path.rglob("*"))
    result = run(tmp_path / "train.py", task, **RANK_1, ROOST_CHECKPOINT=str(tmp_path))
    assert (result.returncode, result.stderr) == (0, "")
    assert ("evaluated [5.]" in result.stdout) == (base is not None)
    assert set(tmp_path.rglob("*")) == before


def test_private_round_is_refused_with_several_ranks(tmp_path):
    (tmp_path / "train.py").write_text(SCRIPT)
    privacy = {"noise": 1.0, "clip": 1.0, "rate": 0.1, "steps": 1, "count_noise": 1.0}
    task = ScriptTask(tmp_path / "task", BASE, settings={"dp_sgd": privacy})
    result = run(tmp_path / "train.py", task, **RANK_1)
    assert result.returncode
    assert "cannot combine differential privacy with several ranks" in result.stderr
