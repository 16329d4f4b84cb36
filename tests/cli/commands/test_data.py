"""Digits are dealt without loss, CSV files are read or refused by line and column."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.client import digits
from roost.client.digits import Split, load_digits, partition_non_iid, split_off_test
from roost.client.errors import UsageError
from roost.site.state_dir import StateDir

from tests.support.cli import CommandResult
from tests.support.hypothesis_settings import examples

DIGITS = load_digits()
SHIPPED = "09f66e6debdee2cd2b5ae59e0d6abbb73fc2b0e0185d2e1957e9ebb51e23aa22"
"""The digest of scikit-learn's datasets/data/digits.csv.gz."""


def rows(samples: Split) -> list[bytes]:
    """Each sample as bytes, sorted, to compare sets of samples."""
    return sorted(x.tobytes() + y.tobytes() for x, y in zip(samples.x, samples.y, strict=True))


def test_digits_match_the_scikit_learn_dataset() -> None:
    file = Path(digits.__file__).with_name("digits.csv.gz")
    assert hashlib.sha256(file.read_bytes()).hexdigest() == SHIPPED
    assert DIGITS.x.shape == (1797, 64)
    assert DIGITS.x.dtype == np.float32
    assert DIGITS.y.dtype == np.int64
    assert (DIGITS.x.min(), DIGITS.x.max()) == (0.0, 1.0)
    assert np.bincount(DIGITS.y).tolist() == [178, 182, 177, 183, 181, 182, 181, 179, 174, 180]


@given(seed=st.integers(0, 2**32))
@examples(25)
def test_test_split_holds_out_a_fifth_and_loses_no_samples(seed: int) -> None:
    train, test = split_off_test(DIGITS, seed)
    assert len(test) == 359
    both = Split(np.concatenate([train.x, test.x]), np.concatenate([train.y, test.y]))
    assert rows(both) == rows(DIGITS)


@given(
    shares=st.integers(1, 12),
    seed=st.integers(0, 2**32),
    alpha=st.floats(0.2, 100),
    at_least=st.integers(0, 10),
)
@examples(40)
def test_every_sample_is_assigned_to_exactly_one_partition(
    shares: int, seed: int, alpha: float, at_least: int
) -> None:
    parts = partition_non_iid(DIGITS, shares, seed, alpha=alpha, at_least=at_least)
    assert len(parts) == shares
    assert min(map(len, parts)) >= at_least
    together = Split(np.concatenate([p.x for p in parts]), np.concatenate([p.y for p in parts]))
    assert rows(together) == rows(DIGITS)


def test_partitioning_is_determined_by_the_seed() -> None:
    def sizes(seed: int) -> list[int]:
        return [len(p) for p in partition_non_iid(DIGITS, 5, seed, alpha=0.5, at_least=20)]

    assert sizes(3) == sizes(3)
    assert sizes(3) != sizes(4)


def test_smaller_alpha_increases_label_skew() -> None:
    def skew(alpha: float) -> float:
        parts = [
            p for s in range(5) for p in partition_non_iid(DIGITS, 5, s, alpha=alpha, at_least=20)
        ]
        return float(np.mean([np.bincount(p.y).max() / len(p) for p in parts]))

    assert skew(0.5) > 1.5 * skew(100)


def test_too_many_proplets_are_refused() -> None:
    with pytest.raises(UsageError, match="among 100 proplets"):
        partition_non_iid(DIGITS, 100, 0, alpha=0.5, at_least=20)


def test_data_digits_writes_partitions_without_the_test_split(
    roost: Callable[..., CommandResult], state: StateDir
) -> None:
    answer = roost("data", "digits", "--proplets", 4, "--state", state.root, "--json")
    assert answer.code == 0
    assert sum(row["samples"] for row in answer.json) == 1797 - 359
    test_x = np.load(state.held_out_dir("digits-test") / "x.npy")
    held_back = {x.tobytes() for x in test_x}
    for name in state.proplet_names():
        x = np.load(state.mount(name, "train") / "x.npy")
        y = np.load(state.mount(name, "train") / "y.npy")
        assert (x.dtype, y.dtype, x.shape) == (np.float32, np.int64, (len(y), 64))
        assert not held_back & {row.tobytes() for row in x} - duplicates()
    assert state.proplet_names() == ["proplet-1", "proplet-2", "proplet-3", "proplet-4"]


