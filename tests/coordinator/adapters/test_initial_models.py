"""Checking and caching a program's initial model (EXP-062, EXP-063)."""

import base64
from types import SimpleNamespace

import numpy as np
import pytest
from roost.coordinator.adapters.initial_models import InitialModelFetcher
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.core.effects import FetchInitialModel
from safetensors.numpy import save


@pytest.fixture
def fetch(tmp_path):
    first = save({"w": np.zeros(1)})
    broker = SimpleNamespace(fetch_payload=lambda _topic, _s, into, **_: into.write_bytes(first))
    handler = InitialModelFetcher(broker, ModelCache(tmp_path), lambda: 0.0)
    return lambda output: handler(
        FetchInitialModel("o", base64.b64encode(output).decode(), None, "fl/models/m_v0")
    )[0]


def test_model_is_cached_only_if_its_shapes_are_new(fetch, tmp_path):
    assert fetch(save({"w": np.ones(1)})).has_same_shapes
    assert (tmp_path / fetch(save({"w": np.ones(2)})).digest).exists()


@pytest.mark.parametrize(
    "output", [b"", b"epoch 1\n", b"{}", save({"w": np.full(2, np.nan)})], ids=len
)
def test_other_output_is_reported(fetch, output):
    assert fetch(output).problem
