"""Weighted means: of metrics, of blocks, and of whole files."""

import errno
import itertools
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra import numpy as npst
from roost.coordinator.adapters import tensor_files
from roost.coordinator.adapters.aggregation import BLOCK_SIZE, aggregate_updates
from roost.coordinator.core.aggregation.weighted_average import weighted_mean
from roost.protocol.round.formats.model import digest, encode_safetensors, parse_safetensors
from roost.protocol.round.formats.tensorfile import read_layout
from roost.protocol.round.refusals import NOT_FINITE
from roost.wire.refusal import RejectedError

from tests.support.hypothesis_settings import examples

COUNTER = itertools.count()
WEIGHTS = st.lists(st.integers(1, 10**9), min_size=1, max_size=6)
DTYPES = ("<f2", "<f4", "<f8")


@given(WEIGHTS, st.sampled_from(DTYPES), st.data())
def test_block_mean_is_weighted_and_summed_in_order_in_float64(
    weights: list[int], dtype: str, data: st.DataObject
) -> None:
    """ROUND-020."""
    elements = npst.from_dtype(np.dtype(dtype), min_value=-1e4, max_value=1e4)
    blocks = [data.draw(npst.arrays(dtype, 5, elements=elements)) for _ in weights]
    out = weighted_mean(blocks, weights, np.full(5, np.nan), np.full(5, np.nan))
    wide = [block.astype(np.float64) for block in blocks]
    np.testing.assert_allclose(out, np.average(wide, axis=0, weights=weights), rtol=1e-9, atol=1e-9)
    in_order = np.zeros(5)
    for block, weight in zip(wide, weights, strict=True):
        in_order = in_order + block * float(weight)
    np.testing.assert_array_equal(out, in_order / float(sum(weights)))


def test_mismatched_block_and_weight_counts_raise() -> None:
    with pytest.raises(ValueError, match="argument"):
        weighted_mean([np.ones(1)], [1, 2], np.empty(1), np.empty(1))


def test_mean_of_identical_float32_updates_is_exact() -> None:
    block = np.random.default_rng(1).standard_normal(1000).astype(np.float32)
    weights = [3, 1_000_000_000, 7]
    mean = weighted_mean([block] * 3, weights, np.empty(1000), np.empty(1000))
    np.testing.assert_array_equal(mean.astype(np.float32), block)


def write(folder: Path, tensors: dict[str, Any]) -> Path:
    """Write a spooled update."""
    path = folder / f"u{next(COUNTER)}"
    path.write_bytes(encode_safetensors(tensors, {}))
    return path


def run(
    folder: Path, base: dict[str, Any], updates: list[dict[str, Any]], weights: list[int]
) -> bytes:
    """Average updates and return the file."""
    paths = [write(folder, each) for each in updates]
    layout = read_layout(encode_safetensors(base, {"architecture": "mlp"}))
    into = folder / "out"
    made = aggregate_updates(paths, weights, layout, into).digest
    content = into.read_bytes()
    model = parse_safetensors(content)
    assert model.metadata == {"architecture": "mlp"}
    assert made == digest(model.tensors)
    return content


@given(st.data())
@examples(30)
def test_files_are_averaged_for_any_dtype_and_tensor_size(
    tmp_path_factory: pytest.TempPathFactory, data: st.DataObject
) -> None:
    folder = tmp_path_factory.mktemp("average")
    rng = np.random.default_rng(data.draw(st.integers(0, 99)))
    size = data.draw(
        st.sampled_from([0, 1, BLOCK_SIZE - 1, BLOCK_SIZE, BLOCK_SIZE + 1, 2 * BLOCK_SIZE + 5])
    )
    dtype = data.draw(st.sampled_from(DTYPES))
    base = {"w": np.zeros(size, dtype), "b": np.zeros((), "<f8"), "a": np.zeros((2, 3), "<f2")}
    updates = [
        {name: rng.standard_normal(each.shape).astype(each.dtype) for name, each in base.items()}
        for _ in range(3)
    ]
    weights = [1, 5, 10**9]
    found = parse_safetensors(run(folder, base, updates, weights)).tensors
    for name, each in base.items():
        total = np.zeros(each.shape)
        for update, weight in zip(updates, weights, strict=True):
            total = total + np.asarray(update[name], np.float64) * float(weight)
        np.testing.assert_array_equal(found[name], (total / sum(weights)).astype(each.dtype))
        assert found[name].dtype == each.dtype