def duplicates() -> set[bytes]:
    """Images that the set itself holds twice, if any."""
    seen: dict[bytes, int] = {}
    for x in DIGITS.x:
        seen[x.tobytes()] = seen.get(x.tobytes(), 0) + 1
    return {x for x, times in seen.items() if times > 1}


def write(folder: Path, text: str | bytes) -> Path:
    """A CSV file."""
    file = folder / "x.csv"
    file.write_bytes(text if isinstance(text, bytes) else text.encode())
    return file


def test_data_import_writes_rows_to_the_proplet_mount(
    roost: Callable[..., CommandResult], tmp_path: Path, state: StateDir
) -> None:
    file = write(tmp_path, "a,b,y\n1,2,0\n3,4,1\n")
    args = ["data", "import", file, "--label", "y", "--on", "proplet-2"]
    args += ["--state", state.root]
    answer = roost(*args, "--dataset", "own", "--json")
    assert answer.code == 0
    assert answer.json[0]["samples"] == 2
    assert answer.json[0]["classes"] == 2
    assert np.load(state.mount("proplet-2", "own") / "x.npy").tolist() == [[1, 2], [3, 4]]


def test_existing_data_is_overwritten_only_with_replace(
    roost: Callable[..., CommandResult], tmp_path: Path, state: StateDir
) -> None:
    file = write(tmp_path, "a,b,y\n1,2,0\n3,4,1\n")
    at = ["--state", state.root]
    args = ["data", "import", file, "--label", "y", "--on", "proplet-1", *at]
    first = roost(*args)
    [note] = first.err.splitlines()
    assert (first.code, "this device trusts its site" in note) == (0, True)
    for again in (args, ["data", "digits", "--proplets", 2, *at]):
        answer = roost(*again)
        assert answer.code == 2
        assert "proplet-1 already has data in 'train'; --replace overwrites it" in answer.err
        assert len(np.load(state.mount("proplet-1", "train") / "y.npy")) == 2
    assert roost("data", "digits", "--proplets", 2, "--replace", *at).code == 0
    assert len(np.load(state.mount("proplet-1", "train") / "y.npy")) > 2


def test_import_warns_if_roost_was_never_started_in_the_folder(
    roost: Callable[..., CommandResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Most commands work from any folder, so the mistake would go unnoticed."""
    monkeypatch.chdir(tmp_path)
    file = write(tmp_path, "a,b,y\n1,2,0\n3,4,1\n")
    answer = roost("data", "import", file, "--label", "y", "--on", "proplet-1")
    assert answer.code == 0
    assert "no Roost has been started in this folder" in answer.err


def test_importing_for_an_unknown_proplet_fails_and_stores_nothing(
    roost: Callable[..., CommandResult], tmp_path: Path, state: StateDir
) -> None:
    """A mistyped id is a usage error, because no proplet would read the data."""
    file = write(tmp_path, "a,b,y\n1,2,0\n3,4,1\n")
    at = ["--state", state.root]
    answer = roost("data", "import", file, "--label", "y", "--on", "porplet-1", *at)
    assert answer.code == 2
    assert "has no proplet 'porplet-1'" in answer.err
    assert not state.proplet("porplet-1").exists()
    rows = roost("data", "digits", "--json", *at).json
    assert [row["proplet"] for row in rows] == [f"proplet-{n}" for n in range(1, 6)]


def test_missing_csv_is_a_usage_error(roost: Callable[..., CommandResult]) -> None:
    answer = roost("data", "import", "no.csv", "--label", "y", "--on", "proplet-1", "--json")
    assert answer.code == 2
    assert answer.json == [
        {"error": "cannot read no.csv: No such file or directory", "exit_code": 2}
    ]


def test_data_option_imports_into_an_enrolled_device_directory(
    roost: Callable[..., CommandResult], tmp_path: Path, state: StateDir
) -> None:
    """An enrolled device does not read data from the state folder."""
    file = tmp_path / "f.csv"
    file.write_text("x,y\n1,0\n2,1\n")
    args = ["data", "import", file, "--label", "y", "--state", state.root]
    assert roost(*args, "--data-dir", tmp_path / "data").code == 0
    assert np.load(tmp_path / "data/train/x.npy").tolist() == [[1.0], [2.0]]
    assert "--replace" in roost(*args, "--data-dir", tmp_path / "data").err
    assert roost(*args).code == 2
    assert roost(*args, "--data-dir", tmp_path, "--on", "p").code == 2
