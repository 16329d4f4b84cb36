"""Fresh models, and what a model says about samples."""

from __future__ import annotations

from itertools import pairwise

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.client.models import create_model
from roost.modeling.architectures import accuracy, classify, init_linear, init_mlp
from roost.protocol.round.formats.model import digest, encode_model, parse_model

LAYERS = st.lists(st.integers(1, 20), min_size=2, max_size=5)


@given(layers=LAYERS, seed=st.integers(0, 2**32))
def test_mlp_init_is_seeded_with_glorot_weights_and_zero_biases(
    layers: list[int], seed: int
) -> None:
    tensors = init_mlp(layers, seed)
    assert digest(tensors) == digest(init_mlp(layers, seed))
    for n, (inputs, outputs) in enumerate(pairwise(layers)):
        weight, bias = tensors[f"layers.{n}.weight"], tensors[f"layers.{n}.bias"]
        assert (weight.shape, bias.shape) == ((outputs, inputs), (outputs,))
        assert weight.dtype == bias.dtype == np.float32
        assert np.abs(weight).max() <= np.sqrt(6 / (inputs + outputs)) + 1e-6
        assert not bias.any()
    assert len(tensors) == 2 * (len(layers) - 1)


@given(layers=LAYERS)
def test_mlp_classification_matches_a_naive_forward_pass(layers: list[int]) -> None:
    tensors = init_mlp(layers, 1)
    x = np.random.default_rng(2).standard_normal((4, layers[0])).astype(np.float32)
    for row, found in zip(x, classify(tensors, x), strict=True):
        values = [float(v) for v in row]
        for n in range(len(layers) - 1):
            weight, bias = tensors[f"layers.{n}.weight"], tensors[f"layers.{n}.bias"]
            values = [
                sum(float(w) * v for w, v in zip(out, values, strict=True)) + float(b)
                for out, b in zip(weight, bias, strict=True)
            ]
            if n < len(layers) - 2:
                values = [max(0.0, v) for v in values]
        if len(values) > 1:
            assert values[found] == pytest.approx(max(values), abs=1e-5)
        else:
            assert found == (values[0] > 0)


def test_linear_model_handles_multiclass_and_binary_classification() -> None:
    x = np.array([[1, 0], [0, 1]], dtype=np.float32)
    several = {"w": np.array([[1.0, 0.0], [0.0, 1.0], [-1.0, -1.0]]), "b": np.zeros(3)}
    assert classify(several, x).tolist() == [0, 1]
    one = {"w": np.array([1.0, -1.0]), "b": np.array(0.5)}
    assert classify(one, x).tolist() == [1, 0]
    assert accuracy(one, x, np.array([1, 1])) == 0.5


def test_linear_init_shapes_depend_on_the_output_count() -> None:
    assert [a.shape for a in init_linear(3, 1).values()] == [(3,), ()]
    assert [a.shape for a in init_linear(3, 4).values()] == [(4, 3), (4,)]


def test_linear_model_is_encoded_as_json_and_mlp_as_safetensors() -> None:
    linear = create_model("linear", [3, 1], 0)
    assert encode_model(linear) == b'{"w":[0.0,0.0,0.0],"b":0.0}'
    mlp = create_model("mlp", [4, 3, 2], 0)
    back = parse_model(encode_model(mlp))
    assert digest(back.tensors) == digest(mlp.tensors)
    assert back.metadata["architecture"] == "mlp"
