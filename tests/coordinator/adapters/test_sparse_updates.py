"""Updates that hold only the largest differences, and devices that remember the rest."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import safetensors.numpy
from hypothesis import given
from hypothesis import strategies as st
from roost.coordinator.adapters.aggregate_verification import AggregatedUpdate, recompute_digest
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.adapters.tensor_files import UpdateBlockReader
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.aggregation.strategy_loader import load
from roost.protocol.round.formats.model import Model, ModelFormat, encode_model, parse_model
from roost.protocol.round.formats.model import digest as digest_of
from roost.train.updates.topk import ResidualStore, encode_top_k
from roost.train.weights.model_files import write_update

from tests.client_wasm.runner import Job, mount, random_layers, run, safetensors_model

URI = "fl/models/global_model_v0"
HEADER = {"round_id": "r", "base_model_uri": URI, "num_samples": 3}
TOP = "topk:0.05"


def spooled(folder: Path, sent: Any, said: Any, number: int = 0) -> Path:
    """Send an update, and return its file in the coordinator's spool."""
    spool = UpdateSpool(folder / "spool", lambda: str(number))
    write_update(folder / "update", HEADER, {}, sent, said)
    arrival = spool.store_update("r", "p", (folder / "update").read_bytes())
    return spool.path(arrival.spool)


@pytest.mark.parametrize("strategy", [None, "median"])
def test_topk_aggregate_equals_deltas_minus_residuals_and_is_reproducible(
    tmp_path: Path, strategy: str | None
) -> None:
    """UPDATE-013."""
    models, random = ModelCache(tmp_path / "models"), np.random.default_rng(1)
    base = {"w": random.normal(size=(300, 400)).astype("<f4"), "b": np.zeros((), "<f4")}
    content = encode_model(Model(ModelFormat.SAFETENSORS, base))
    models.path(digest_of(base)).write_bytes(content)
    changes = [
        {n: random.normal(size=a.shape).astype("<f4") for n, a in base.items()} for _ in range(3)
    ]
    nothing = {name: np.zeros_like(each) for name, each in base.items()}
    tops = [
        encode_top_k(base, {n: base[n] + each[n] for n in base}, 0.05, nothing) for each in changes
    ]
    paths = [spooled(tmp_path, each.sent, each.said, n) for n, each in enumerate(tops)]
    assert max(path.stat().st_size for path in paths) < 2.2 * 0.05 * base["w"].size + 500
    by = load(strategy) if strategy else None
    made = models.aggregate(digest_of(base), paths, [1, 1, 1], "r", by).digest
    found = parse_model(models.path(made).read_bytes()).tensors
    middle = np.median if strategy else np.mean
    for name, each in found.items():
        parts = zip(changes, tops, strict=True)
        sent = [change[name] - top.rest[name] for change, top in parts]
        np.testing.assert_allclose(each, base[name] + middle(sent, axis=0), atol=1e-5)
    counted = [AggregatedUpdate(f"p{n}", 1, path) for n, path in enumerate(paths)]
    assert len({each.digest() for each in counted}) == len(paths)
    assert recompute_digest(content, digest_of(base), counted, by) == made


@given(st.data())
def test_blocks_may_be_read_in_any_order(
    tmp_path_factory: pytest.TempPathFactory, data: st.DataObject
) -> None:
    """A strategy may read a block twice or skip it."""
    size = data.draw(st.integers(1, 2000))
    random = np.random.default_rng(size)
    changed = {"w": (random.normal(size=size) * (random.random(size) < 0.02)).astype("<f4")}
    zeros = {"w": np.zeros(size, "<f4")}
    top = encode_top_k(zeros, changed, data.draw(st.sampled_from([0.001, 0.01, 0.9])), zeros)
    whole = changed["w"] - top.rest["w"]
    file = spooled(tmp_path_factory.mktemp("update"), top.sent, top.said)
    with closing(UpdateBlockReader([file])) as updates:
        for _ in range(data.draw(st.integers(1, 5))):
            start = data.draw(st.integers(0, size - 1))
            stop = data.draw(st.integers(start + 1, size))
            [block] = updates.read(0, start, stop)
            np.testing.assert_allclose(block, whole[start:stop], atol=1e-6)


