"""What a script measures, on what it holds back and on a test set."""

import json
from pathlib import Path

import numpy as np
import pytest

from .device import ScriptTask, run, warm_script

SCRIPT = """
import numpy as np
import roost.train as fl

model = {"w": np.zeros(2, np.float32)}

def measure():
    return {"loss": float(model["w"].sum()), "num_samples": 40 if fl.has_test_set() else 4}

fl.evaluate(measure)
for _ in fl.rounds(model, samples=fl.settings.get("samples", 1)):
    model["w"] += fl.version()
"""
BASE = {"w": np.array([1, 2], np.float32)}
ALL = ("evaluate", "all")
HELD_OUT = ("evaluate", "held_out")


def told(given: ScriptTask) -> dict[str, float]:
    """Return what a script measured."""
    found: dict[str, float] = json.loads((given.folder / "out/metrics.json").read_text())
    return found


def write(folder: Path, text: str = SCRIPT) -> Path:
    """Write a script."""
    (folder / "train.py").write_text(text)
    return folder / "train.py"


def test_evaluation_uses_all_data_only_for_a_test_set_task(tmp_path: Path) -> None:
    one = ScriptTask(tmp_path / "t1", BASE, 1, args=ALL)
    two, three = (
        ScriptTask(tmp_path / f"t{n}", BASE, n, args=a) for n, a in ((2, HELD_OUT), (3, ()))
    )
    with warm_script(write(tmp_path), one) as process:
        process.await_done()
        process.run_task(two)
        process.run_task(three)
    assert told(one) == {"loss": 3, "num_samples": 40}
    assert told(two) == {"loss": 3, "num_samples": 4}
    assert three.update().base == {"loss": 3, "num_samples": 4}
    assert three.updated_tensors()["w"].tolist() == [3, 4], "it begins with version 2"


def test_evaluation_only_device_needs_no_training_data(tmp_path: Path) -> None:
    script, none = write(tmp_path), {"samples": 0}
    tests = ScriptTask(tmp_path / "t1", BASE, settings=none, args=ALL)
    assert run(script, tests).returncode == 0
    assert told(tests)["num_samples"] == 40
    assert (
        "no training data" in run(script, ScriptTask(tmp_path / "t2", BASE, settings=none)).stderr
    )


@pytest.mark.parametrize(
    "script",
    [
        SCRIPT.replace("fl.evaluate(measure)", ""),
        SCRIPT.replace("(measure)", "(measure, samples=0)"),
        SCRIPT.replace("else 4", "else 0"),
    ],
    ids=["no function", "no samples", "the function finds none"],
)
def test_script_without_evaluation_data_reports_zero_samples_and_trains(
    tmp_path: Path, script: str
) -> None:
    """An experiment stops requesting evaluations if all devices report zero samples (ROUND-066)."""
    asked, trains = (
        ScriptTask(tmp_path / "t1", BASE, args=HELD_OUT),
        ScriptTask(tmp_path / "t2", BASE, 2),
    )
    with warm_script(write(tmp_path, script), asked) as process:
        process.await_done()
        process.run_task(trains)
    assert told(asked) == {"num_samples": 0}
    assert trains.update().base == {}


def test_evaluating_a_test_set_without_an_evaluate_call_fails(tmp_path: Path) -> None:
    script = write(tmp_path, SCRIPT.replace("fl.evaluate(measure)", ""))
    done = run(script, ScriptTask(tmp_path / "t", BASE, args=ALL))
    assert "does not evaluate the test set; call `roost.train.evaluate" in done.stderr
