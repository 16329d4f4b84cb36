"""State that outlives a task: residuals, local tensors and warnings."""

import json
import os
from pathlib import Path

import numpy as np
import pytest
from roost.train.frameworks.model_detection import as_model
from roost.train.participation import Participation
from roost.train.tasks import Task
from roost.train.updates.topk import MAX_UNUSED_S, ResidualStore
from roost.train.weights.model_files import read_model, write_model

from tests.train.device import ScriptTask, warm_script

BASE = {"w": np.zeros(8, np.float32)}
CHANGE = np.arange(1, 9, dtype=np.float32)


def train(
    folder: Path, round_id: str, version: int, made_by: str, kind: str = "topk:0.5", rate: int = 1
) -> bool:
    """Train a version that round ``made_by`` produced; return whether the update is nonzero."""
    env = {"UPDATE_TYPE": kind, "MODEL_URI": f"fl/models/m_v{version}", "ROUND_ID": round_id}
    write_model(folder / "model", BASE, {"publish_id": made_by} if made_by else {})
    model = {"w": BASE["w"].copy()}
    task = Task((), env, folder, folder)
    participation = Participation(task, as_model(model), 3, (), {"ROOST_KEPT": str(folder)})
    participation.load()
    model["w"] += rate * CHANGE
    participation.submit_update()
    return b'"shape":[0,2]' not in (folder / "update").read_bytes()


@pytest.mark.parametrize(
    ("round_id", "version", "made_by", "is_used"),
    [
        pytest.param("a:0005", 4, "a:0004", True, id="same experiment"),
        pytest.param("b:0001", 9, "a:0009", True, id="next experiment"),
        pytest.param("b:0001", 1, "a:0001", True, id="same version"),
        pytest.param("c:0001", 2, "b:0002", False, id="new model"),
        pytest.param("c:0001", 1, "b:0001", False, id="new model at the same version"),
    ],
)
def test_a_residual_stays_with_its_lineage(
    tmp_path: Path, round_id: str, version: int, made_by: str, is_used: bool
) -> None:
    """PROG-065."""
    train(tmp_path, "a:0001", 0, "")
    train(tmp_path, "a:0002", 1, "a:0001")
    assert train(tmp_path, round_id, version, made_by, rate=0) == is_used


def test_a_residual_survives_a_failed_experiment(tmp_path: Path) -> None:
    """PROG-065."""
    train(tmp_path, "a:0001", 0, "")
    train(tmp_path, "b:0001", 1, "a:0001")
    assert train(tmp_path, "c:0001", 1, "a:0001", rate=0)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_previous_release_residual_is_used_until_the_model_restarts(
    tmp_path: Path, is_replaced: bool
) -> None:
    """A round of any update type deletes an outdated residual (PROG-065)."""
    file = tmp_path / "device/m.rest"
    file.parent.mkdir()
    write_model(file, {"before.w": CHANGE, "after.w": CHANGE}, {"uri": "fl/models/m_v1"})
    if is_replaced:
        train(tmp_path, "b:0001", 0, "", "F32")
    assert file.exists() != is_replaced
    assert train(tmp_path, "c:0001", 2, "b:0002", rate=0) != is_replaced


def test_residuals_of_other_models_are_bounded_in_age_and_size(tmp_path: Path) -> None:
    """PROG-066."""
    now = 2 * MAX_UNUSED_S
    ages = {"m.rest": now, "m.safetensors": now, ".a.rest.part": now, "b.rest": 2, "c.rest": 1}
    for name, age in ages.items():
        write_model(tmp_path / name, BASE)
        os.utime(tmp_path / name, (now - age, now - age))
    store = ResidualStore(tmp_path / "m.rest", "fl/models/m_v1")
    store.prune(now)
    assert set(ages) - {file.name for file in tmp_path.iterdir()} == {".a.rest.part"}
    store.prune(now, max_bytes=store.file.stat().st_size)
    assert {file.name for file in tmp_path.iterdir()} == {"m.rest", "m.safetensors", "c.rest"}


def test_a_round_deletes_expired_residuals(tmp_path: Path) -> None:
    """PROG-066."""
    file = tmp_path / "device/deleted.rest"
    file.parent.mkdir()
    file.touch()
    os.utime(file, (0, 0))
    train(tmp_path, "a:0001", 0, "", "F32")
    assert not file.exists()


SCRIPT = """
import numpy as np, roost.train as fl
model = {"w": np.zeros(8, "float32"), "local": np.zeros(1, "float32")}
for settings in fl.rounds(model, samples=1, keep="local"):
    model["local"] += 1
    model["w"] += settings.get("rate", 1) * model["local"]
    fl.log(rate=settings.get("rate", 1))
"""


def run_rounds(folder: Path, *rounds: tuple[str, int, int]) -> list[dict[str, object]]:
    """Run (round id, version, learning rate) rounds in one process; return its reports."""
    (folder / "train.py").write_text(SCRIPT)
    first, *others = (
        ScriptTask(folder / f"t{i}", BASE, version + 1, {"rate": rate}, env={"ROUND_ID": round_id})
        for i, (round_id, version, rate) in enumerate(rounds)
    )
    with warm_script(folder / "train.py", first) as script:
        script.await_done()
        for task in others:
            script.run_task(task)
        return [json.loads(line) for line in script.finish()[0].splitlines()]


@pytest.mark.parametrize(("version", "expected"), [(0, 1), (2, 3)])
def test_local_tensors_restart_with_a_new_model(
    tmp_path: Path, version: int, expected: int
) -> None:
    """PROG-065."""
    run_rounds(tmp_path, ("a:0001", 0, 1), ("a:0002", 1, 1), ("b:0001", version, 1))
    assert read_model(tmp_path / "device-1/m.safetensors")["local"].tolist() == [expected]


def test_a_warning_is_not_repeated_in_the_next_task(tmp_path: Path) -> None:
    """PROG-013."""
    reports = run_rounds(tmp_path, ("a:0001", 0, 0), ("b:0001", 1, 1), ("c:0001", 2, 0))
    warned = [(report["rate"], "changed nothing" in str(report)) for report in reports]
    assert warned == [(0, False), (0, True), (1, False), (0, False), (0, True)]
