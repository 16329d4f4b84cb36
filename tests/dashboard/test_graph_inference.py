"""The dashboard runs graph models on a photo, text or readings (API-048)."""

import base64
import io
import json
from typing import Any

import numpy as np
import pytest
from PIL import Image
from roost.dashboard.adapters import graph_predictions
from roost.modeling.local_guest import GuestLimits
from roost.protocol.round.formats.model import Model, ModelFormat

from tests.datasets.graphs import bigram, linear
from tests.support.media_models import image_model, series_model, text_model

from .conftest import DashboardHarness
from .test_inference import harness_with, predict


@pytest.fixture(scope="module")
def harness() -> DashboardHarness:
    """Return a dashboard with one graph model of each kind."""
    return harness_with({"image": image_model(), "text": text_model(), "series": series_model()})


def test_signature_reports_the_input_kind_and_no_layers(harness: DashboardHarness) -> None:
    shapes = {
        name: harness.get(f"models/{name}/versions/1/shape") for name in ("image", "text", "series")
    }
    assert all((shape["takes"], shape["layers"]) == (name, None) for name, shape in shapes.items())
    assert shapes["image"]["classes"] == ["red", "green", "blue"]
    assert [column["name"] for column in shapes["series"]["inputs"]] == ["flow", "heat"]


def test_the_signature_has_the_units() -> None:
    """The dashboard compares them with the units of a pasted table (DATASET-036)."""
    model = linear([2], [2], "mse", kind="series", columns=["flow", "heat"], units=["", "°C"])
    shape = harness_with({"pump": model}).get("models/pump/versions/1/shape")
    assert [column["unit"] for column in shape["inputs"]] == ["", "°C"]


def test_image_text_and_series_models_return_predictions(harness: DashboardHarness) -> None:
    """A photo gives a class, text the next word, and readings an anomaly score."""
    file = io.BytesIO()
    Image.new("RGB", (40, 30), "blue").save(file, "JPEG")
    result = predict(harness, "image", image=base64.b64encode(file.getvalue()).decode()).json()
    assert (result["value"], result["certainty"]) == ("blue", result["probabilities"]["blue"])
    assert predict(harness, "text", text="Oh, sweet").json()["value"] == "prince"
    assert predict(harness, "series", readings=[[3, 20], [4, 28]]).json()["value"] == 2
    assert predict(harness, "series", numbers=[2, 2, 2, 2]).json()["value"] == 4


def test_a_truncated_text_is_reported() -> None:
    """DATASET-064."""
    model = bigram(4, np.zeros((256, 2)), each_position=False, tokenizer={"type": "bytes"})
    result = predict(harness_with({"mood": model}), "mood", text="great").json()
    assert result["notes"] == ["the text was truncated to its first 4 tokens"]


@pytest.mark.parametrize(("mode", "status"), [("L", 422), ("I;16", 200)])
def test_a_pixel_range_needs_the_original_image(mode: str, status: int) -> None:
    """A browser reduces a 12-bit image to an almost black one (DATASET-015)."""
    scans = harness_with({"scan": linear([1, 2, 2], [2], kind="image", pixel_range=[0, 4095])})
    file = io.BytesIO()
    Image.new(mode, (2, 2)).save(file, "PNG")
    response = predict(scans, "scan", image=base64.b64encode(file.getvalue()).decode())
    assert response.status_code == status, response.text


@pytest.mark.parametrize(
    ("name", "body", "detail"),
    [
        ("image", {"text": "a"}, "takes `image`"),
        ("image", {"image": "é"}, "base64"),
        ("image", {"image": "AAAA"}, "not an image"),
        ("image", {"numbers": [1]}, "48 numbers, got 1"),
        ("text", {"text": "a" * 10_001}, "10000"),
        ("text", {"text": "a", "numbers": [1]}, "exactly one"),
        ("series", {"readings": [[1, 2]] * 3}, "2 rows, got 3"),
        ("series", {"readings": [[1, 2], [3]]}, "row 2 must have 2 numbers, got 1"),
    ],
)
def test_invalid_input_returns_422(
    harness: DashboardHarness, name: str, body: dict[str, Any], detail: str
) -> None:
    """Input that does not fit is rejected before the guest runs."""
    response = predict(harness, name, **body)
    assert (response.status_code, detail in response.json()["detail"]) == (422, True), response.text


def costly_model(side: int, products: int) -> Model:
    """Return a tiny model that expands one number to a square matrix and multiplies it."""
    model = linear([1], [1], "mse")
    graph = json.loads(model.metadata["graph"])
    graph["nodes"] = nodes = [
        {"op": "input", "shape": [[0, 1], 1]},
        {"op": "tensor", "name": "column", "trained": True},
        {"op": "tensor", "name": "row", "trained": True},
        {"op": "reshape", "in": [0], "shape": [[0, 1], 1, 1]},
        {"op": "mul", "in": [3, 1]},
        {"op": "mul", "in": [4, 2]},
    ]
    nodes += [{"op": "matmul", "in": [5 + n, 5]} for n in range(products)]
    nodes += [{"op": "mean", "in": [len(nodes) - 1 + n], "axis": 1 + n} for n in range(2)]
    tensors = {"column": np.zeros((side, 1), np.float32), "row": np.zeros((1, side), np.float32)}
    return Model(ModelFormat.SAFETENSORS, tensors, {**model.metadata, "graph": json.dumps(graph)})


def test_a_slow_graph_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """The guest is interrupted, and later predictions still work."""
    harness = harness_with({"slow": costly_model(2048, 7), "series": series_model()})
    with monkeypatch.context() as patch:
        patch.setattr(graph_predictions, "GUEST_LIMITS", GuestLimits(0.05, 512))
        response = predict(harness, "slow", numbers=[1])
    assert (response.status_code, "timed out" in response.text) == (504, True), response.text
    assert predict(harness, "series", numbers=[2, 2, 2, 2]).json()["value"] == 4


def test_a_graph_cannot_exhaust_memory() -> None:
    """Neither large results nor a large declared input are allocated."""
    text = bigram(1 << 23, np.eye(2), kind="text", tokenizer={"type": "hash", "size": 2})
    harness = harness_with({"wide": costly_model(12_000, 0), "long": text})
    response = predict(harness, "wide", numbers=[1])
    assert (response.status_code, "memory" in response.text) == (422, True), response.text
    assert "over the dashboard's limit" in predict(harness, "long", text="a").json()["detail"]
