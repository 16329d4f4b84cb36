"""Streaming writes the bytes of the released in-memory encoders, in bounded memory."""

import hashlib
import json
import pickle
import tracemalloc
from contextlib import suppress
from pathlib import Path

import msgpack
import numpy as np
import pytest
from roost.protocol.round.formats.update import parse_update
from roost.train.checkpoints import checkpoint_file
from roost.train.errors import NonFiniteError
from roost.train.trainer import Trainer
from roost.train.weights import model_files, stored_tensors
from roost.train.weights.model_files import (
    open_model,
    read_metadata,
    read_model,
    write_model,
    write_update,
)
from roost.train.weights.tensors import BLOCK_SIZE, ArrayTensor, zeros

from . import released_encoding as released
from .device import ScriptTask, environment, warm_script

HEADER = {"round_id": "r-1", "base_model_uri": "fl/models/m_v0", "num_samples": 3}
MB = 10**6


def mixed_model(seed: int) -> dict[str, np.ndarray]:
    """Return tensors of several blocks, types and layouts, with many equal magnitudes."""
    random = np.random.default_rng(seed)
    return {
        "transposed": random.normal(size=(701, 400)).astype(np.float32).T,
        "ties": random.integers(-2, 3, 2 * BLOCK_SIZE + 5).astype(np.float32),
        "größe": random.normal(size=9).astype(">f8"),
        "half": random.normal(size=(3, 5)).astype(np.float16),
        "scalar": np.array(random.normal(), np.float32),
        "bn.running_var": random.random(BLOCK_SIZE + 1).astype(np.float32),
    }


def run_round(task: ScriptTask, model: dict, trained: dict) -> bytes:
    """Run a round that sets the model to the trained values, and return the update."""
    with Trainer(environment(task)).round(model, samples=3):
        for name, array in trained.items():
            model[name][...] = array
    return (task.folder / "out/update").read_bytes()


@pytest.mark.parametrize("metadata", [{}, {"ä": '\n"'}, {"z": "é", "a": ""}])
def test_model_file_is_byte_identical_to_the_released_encoder(
    tmp_path: Path, metadata: dict[str, str]
) -> None:
    """PROG-061."""
    tensors = {**mixed_model(0), "empty": np.zeros((0, 2)), "count": np.array(3)}
    tensors |= {code: np.ones(3, code) for code in ("?", "u1", "i1", "i2", "u2", "i4", "u4", "u8")}
    write_model(tmp_path / "model", tensors, metadata)
    assert (tmp_path / "model").read_bytes() == released.serialize(tensors, metadata)
    for name, array in read_model(tmp_path / "model").items():
        np.testing.assert_array_equal(array, tensors[name])


@pytest.mark.parametrize("size", [1, 100, 20_000])
def test_messagepack_uses_the_shortest_length_field(tmp_path: Path, size: int) -> None:
    tensors = {"w": np.ones(size, np.float32)}
    write_update(tmp_path / "update", HEADER, {"loss": 1.5}, tensors)
    content = {**HEADER, "metrics": {"loss": 1.5}, "update": released.serialize(tensors, {})}
    assert (tmp_path / "update").read_bytes() == msgpack.packb(content)


@pytest.mark.parametrize("kind", ["F32", "F16", "I8", "topk:0.001", "topk:0.3", "topk:1"])
def test_updates_and_residuals_are_byte_identical_to_the_released_encoder(
    tmp_path: Path, kind: str
) -> None:
    """The second round reads the residual of the first (PROG-061)."""
    base = {
        name: array.astype(array.dtype.newbyteorder("<")) for name, array in mixed_model(0).items()
    }
    fixed = ["bn.running_var"]
    residuals = {name: np.zeros(array.shape, np.float32) for name, array in base.items()}
    for number in (1, 2):
        task = ScriptTask(tmp_path / f"t{number}", base, number, env={"UPDATE_TYPE": kind})
        sent, metadata = (trained := mixed_model(number)), {}
        update = run_round(task, mixed_model(9), trained)
        if kind in ("F16", "I8"):
            sent, metadata = released.quantize(base, trained, kind, fixed)
        elif kind != "F32":
            stored = {f"before.{name}": array for name, array in residuals.items()}
            sent, metadata, residuals = released.top_k(
                base, trained, float(kind[5:]), residuals, fixed
            )
            stored |= {f"after.{name}": array for name, array in residuals.items()}
            origin = {"round_id": f"r-{number}", "publish_id": ""}  # released readers ignore these
            origin |= {"round_number": str(number), "root": "r-1" if number == 1 else ""}
            state = released.serialize(stored, {"uri": f"fl/models/m_v{number - 1}", **origin})
            assert digest((tmp_path / "device-1/m.rest").read_bytes()) == digest(state)
        file = released.serialize(sent, {**metadata, "non_trainable": json.dumps(fixed)})
        assert digest(msgpack.unpackb(update)["update"]) == digest(file)