def test_mean_of_mixed_dtype_updates_has_the_base_dtype(tmp_path: Path) -> None:
    """UPDATE-004."""
    updates = [{"w": np.asarray([0.1, 0.2])}, {"w": np.asarray([0.3, 0.4], "<f4")}]
    found = parse_safetensors(run(tmp_path, {"w": np.zeros(2, "<f4")}, updates, [1, 1]))
    np.testing.assert_allclose(found.tensors["w"], [0.2, 0.3], rtol=1e-6)
    assert found.tensors["w"].dtype == np.float32


def test_more_updates_than_the_open_file_limit_give_the_same_mean(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    base = {"w": np.zeros(BLOCK_SIZE + 3, "<f4")}
    updates = [{"w": np.full(BLOCK_SIZE + 3, value, "<f4")} for value in (1, 2, 6)]
    wanted = run(tmp_path, base, updates, [1, 1, 1])
    monkeypatch.setattr(tensor_files, "_MAX_OPEN", 1)
    assert run(tmp_path, base, updates, [1, 1, 1]) == wanted
    assert parse_safetensors(wanted).tensors["w"][-1] == 3


@pytest.mark.parametrize(("dtype", "value"), [("<f8", 1.7e308), ("<f2", 65504.0)])
def test_overflowing_mean_is_rejected_as_not_finite(
    tmp_path: Path, dtype: str, value: float
) -> None:
    """A float64 sum can overflow; a mean of float16 values cannot (ROUND-022)."""
    updates = [{"w": np.asarray([value], dtype)}] * 2
    if dtype == "<f2":
        run(tmp_path, {"w": np.zeros(1, dtype)}, updates, [1, 1])
        return
    with pytest.raises(RejectedError) as caught:
        run(tmp_path, {"w": np.zeros(1, dtype)}, updates, [1, 1])
    assert caught.value.refusal is NOT_FINITE


def test_truncated_update_file_raises_os_error(tmp_path: Path) -> None:
    path = write(tmp_path, {"w": np.zeros(10, "<f4")})
    updates = tensor_files.UpdateBlockReader([path])
    path.write_bytes(path.read_bytes()[:-4])
    with closing(updates), pytest.raises(OSError, match="truncated before"):
        next(updates.read(0, 0, 10))


@pytest.mark.parametrize("failing_block", [0, 8, 11])
def test_a_failed_write_fails_the_aggregation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failing_block: int
) -> None:
    """Blocks are written on a second thread, whose errors must reach the caller."""
    started: list[int] = []

    def write_block(_writer: object, _tensor: int, start: int, _data: memoryview) -> None:
        started.append(start // BLOCK_SIZE)
        if started[-1] == failing_block:
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(tensor_files.TensorWriter, "write", write_block)
    tensors = {"w": np.zeros(11 * BLOCK_SIZE + 1, "<f4")}
    with pytest.raises(OSError, match="No space"):
        run(tmp_path, tensors, [tensors], [1])
    assert started == list(range(failing_block + 1))


def test_a_model_of_many_blocks_is_written_and_hashed_in_order(tmp_path: Path) -> None:
    """Each tensor spans several batches of the second thread."""
    rng = np.random.default_rng(1)
    tensors = {
        name: rng.standard_normal(9 * BLOCK_SIZE + 5).astype(dtype)
        for name, dtype in zip("abc", DTYPES, strict=True)
    }
    mean = parse_safetensors(run(tmp_path, tensors, [tensors], [1]))
    assert digest(mean.tensors) == digest(tensors)
