"""Simulated devices agree on splits, people and class proportions."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.train.datasets.partitioning import Subset
from roost.train.trainer import Trainer

from tests.train.device import ScriptTask, warm_script
from tests.train.in_process import trainer_for

SCRIPT = """
import numpy as np, roost.train as fl
from data import train, test
model = {"train": np.zeros(60), "test": np.zeros(60)}
with fl.round(model, samples=1):
    model["train"][train] = model["test"][test] = 1
"""


def data_frame(rows: Any) -> Any:
    """Return a table whose index does not reveal a shuffle, as after `reset_index`."""
    return pytest.importorskip("pandas").DataFrame({"x": rows, "name": "a"})


def sparse_matrix(rows: Any, kind: str = "csr_matrix") -> Any:
    """Return one-hot rows in a SciPy format."""
    return getattr(pytest.importorskip("scipy.sparse"), kind)(np.eye(60)[rows])


def run_devices(folder: Path, split: str) -> list[Any]:
    """Return the rows that each of two devices trains and tests on."""
    (folder / "train.py").write_text(SCRIPT)
    (folder / "data.py").write_text(f"import random, numpy as np, roost.train as fl\n{split}")
    base, results = {"train": np.zeros(60), "test": np.zeros(60)}, []
    for number in (1, 2):
        task = ScriptTask(folder / str(number), base, proplet=f"d{number}")
        with warm_script(
            ("-m", "roost.train", str(folder / "train.py")), task, ROOST_SHARD=f"{number}/2"
        ) as script:
            script.await_done()
            assert "warning" not in script.finish()[0]
        results.append(task.updated_tensors())
    return results


@pytest.mark.system
@pytest.mark.parametrize("rows", ["np.random.permutation(60)", "random.sample(range(60), 60)"])
def test_an_unseeded_split_before_sharding_uses_each_row_once(tmp_path: Path, rows: str) -> None:
    """No device trains on another's test rows."""
    a, b = run_devices(tmp_path, f"r = {rows}\ntrain, test = fl.shard(r[:40]), r[40:]")
    assert (a["train"] + b["train"] + a["test"] == 1).all()
    assert (a["test"] == b["test"]).all()


@pytest.mark.system
def test_a_script_without_sharding_draws_its_own_data_on_each_device(tmp_path: Path) -> None:
    """Synthetic data must not become identical."""
    a, b = run_devices(tmp_path, "train = test = np.random.permutation(60)[:30]")
    assert (a["train"] != b["train"]).any()


@pytest.mark.parametrize(
    "wrap",
    [
        np.array,
        list,
        lambda rows: (rows, rows),
        lambda rows: Subset(range(60), rows),
        lambda rows: [(np.zeros(2), row) for row in rows],
        lambda rows: [{"text": str(row), "image": object()} for row in rows],
        lambda rows: [Path(f"{row}.png") for row in rows],
        lambda rows: rows.astype(str).astype(object),
        pytest.param(data_frame, marks=pytest.mark.extra),
        pytest.param(sparse_matrix, marks=pytest.mark.extra),
    ],
)
@pytest.mark.parametrize("seeds", [(0, 0), (0, 1)])
def test_devices_that_shard_different_data_are_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], wrap: Any, seeds: tuple[int, int]
) -> None:
    """Roost cannot seed a script's own generator."""
    for number, seed in enumerate(seeds, 1):
        fl = trainer_for(ScriptTask(tmp_path / str(number)), ROOST_SHARD=f"{number}/2")
        fl.shard(wrap(np.random.default_rng(seed).permutation(60)))
        fl.shard(np.arange(9))
    assert ("different data" in capsys.readouterr().out) == (seeds == (0, 1))


@pytest.mark.parametrize(
    "later", [np.arange(1, 60), np.arange(30.0, 90.0), np.array([7, 9], object)]
)
def test_a_person_stays_on_one_device_in_every_call(later: Any) -> None:
    """A test set may lack people, add some, or store their ids in another type."""
    first, held = np.repeat(np.arange(60), 5), []
    for number in range(1, 7):
        fl = Trainer({"ROOST_SHARD": f"{number}/6"})
        held += {*fl.shard(first, people=first), *fl.shard(later, people=later)}
    assert sorted(held) == sorted({*first, *later})


def test_ids_stored_as_bytes_are_the_same_people() -> None:
    """HDF5 files return text as bytes."""
    rows, fl = np.arange(60), Trainer({"ROOST_SHARD": "1/3"})
    train = fl.shard(rows, people=rows.astype(str))
    assert {*fl.shard(rows[1:], people=rows[1:].astype(bytes))} == {*train} - {0}


@pytest.mark.extra
@pytest.mark.parametrize("kind", ["csr_matrix", "csc_array", "coo_matrix"])
def test_sparse_features_stay_aligned_with_their_labels(kind: str) -> None:
    """Text vectorizers and one-hot encoders return sparse matrices."""
    rows = np.arange(60)
    x, y = Trainer({"ROOST_SHARD": "1/3"}).shard((sparse_matrix(rows, kind), rows))
    assert x.shape == (20, 60)
    assert x.toarray().argmax(axis=1).tolist() == y.tolist()


@pytest.mark.parametrize(
    ("data", "is_reported"),
    [
        (("good film", "bad film", "fine", "awful"), True),
        ({"x": (np.ones((8, 8)),) * 40}, True),
        (("training text", "validation text", "test text"), False),
        ((np.ones(8),) * 6, False),
    ],
)
def test_a_tuple_of_samples_is_reported(
    capsys: pytest.CaptureFixture[str], data: Any, is_reported: bool
) -> None:
    """`zip(*pairs)` returns tuples, whose items would each be cut into pieces."""
    Trainer({"ROOST_SHARD": "1/2"}).shard(data)
    assert ("pass a list" in "".join(capsys.readouterr())) == is_reported


def test_a_test_set_without_one_class_has_the_training_proportions() -> None:
    """The other classes must not shift."""
    labels, fl = np.repeat(np.arange(6), 200), Trainer({"ROOST_SHARD": "1/3"})
    train, test = (fl.shard(rows, labels=rows) for rows in (labels, labels[200:]))
    assert test.tolist() == train[train > 0].tolist()


@pytest.mark.parametrize(
    ("rows", "settings", "number", "is_reported"),
    [(9, {}, 1, True), (8, {}, 1, False), (9, {"seed": 1}, 1, False), (9, {}, 2, False)],
)
def test_sharding_check_includes_the_device_that_creates_the_model(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    rows: int,
    settings: dict[str, int],
    number: int,
    is_reported: bool,
) -> None:
    """That device shards before any round exists, and reuses the partition in round 1."""
    first = ScriptTask(tmp_path / "1", env={"ROUND_ID": ""})
    trainer_for(first, ROOST_SHARD="1/2").shard(np.arange(8))
    second = ScriptTask(tmp_path / "2", {"w": np.ones(1)}, number, settings)
    trainer_for(second, ROOST_SHARD="2/2").shard(np.arange(rows))
    assert ("different data" in capsys.readouterr().out) == is_reported