def test_guest_error_feedback_matches_the_training_library(tmp_path: Path) -> None:
    layers, random = random_layers((90, 33, 3), 1), np.random.default_rng(2)
    data = mount(random.normal(size=(50, 90)).astype("<f4"), random.integers(0, 3, 50))
    names = [f"layers.{n}.{part}" for n in range(2) for part in ("weight", "bias")]
    rest: dict[str, Any] = {}
    for version in range(3):
        model = safetensors_model(layers)
        base = parse_model(model).tensors
        env = {**Job(None).env, "MODEL_URI": f"fl/models/m_v{version}"}
        whole = run(Job(model, data, env=env)).layers
        new = {
            name: getattr(whole[n // 2], name.rpartition(".")[2]).astype("<f4")
            for n, name in enumerate(names)
        }
        rest = rest or {name: np.zeros_like(each) for name, each in new.items()}
        top = encode_top_k(base, new, 0.05, rest)
        rest = dict(top.rest)
        sent = run(Job(model, data, env={**env, "UPDATE_TYPE": TOP}, keep=tmp_path))
        again = run(Job(model, data, env={**env, "UPDATE_TYPE": TOP}, keep=tmp_path))
        assert again.files == sent.files, "the first one did not count: no version followed"
        found = safetensors.numpy.load(sent.update["update"])
        for name in names:
            np.testing.assert_array_equal(found[name], top.sent[name], name)
        layers = whole


def test_guest_discards_the_residual_of_a_later_model_version(tmp_path: Path) -> None:
    """Regression: after a restore, updates included training from the discarded rounds."""
    (layer,) = random_layers((90, 3), 1)
    random = np.random.default_rng(3)
    data = mount(random.normal(size=(50, 90)).astype("<f4"), random.integers(0, 3, 50))

    def sent(version: int, keep: Path) -> Any:
        env = {**Job(None).env, "MODEL_URI": f"fl/models/m_v{version}", "UPDATE_TYPE": TOP}
        return run(Job(safetensors_model([layer]), data, env=env, keep=keep)).files["update"]

    keeps = [tmp_path / name for name in ("restored", "new")]
    for keep in keeps:
        keep.mkdir()
    sent(9, keeps[0])
    assert sent(2, keeps[0]) == sent(2, keeps[1])
    assert sent(3, keeps[0]) == sent(3, keeps[1])


def test_topk_falls_back_to_int8_without_persistent_storage(tmp_path: Path) -> None:
    """Otherwise a phone would lose the residual."""
    (layer,) = random_layers((90, 3), 1)
    data = mount(np.ones((4, 90), "<f4"), np.array([0, 1, 2, 0]))
    env = dict(Job(None).env)
    found = [
        run(Job(safetensors_model([layer]), data, env={**env, "UPDATE_TYPE": kind}))
        for kind in (TOP, "I8")
    ]
    assert found[0].files == found[1].files
    refused = run(Job(safetensors_model([layer]), data, env={**env, "UPDATE_TYPE": "topk:2"}))
    assert "such as topk:0.05" in refused.stderr
    assert not list(tmp_path.iterdir())


def test_corrupt_or_mismatched_residual_reads_as_zeros(tmp_path: Path) -> None:
    """A device must continue after a power loss or a model reset."""
    rest = ResidualStore(tmp_path / "m.rest", URI)
    like = {"w": np.ones(3, "<f4")}
    rest.write(like, {"w": np.full(3, 2, "<f4")})
    assert rest.read(like)["w"].tolist() == [1, 1, 1]
    later = ResidualStore(rest.file, "fl/models/global_model_v1")
    assert later.read(like)["w"].tolist() == [2, 2, 2]
    assert later.read({"w": np.ones(4, "<f4")})["w"].tolist() == [0] * 4
    later.write(like, like)
    assert rest.read(like)["w"].tolist() == [0] * 3, "what followed that version was undone"
    rest.write(like, like)
    rest.file.write_bytes(b"")
    assert rest.read(like)["w"].tolist() == [0] * 3
