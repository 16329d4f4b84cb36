"""Random numbers of a script: the same again for the same seed, and others in each round."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.train.seeds import seed_of

from .device import PROPLET, ScriptTask, run, warm_script

# Forks would share a hash seed, and would have imported the libraries before any seeding.
pytestmark = [pytest.mark.extra, pytest.mark.new_interpreters]

SCRIPT = """
import numpy as np
import roost.train as fl

model = {"made": np.random.random(1), "drawn": np.zeros(1)}
split = np.random.random()
with fl.round(model, samples=1):
    model["made"][0] = split
    model["drawn"][0] = np.random.random()
"""
BASE = {"made": np.zeros(1), "drawn": np.zeros(1)}


def test_seed_is_reproducible_and_varies_by_round_and_device(tmp_path: Path) -> None:
    (tmp_path / "train.py").write_text(SCRIPT)

    def drawn(name: str, number: int, seed: int, proplet: str) -> float:
        given = ScriptTask(tmp_path / name, BASE, number, {"seed": seed}, proplet=proplet)
        assert run(tmp_path / "train.py", given).returncode == 0
        return float(given.updated_tensors()["drawn"][0])

    first = drawn("t1", 1, 5, "a")
    assert drawn("t2", 1, 5, "a") == first
    others = {drawn("t3", 2, 5, "a"), drawn("t4", 1, 5, "b"), drawn("t5", 1, 6, "a")}
    assert len({first, *others}) == 4


def test_random_draws_before_the_round_are_identical_in_every_round(tmp_path: Path) -> None:
    """Otherwise one round would train on data that another round held out."""
    (tmp_path / "train.py").write_text(SCRIPT)
    command = ("-m", "roost.train", str(tmp_path / "train.py"))
    made, splits = [], []
    for run_, seed in enumerate((1, 1, 2)):
        settings = {"seed": seed}
        first = ScriptTask(tmp_path / f"{run_}-0", settings=settings)
        rounds = [ScriptTask(tmp_path / f"{run_}-{n}", BASE, n, settings) for n in (1, 2)]
        with warm_script(command, first) as process:
            process.await_done()
            for given in rounds:
                process.run_task(given)
        made.append(float(first.initial_model().tensors["made"][0]))
        splits += [float(given.updated_tensors()["made"][0]) for given in rounds]
    assert made[0] == made[1] != made[2]
    assert splits[0] == splits[1] == splits[2] == splits[3]
    assert splits[4] == splits[5] != splits[0]


def test_pytorch_is_seeded_even_if_imported_late(tmp_path: Path, torch: Any) -> None:
    """Regression: the first round was seeded too late and held out different rows."""
    (tmp_path / "train.py").write_text(
        "import numpy as np\nimport roost.train as fl\nfrom importlib.util import find_spec\n"
        "model = {'made': np.zeros(1)}\ndef main():\n    find_spec('torch')\n    import torch\n"
        "    split = float(torch.rand(1))\n"
        "    with fl.round(model, samples=1): model['made'][0] = split\nmain()\n"
    )
    base = {"made": np.zeros(1)}
    tasks = [ScriptTask(tmp_path / str(n), base, n) for n in (1, 2)]
    with warm_script(("-m", "roost.train", str(tmp_path / "train.py")), tasks[0]) as process:
        process.await_done()
        process.run_task(tasks[1])
    first, second = (float(task.updated_tensors()["made"][0]) for task in tasks)
    assert first == second
    torch.manual_seed(seed_of("None", PROPLET))
    assert first == float(torch.rand(1))
