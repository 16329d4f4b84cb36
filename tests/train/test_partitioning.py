"""Dealing one data set to the devices that one machine plays."""

from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.train.datasets.partitioning import dirichlet_partition, iid_partition, parse_shard
from roost.train.errors import UsageError
from roost.train.trainer import Trainer

from .device import ScriptTask


@given(st.integers(1, 50), st.integers(0, 200))
def test_iid_partitions_are_disjoint_complete_and_balanced(total: int, more: int) -> None:
    data = np.arange(total + more)
    parts = [iid_partition(data, number, total) for number in range(1, total + 1)]
    assert sorted(np.concatenate(parts).tolist()) == data.tolist()
    assert max(map(len, parts)) - min(map(len, parts)) <= 1


class Images:
    """A data set that is read sample by sample, as PyTorch's are."""

    def __len__(self) -> int:
        """How many."""
        return 10

    def __getitem__(self, place: int) -> int:
        """Return one."""
        return place


class Both(NamedTuple):
    """Two columns."""

    x: Any
    y: Any


@pytest.mark.parametrize(
    "data",
    [
        np.arange(10),
        list(range(10)),
        Images(),
        (np.arange(10), list(range(10))),
        Both(np.arange(10), np.arange(10)),
        {"x": np.arange(10), "y": np.arange(10)},
    ],
    ids=lambda data: type(data).__name__,
)
def test_partition_selects_the_same_samples_for_every_container_type(data: Any) -> None:
    part = iid_partition(data, 2, 3)
    columns = (
        part.values() if isinstance(part, dict) else part if isinstance(part, tuple) else [part]
    )
    expected = iid_partition(np.arange(10), 2, 3).tolist()
    assert all([column[i] for i in range(len(column))] == expected for column in columns)
    assert isinstance(part, type(data)) or isinstance(data, Images)


def test_text_is_partitioned_into_contiguous_pieces() -> None:
    assert "".join(iid_partition("to be or not", n, 5) for n in range(1, 6)) == "to be or not"


def test_shard_returns_all_data_outside_a_simulation() -> None:
    assert Trainer({}).shard([1, 2, 3]) == [1, 2, 3]
    assert len(Trainer({"ROOST_SHARD": "1/3"}).shard([1, 2, 3])) == 1


def test_mounted_device_data_is_not_partitioned(tmp_path: Path) -> None:
    given = ScriptTask(tmp_path, settings={"dataset": "heart"})
    (tmp_path / "data/heart").mkdir()
    trainer = Trainer({**given.environ, "ROOST_SHARD": "1/3"})
    assert len(trainer.shard([1, 2, 3])) == 1
    assert trainer.data_folder("here") == tmp_path / "data/heart"
    assert trainer.shard([1, 2, 3]) == [1, 2, 3]


def test_shard_index_is_the_position_in_the_device_list() -> None:
    """All simulated devices receive the same setting."""
    assert parse_shard("a,b,c", "b") == (2, 3)


@pytest.mark.parametrize("text", ["a,b", "0/3", "4/3", "3", "a/b", ""])
def test_invalid_shard_setting_is_rejected(text: str) -> None:
    with pytest.raises(UsageError, match="ROOST_SHARD"):
        parse_shard(text)


@pytest.mark.parametrize(("data", "says"), [(iter([1]), "pass the dataset"), ([], "0 samples")])
def test_iterator_or_empty_data_cannot_be_partitioned(data: object, says: str) -> None:
    with pytest.raises(UsageError, match=says):
        iid_partition(data, 1, 2)