def digest(content: bytes) -> str:
    """Return a digest, which pytest compares faster than megabytes."""
    return hashlib.sha256(content).hexdigest()


@pytest.mark.parametrize(
    ("limit", "env", "is_plain"),
    [
        (7, {"UPDATE_FORMAT": "safetensors"}, True),
        (8, {"UPDATE_FORMAT": "safetensors"}, False),
        (7, {}, False),
    ],
)
def test_a_large_update_is_plain_safetensors_if_the_task_allows_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: int, env: dict[str, str], is_plain: bool
) -> None:
    """PROG-061."""
    monkeypatch.setattr(model_files, "MAX_PACKED_BYTES", limit)
    task = ScriptTask(tmp_path / "t", {"w": np.zeros(2, np.float32)}, env=env)
    trainer = Trainer(environment(task))
    with trainer.round({"w": np.zeros(2)}, samples=3) as model:
        model["w"] += 1
        trainer.log(loss=0.5, mae=float("nan"))
    content = (task.folder / "out/update").read_bytes()
    assert (content[8:9] == b"{") == is_plain
    update = parse_update(content)
    assert (update.num_samples, update.metrics, update.not_finite) == (3, {"loss": 0.5}, ("mae",))
    assert task.updated_tensors()["w"].tolist() == [1, 1]


def test_an_update_too_long_for_messagepack_is_always_plain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(model_files, "_BINARY_MARKERS", {1: b"\xc4"})
    write_update(tmp_path / "update", HEADER, {}, {"w": zeros((100,))})
    assert json.loads(read_metadata(tmp_path / "update")["roost.update"]) == {
        **HEADER,
        "metrics": {},
    }


@pytest.mark.parametrize("kind", ["F32", "F16", "I8", "topk:0.1", "sum"])
def test_nan_in_the_last_block_leaves_no_file(tmp_path: Path, kind: str) -> None:
    base = {"w": np.zeros(BLOCK_SIZE + 1, np.float32)}
    task = ScriptTask(tmp_path / "t", base, env={"UPDATE_TYPE": kind})
    with pytest.raises(NonFiniteError, match="'w' holds NaN"):
        run_round(task, base, {"w": np.append(np.ones(BLOCK_SIZE), np.nan)})
    assert not [*(task.folder / "out").iterdir(), *tmp_path.glob("device-1/*rest*")]


def test_any_range_of_a_strided_array_is_read_in_c_order() -> None:
    array = np.arange(120).reshape(2, 3, 4, 5).transpose(2, 0, 3, 1)[::-1, :, ::2]
    tensor, flat = ArrayTensor(array), array.reshape(-1)
    for start in range(flat.size):
        for stop in range(start + 1, flat.size + 1):
            assert tensor.read(start, stop).tolist() == flat[start:stop].tolist()


def test_a_truncated_file_is_an_error(tmp_path: Path) -> None:
    write_model(tmp_path / "model", {"w": np.ones(4)})
    tensor = open_model(tmp_path / "model")["w"]
    (tmp_path / "model").write_bytes((tmp_path / "model").read_bytes()[:-1])
    with pytest.raises(OSError, match="truncated"):
        tensor.to_array()


