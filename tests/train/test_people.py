"""Scripts whose samples are grouped by person."""

import numpy as np
import pytest
from roost.train import split_by_person
from roost.train.datasets.people import People
from roost.train.errors import UsageError
from roost.train.trainer import Trainer

from .device import environment
from .test_dp_sgd import cost_of, outputs, private_task

IDS = np.array([f"p{n % 20}" for n in range(100)])
LITTLE_NOISE = {"noise": 0.01, "rate": 1, "steps": 1, "clip": 0.5, "count_noise": 0.01}


def test_a_split_keeps_each_person_on_one_side():
    train, held_out = split_by_person(IDS, 0.25)
    assert sorted([*train, *held_out]) == list(range(100))
    assert (len({*IDS[held_out]}), {*IDS[held_out]} & {*IDS[train]}) == (5, set())


def test_a_shard_has_all_samples_of_its_people():
    shards = [Trainer({"ROOST_SHARD": f"{n}/3"}).shard(IDS, people=IDS) for n in (1, 2, 3)]
    assert [len(shard) for shard in shards] == [35, 35, 30]
    assert sum(len({*shard}) for shard in shards) == 20


def test_every_sample_of_a_person_can_be_drawn():
    people = People(["b", "a", "b", "b"])
    assert {tuple(people.draw_samples([0, 1])) for _ in range(200)} == {(1, 0), (1, 2), (1, 3)}


@pytest.mark.parametrize("ids", [[1.0, np.nan], ["a", None], [[1], [2]], 5])
def test_invalid_ids_are_rejected(ids):
    with pytest.raises(UsageError, match="`people`"):
        People(ids)


def train_privately(torch, task, people):
    """Train on 100 equal rows, whose gradients are all clipped."""
    pytest.importorskip("opacus", reason="SKIPPED LOUDLY: `make torch` installs Opacus")
    model, data = torch.nn.Linear(1, 1, bias=False), torch.utils.data
    optimizer = torch.optim.SGD(model.parameters(), lr=1)
    loader = data.DataLoader(data.TensorDataset(torch.ones(100, 1)), batch_size=8)
    fl, sizes = Trainer(environment(task)), []
    with fl.round(model, samples=100, people=people):
        for (x,) in fl.private(model, optimizer, loader):
            optimizer.zero_grad()
            model(x).mean().backward()
            optimizer.step()
            sizes.append(len(x))
    return sizes


@pytest.fixture
def task(tmp_path):
    task = private_task(tmp_path, {"weight": np.zeros((1, 1), np.float32)}, dp=LITTLE_NOISE)
    (tmp_path / "data/train").mkdir()
    np.save(tmp_path / "data/train/subjects.npy", np.arange(100, dtype="<u4") // 5)
    return task


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:Full backward hook", "ignore::DeprecationWarning")
def test_a_private_round_counts_and_samples_people(torch, task):
    """DP-016."""
    assert train_privately(torch, task, IDS)[-1] == 20
    assert task.update().num_samples == 20
    assert task.updated_tensors()["weight"].item() == pytest.approx(-0.5, abs=0.01)
    assert cost_of(task)[0] == {"noise": 0.01, "rate": 1, "steps": 1}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("people", "message"), [(None, "imported with --id"), (IDS[:99], "one id for each")]
)
def test_a_script_that_ignores_the_people_is_rejected(torch, task, people, message):
    """DP-017."""
    with pytest.raises(UsageError, match=message):
        train_privately(torch, task, people)
    assert not (task.folder / "out/update").exists()


@pytest.mark.slow
def test_a_table_with_an_id_but_no_label_also_needs_people(torch, task):
    """DP-017: such a table has only `analysis_subjects.npy`. The rejection costs nothing."""
    data = task.folder / "data/train"
    (data / "subjects.npy").rename(data / "analysis_subjects.npy")
    with pytest.raises(UsageError, match=r"entries of analysis_subjects\.npy"):
        train_privately(torch, task, None)
    assert not outputs(task)
