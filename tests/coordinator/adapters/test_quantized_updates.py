"""Updates that travel as differences, in two bytes a number or one."""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.aggregation.strategy_loader import load
from roost.protocol.round.formats.model import Model, ModelFormat, encode_model, parse_model
from roost.protocol.round.formats.model import digest as digest_of
from roost.train.updates.tensor_exchange import quantize_deltas
from roost.train.weights.model_files import write_update

from tests.client_wasm.runner import (
    Job,
    json_model,
    layers_of,
    mount,
    random_layers,
    run,
    safetensors_model,
)

URI = "fl/models/global_model_v0"
HEADER = {"round_id": "r", "base_model_uri": URI, "num_samples": 3}


@pytest.mark.parametrize("strategy", [None, "median"])
@pytest.mark.parametrize("form", ["json", "<f2", "<f4"])
@pytest.mark.parametrize("kind", ["F16", "I8"])
def test_quantized_deltas_are_added_to_the_base(
    tmp_path: Path, kind: str, form: str, strategy: str | None
) -> None:
    """UPDATE-012."""
    numbers = itertools.count()
    spool = UpdateSpool(tmp_path / "spool", lambda: str(next(numbers)))
    models, random = ModelCache(tmp_path / "models"), np.random.default_rng(1)
    base = {"w": random.normal(size=(3, 70)).astype("<f8" if form == "json" else form)}
    base["b"] = np.zeros((), base["w"].dtype)
    made_as = ModelFormat.JSON if form == "json" else ModelFormat.SAFETENSORS
    models.path(digest_of(base)).write_bytes(encode_model(Model(made_as, base)))
    trained = [
        {name: each + random.normal(size=each.shape) / 100 for name, each in base.items()}
        for _ in range(3)
    ]
    paths = []
    for n, new in enumerate(trained):
        sent: tuple[Any, Any] = (new, None) if n == 0 else quantize_deltas(base, new, kind)
        write_update(tmp_path / "update", HEADER, {}, *sent)
        arrival = spool.store_update("r", f"p{n}", (tmp_path / "update").read_bytes())
        paths.append(spool.path(arrival.spool))
    by = load(strategy) if strategy else None
    made = models.aggregate(digest_of(base), paths, [1, 1, 1], "r", by).digest
    found = parse_model(models.path(made).read_bytes()).tensors
    middle = np.median if strategy else np.mean
    for name, each in found.items():
        right = middle([new[name] for new in trained], axis=0)
        np.testing.assert_allclose(each, right, atol=3e-3 if form == "<f2" else 3e-4)
    assert not list((tmp_path / "models" / "working").iterdir())


def test_delta_overflowing_the_base_dtype_is_clipped(tmp_path: Path) -> None:
    """One update must not fail the round for all others (UPDATE-012)."""
    spool, models = UpdateSpool(tmp_path / "spool", lambda: "1"), ModelCache(tmp_path / "models")
    base = {"w": np.full(2, 65_000, "<f2")}
    models.path(digest_of(base)).write_bytes(encode_model(Model(ModelFormat.SAFETENSORS, base)))
    sent = quantize_deltas(base, {"w": np.array([1e6, 65_000.0])}, "F16")
    write_update(tmp_path / "update", HEADER, {}, *sent)
    arrival = spool.store_update("r", "p", (tmp_path / "update").read_bytes())
    made = models.aggregate(digest_of(base), [spool.path(arrival.spool)], [1], "r").digest
    found = parse_model(models.path(made).read_bytes()).tensors["w"]
    assert found.tolist() == [65_504, 64_992]


@pytest.mark.parametrize(("kind", "item"), [("F16", 2), ("I8", 1)])
def test_quantized_guest_deltas_approximate_the_full_update(
    tmp_path: Path, kind: str, item: int
) -> None:
    """UPDATE-012."""
    layers, random = random_layers((9, 33, 3), 1), np.random.default_rng(2)
    model = safetensors_model(layers)
    data = mount(random.normal(size=(50, 9)).astype("<f4"), random.integers(0, 3, 50))
    env = dict(Job(None).env)
    whole = run(Job(model, data, env=env)).layers
    outcome = run(Job(model, data, env={**env, "UPDATE_TYPE": kind}))
    assert len(outcome.update["update"]) < 600 + item * (9 * 33 + 33 + 33 * 3 + 3)
    spool, models = UpdateSpool(tmp_path / "spool", lambda: "1"), ModelCache(tmp_path / "models")
    base = digest_of(parse_model(model).tensors)
    models.path(base).write_bytes(model)
    arrival = spool.store_update("r", "p", outcome.files["update"])
    made = models.aggregate(base, [spool.path(arrival.spool)], [1], "r").digest
    found = layers_of(models.path(made).read_bytes())
    for before, one, other in zip(layers, whole, found, strict=True):
        for name in ("weight", "bias"):
            right, now = getattr(one, name), getattr(other, name)
            largest = np.abs(right - getattr(before, name)).max()
            assert np.abs(right - now).max() <= largest * (0.51 / 127 if kind == "I8" else 1e-3)
            assert not np.array_equal(now, getattr(before, name))


def test_json_update_is_not_quantized_and_unknown_update_type_is_rejected() -> None:
    """UPDATE-012."""
    (layer,) = random_layers((2, 3), 1)
    data = mount(np.ones((4, 2), "<f4"), np.array([0, 1, 2, 0]))
    env = dict(Job(None).env)
    one = run(Job(json_model(layer), data, env={**env, "UPDATE_TYPE": "I8"}))
    assert one.files["update"] == run(Job(json_model(layer), data, env=env)).files["update"]
    refused = run(Job(json_model(layer), data, env={**env, "UPDATE_TYPE": "F8"}))
    assert "F32, F16, I8" in refused.stderr