@given(st.integers(1, 30), st.integers(0, 400), st.sampled_from([0.01, 0.5, 100.0]))
def test_dirichlet_partitions_are_disjoint_complete_and_non_empty(
    total: int, more: int, alpha: float
) -> None:
    data = np.arange(total + more)
    parts = [dirichlet_partition(data, data % 7, alpha, n, total) for n in range(1, total + 1)]
    assert sorted(np.concatenate(parts).tolist()) == data.tolist()
    assert min(map(len, parts)) >= min(10, len(data) // total)


def mix(alpha: float, number: int, *, repeat: int = 100) -> Any:
    """Return which share of each of ten classes the device has that is this one of five."""
    labels = np.tile(np.arange(10), repeat)
    _, part = dirichlet_partition((labels, labels), labels, alpha, number, 5)
    return np.bincount(part, minlength=10) / repeat


def test_small_alpha_gives_non_iid_partitions() -> None:
    unlike, alike = (
        np.array([mix(alpha, number) for number in range(1, 6)]) for alpha in (0.1, 1000.0)
    )
    assert (unlike > 0.8).sum() >= 5
    assert abs(alike - 0.2).max() < 0.05


def test_train_and_test_partitions_have_the_same_label_distribution() -> None:
    assert abs(mix(0.3, 2) - mix(0.3, 2, repeat=30)).max() < 0.05


def test_shard_partitions_by_label_only_in_a_simulation() -> None:
    data = list(range(100))
    assert Trainer({}).shard(data, labels=data) == data
    parts = [Trainer({"ROOST_SHARD": f"{n}/2"}).shard(data, labels=[0] * 100) for n in (1, 2)]
    assert sorted(parts[0] + parts[1]) == data


@pytest.mark.parametrize(
    ("labels", "alpha", "says"),
    [
        ([0, 1], 0.5, "3 samples and 2 labels"),
        ([[0, 1], [1, 0], [1, 0]], 0.5, r"one class per sample, got shape \(3, 2\)"),
        ([0, 1, 1], 0.0, "must be positive"),
        ([], 0.5, "cannot partition 0 samples"),
    ],
)
def test_invalid_labels_or_alpha_are_rejected(labels: Any, alpha: float, says: str) -> None:
    with pytest.raises(UsageError, match=says):
        dirichlet_partition([1, 2, 3], labels, alpha, 1, 2)


def reference_owners(classes: Any, alpha: float, total: int) -> Any:
    """Assign samples one move at a time, as released versions do."""
    rng, owners = np.random.default_rng(20170328), np.empty(len(classes), dtype=np.int64)
    for number, share in enumerate(rng.dirichlet(np.full(total, alpha), size=classes.max() + 1)):
        rows = rng.permutation(np.flatnonzero(classes == number))
        cuts = (np.cumsum(share)[:-1] * len(rows)).round().astype(np.int64)
        for part, part_rows in enumerate(np.split(rows, cuts)):
            owners[part_rows] = part
    sizes, min_size = np.bincount(owners, minlength=total), min(10, len(classes) // total)
    for undersized in np.flatnonzero(sizes < min_size):
        while sizes[undersized] < min_size:
            largest = sizes.argmax()
            owners[rng.choice(np.flatnonzero(owners == largest))] = undersized
            sizes[largest] -= 1
            sizes[undersized] += 1
    return owners


@pytest.mark.parametrize("alpha", [0.001, 0.1, 5.0])
@pytest.mark.parametrize(("samples", "total"), [(40, 4), (21, 20), (600, 50), (3000, 1000)])
def test_dirichlet_partitions_match_the_released_algorithm(
    samples: int, total: int, alpha: float
) -> None:
    """PROG-073: no device is left empty, however skewed the shares are."""
    labels = np.arange(samples) % 7
    owners = reference_owners(labels, alpha, total)
    for number in range(1, total + 1, max(1, total // 20)):
        rows = dirichlet_partition(np.arange(samples), labels, alpha, number, total)
        assert len(rows) >= min(10, samples // total)
        assert rows.tolist() == np.flatnonzero(owners == number - 1).tolist()


@pytest.mark.parametrize("dtype", ["uint8", "uint64", "int16", "float32"])
@pytest.mark.parametrize("names", [range(256), (0, 1, 5), (1, 2, 3)])
def test_partitions_depend_only_on_the_order_of_labels(names: Any, dtype: str) -> None:
    """Labels that are class indices take a shortcut, which must not change the partitions."""
    classes = np.arange(600) % len(names)
    rows = dirichlet_partition(np.arange(600), np.array(names, dtype)[classes], 0.5, 1, 4)
    assert rows.tolist() == np.flatnonzero(reference_owners(classes, 0.5, 4) == 0).tolist()


def test_small_data_leaves_devices_empty_with_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    """PROG-073: a test set may have fewer samples than there are devices."""
    for parts in (
        [iid_partition([1, 2, 3], number, 5) for number in range(1, 6)],
        [dirichlet_partition([1, 2, 3], [0, 1, 1], 0.5, number, 5) for number in range(1, 6)],
    ):
        assert sorted(row for part in parts for row in part) == [1, 2, 3]
    assert "3 samples for 5 devices, so some devices have none" in capsys.readouterr().out