@pytest.mark.parametrize(
    ("count", "kind"),
    [
        *((1, kind) for kind in ("version 0", "F32", "F16", "I8", "topk:0.5", "sum")),
        *((40, kind) for kind in ("version 0", "I8", "topk:0.5")),
    ],
)
def test_a_round_needs_only_a_few_blocks_of_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int, kind: str
) -> None:
    """Covers a warm process, evaluation, a checkpoint, local tensors and scaling (PROG-060)."""
    monkeypatch.setattr("roost.train.weights.tensors.BLOCK_SIZE", 2**14)
    monkeypatch.setattr("roost.train.updates.topk.BLOCK_SIZE", 2**14)
    monkeypatch.setattr(stored_tensors, "_MAX_SPOOL_MEMORY", 1000)
    model = {f"w{n}": np.ones((1000, 2000 // count), np.float32).T for n in range(count)}
    env = {"UPDATE_TYPE": kind, "STEPS": "2", "UPDATE_SCALE": "0.5", "SUM_DEVICES": "3"}
    base = None if kind == "version 0" else model
    task = ScriptTask(tmp_path / "t", base, settings={"checkpoint_s": 0}, env=env)
    model["local"] = np.ones(MB, np.float32)
    more = {"ROOST_CHECKPOINT": str(tmp_path), **({"ROOST_CONTROL": "-1"} if base else {})}
    tracemalloc.start()
    try:
        # The second attempt also reads the checkpoint, the residual and the local tensor.
        for _ in range(2):
            train_two_epochs(Trainer(environment(task, **more)), model)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert [*(task.folder / "out").iterdir()]
    assert (tmp_path / "loop-1").exists() == (base is not None)
    assert peak < 3 * MB  # the shared tensors take 8 MB, and the local one 4 MB


def train_two_epochs(trainer: Trainer, model: dict[str, np.ndarray]) -> None:
    """Evaluate and train in place, or create version 0."""
    trainer.evaluate(lambda: {"loss": 1}, samples=1)
    with suppress(SystemExit), trainer.round(model, samples=3, keep="local"):
        for _ in trainer.epochs(trainer.steps(1)):
            for array in model.values():
                np.add(array, 1, out=array)


def test_a_checkpoint_of_an_earlier_release_is_read(tmp_path: Path) -> None:
    content = pickle.dumps((2, {"model": {"w": np.ones(2)}}))
    (tmp_path / "loop-1").write_bytes(hashlib.sha256(b"run" + content).digest() + content)
    done, saved = checkpoint_file.read(tmp_path / "loop-1", b"run")
    assert (done, saved["model"]["w"].tolist()) == (2, [1, 1])


WARM_SCRIPT = """
import os
import numpy as np
import roost.train as fl
from roost.train.weights import initial_model
from roost.train.weights import stored_tensors

initial_model._ALWAYS_SAVED_BYTES = stored_tensors._MAX_SPOOL_MEMORY = 1
with open("starts", "a") as log:
    log.write("x")
os.chdir("t0")
model = {"w": np.full(2, 3, np.float32)}
"""
FOR_LOOP = "for _ in fl.rounds(model, samples=3): model['w'] += 1"
WHILE_LOOP = "while True:\n    with fl.round(model, samples=3): model['w'] += 1"


@pytest.mark.parametrize(
    ("loop", "command", "starts"),
    [(FOR_LOOP, (), 1), (WHILE_LOOP, (), 2), (WHILE_LOOP, ("-m", "roost.train"), 2)],
    ids=["saved", "not saved", "not saved in a fork"],
)
def test_a_warm_process_submits_the_untrained_model(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, loop: str, command: tuple[str], starts: int
) -> None:
    """A trained model must never become version 0, and the process stays warm (PROG-064)."""
    monkeypatch.chdir(tmp_path)
    Path("train.py").write_text(WARM_SCRIPT + loop)
    first, last = (ScriptTask(tmp_path / name, {"w": np.ones(2)}) for name in ("t0", "t2"))
    initial = ScriptTask(tmp_path / "t1")
    with warm_script((*command, "train.py"), first) as process:
        process.await_done()
        process.run_task(initial)
        process.run_task(last)
        process.finish()
    assert initial.initial_model().tensors["w"].tolist() == [3, 3]
    assert last.updated_tensors()["w"].tolist() == [2, 2]
    assert len(Path("starts").read_text()) == starts
