"""Models of both forms, and their labels."""

import json
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.protocol.round.formats import model as model_module
from roost.protocol.round.formats.model import (
    Model,
    ModelFormat,
    check_tensors,
    digest,
    encode_model,
    encode_safetensors,
    is_json,
    parse_model,
    tensors_from_json,
)
from roost.protocol.round.formats.model_label import (
    ModelLabel,
    read_label,
    with_label,
    without_label,
)
from roost.protocol.round.formats.tensorfile import MAX_TENSORS
from roost.protocol.round.refusals import BAD_MODEL, NOT_FINITE
from roost.wire.refusal import RejectedError

FINITE = st.floats(allow_nan=False, allow_infinity=False)
DIGEST = "ab" * 32


def test_example_json_model_round_trips_byte_for_byte() -> None:
    """MODEL-002."""
    payload = b'{"w":[0.12,-0.05,1.01],"b":0.33,"version":3}'
    model = parse_model(payload)
    assert model.form is ModelFormat.JSON
    assert model.tensors["w"].dtype == np.float64
    assert model.tensors["b"].shape == ()
    assert model.metadata == {"version": 3}
    assert encode_model(model) == payload


@given(st.lists(FINITE, min_size=1), FINITE)
def test_json_parameters_round_trip_exactly(w: list[float], b: float) -> None:
    model = Model(ModelFormat.JSON, {"w": np.asarray(w), "b": np.asarray(b)}, {"version": 1})
    again = parse_model(encode_model(model))
    assert digest(again.tensors) == digest(model.tensors)


def test_safetensors_keep_types_and_metadata() -> None:
    """MODEL-002."""
    content = encode_safetensors({"w": np.ones((2, 2), "<f2")}, {"architecture": "mlp:2,2"})
    model = parse_model(content)
    assert (model.form, model.metadata) == (ModelFormat.SAFETENSORS, {"architecture": "mlp:2,2"})
    assert encode_model(model) == content


@pytest.mark.parametrize(
    ("payload", "refusal", "says"),
    [
        (b'{"w":[1,', BAD_MODEL, "not JSON"),
        (b'{"w":' + b"[" * 100_000, BAD_MODEL, "deeper"),
        (b" \n[1]", BAD_MODEL, "safetensors"),
        (b'{"version":1}', BAD_MODEL, "tensors, got 0"),
        (b'{"w":"text"}', BAD_MODEL, "not a number"),
        (b'{"w":null}', BAD_MODEL, "not a number"),
        (b'{"w":[[1],[1,2]]}', BAD_MODEL, "different lengths"),
        (b'{"w":[1,[2]]}', BAD_MODEL, "different lengths"),
        (b'{"w":[[[[[[[[[[1]]]]]]]]]]}', BAD_MODEL, "nested deeper"),
        (b'{"w":[null]}', BAD_MODEL, "'w' contains null, which is not a number; JavaScript"),
        (b'{"w":[{}]}', BAD_MODEL, "'w' contains an object"),
        (b'{"w":[true]}', BAD_MODEL, "'w' contains true, which is not a number"),
        (b'{"w":[NaN]}', NOT_FINITE, "'w' contains nan"),
        (b'{"w":[-Infinity]}', NOT_FINITE, "'w' contains -inf"),
        (b'{"w":[1e999]}', NOT_FINITE, "inf"),
        (b'{"w":[1' + b"0" * 400 + b"]}", NOT_FINITE, "'w'"),
        (b"\x93NUMPY", BAD_MODEL, "safetensors"),
        (b"", BAD_MODEL, "safetensors"),
    ],
)
def test_invalid_model_is_rejected_with_the_reason(payload: bytes, refusal: Any, says: str) -> None:
    """MODEL-002."""
    with pytest.raises(RejectedError) as caught:
        parse_model(payload)
    assert caught.value.refusal is refusal
    assert says in caught.value.detail


@given(st.recursive(st.none() | st.booleans() | st.integers() | st.text(), st.lists, max_leaves=6))
def test_arbitrary_json_yields_a_finite_model_or_is_rejected(value: Any) -> None:
    try:
        model = parse_model(json.dumps({"w": value}).encode())
    except RejectedError:
        return
    assert np.isfinite(model.tensors["w"]).all()


def test_non_float_tensors_and_invalid_tensor_counts_are_rejected() -> None:
    with pytest.raises(RejectedError, match="int64"):
        check_tensors({"w": np.zeros(2, np.int64)})
    with pytest.raises(RejectedError, match="tensors"):
        check_tensors({str(n): np.zeros(1) for n in range(MAX_TENSORS + 1)})
    with pytest.raises(RejectedError, match="tensors, got 0"):
        tensors_from_json({})


def test_json_has_a_size_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Parsing JSON takes many times its size in memory (MODEL-002)."""
    monkeypatch.setattr(model_module, "MAX_JSON_BYTES", 20)
    assert parse_model(b'{"w":[1.0,2.0,3.0]}')
    with pytest.raises(RejectedError, match="21 bytes; the limit is 20; use safetensors"):
        parse_model(b'{"w":[1.0,2.0,3.0]}  ')


def test_is_json_distinguishes_json_from_binary() -> None:
    """A safetensors file with a 123-byte header also starts with a brace.

    MODEL-002, UPDATE-001.
    """
    assert is_json(b' \n {"w":1}')
    assert not is_json((123).to_bytes(8, "little") + b" " * 123)
    assert not is_json(b"\x85\xa8round_id")
    assert not is_json(b"[1]")


def test_label_round_trips_in_json_and_safetensors_metadata() -> None:
    """MODEL-020."""
    label = ModelLabel(
        name="digits", version=4, parent=3, publish_id="r:4", digest=DIGEST, metrics={"loss": 0.5}
    )
    for form in ModelFormat:
        said = with_label(form, {"kept": "x", "version": "1", "architecture": "mlp"}, label)
        assert said["kept"] == "x"
        read = read_label(form, said)
        assert read == label.model_copy(update={"architecture": "mlp"})
        assert without_label(said) == {"kept": "x", "architecture": "mlp"}
    text = with_label(ModelFormat.SAFETENSORS, {}, label)
    assert text == {
        "name": "digits",
        "version": "4",
        "parent": "3",
        "publish_id": "r:4",
        "digest": DIGEST,
        "metrics": '{"loss":0.5}',
    }


def test_unlabeled_model_defaults_to_global_model_version_0() -> None:
    """This lets `mosquitto_pub -f` publish any model as a first version (MODEL-020)."""
    for form in ModelFormat:
        assert read_label(form, {}) == ModelLabel(name="global_model", version=0)
    assert "metrics" not in with_label(ModelFormat.JSON, {}, ModelLabel())


@pytest.mark.parametrize(
    ("form", "metadata", "says"),
    [
        (ModelFormat.JSON, {"version": -1}, "version"),
        (ModelFormat.JSON, {"version": "1"}, "version"),
        (ModelFormat.JSON, {"name": "a/b"}, "name"),
        (ModelFormat.SAFETENSORS, {"version": "one"}, "version"),
        (ModelFormat.SAFETENSORS, {"version": "-1"}, "version"),
        (ModelFormat.SAFETENSORS, {"parent": "²"}, "parent"),
        (ModelFormat.SAFETENSORS, {"version": "9" * 5000}, "invalid model metadata"),
        (ModelFormat.SAFETENSORS, {"digest": "AB"}, "digest"),
        (ModelFormat.SAFETENSORS, {"metrics": "{"}, "invalid model metadata"),
        (ModelFormat.SAFETENSORS, {"metrics": "[" * 100_000}, "invalid model metadata"),
        (ModelFormat.SAFETENSORS, {"metrics": '{"a":NaN}'}, "metrics"),
    ],
)
def test_invalid_label_is_rejected_with_the_field_name(
    form: ModelFormat, metadata: dict[str, Any], says: str
) -> None:
    with pytest.raises(RejectedError) as caught:
        read_label(form, metadata)
    assert caught.value.refusal is BAD_MODEL
    assert says in caught.value.detail
