"""Models that are asked over HTTP, and that leave as ONNX."""

from hashlib import sha256
from typing import Any

import httpx
import numpy as np
import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.models import create_model
from roost.client.tabular.model_builder import model_from_schema
from roost.modeling.inference import predict_one
from roost.modeling.onnx_export import export_onnx
from roost.protocol.round.formats.model import Model, ModelFormat, digest, encode_model
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.protocol.round.topics import MODEL_INDEX
from roost.tables import InputColumn, OutputColumn, Schema, encode_record

from tests.support.tree_models import OUTPUTS, expected_outputs, random_rows, random_trees

from .conftest import DashboardHarness
from .messages import retained_message

RNG = np.random.default_rng(0)
COLUMNS = (
    InputColumn("colour", "words", words=("grün", "red")),
    InputColumn("probabilities", unit="g", mean=150.0, scale=40.0),  # as an output is called
    InputColumn("serial", mean=1.7e9, scale=3.0),  # float32 cannot tell these apart
    InputColumn("ripe", "yes/no", mean=0.7, scale=0.5),
    InputColumn("picked", "date", mean=20_000.0, scale=30.0),
)
KINDS = OutputColumn("kind", ("apple", "fig", "pear"))
ROWS = [
    {"colour": "grün", "probabilities": 201.5, "serial": 1.7e9 + 4, "ripe": "yes",
     "picked": "2024-10-05"},
    {"colour": "mauve", "probabilities": None, "serial": 1.7e9 - 5, "ripe": "no", "picked": None},
]  # fmt: skip


def learned(model: Model) -> Model:
    """The same with other numbers: a fresh one has no biases."""
    tensors = {
        name: RNG.normal(0, 0.5, t.shape).astype(t.dtype) for name, t in model.tensors.items()
    }
    return Model(model.form, tensors, model.metadata)


MODELS = {
    "kind": learned(model_from_schema(Schema(COLUMNS, KINDS), [8, 4], 0)),
    "price": learned(model_from_schema(Schema(COLUMNS, OutputColumn("price", (), "€", 300.0,
        0.02)), [], 0)),
    "digits": learned(create_model("mlp", [64, 200, 10], 0, "F16")),
    "softmax": learned(create_model("linear", [5, 3], 0)),
    "logistic": learned(create_model("linear", [5, 1], 0)),
    "script": Model(ModelFormat.SAFETENSORS, create_model("mlp", [3, 2], 0).tensors),
}  # fmt: skip


@pytest.fixture(scope="module")
def harness() -> DashboardHarness:
    """Return a dashboard with all of `MODELS`."""
    return harness_with(MODELS)


def harness_with(models: dict[str, Model]) -> DashboardHarness:
    """Return a dashboard whose broker has each model as version 1, the best, and as version 2."""
    harness, lines = DashboardHarness(), {}
    for name, model in models.items():
        content = encode_model(model)
        versions = tuple(
            ModelVersion(
                version=n, topic=f"fl/models/{name}_v{n}", digest=digest(model.tensors),
                sha256=sha256(content).hexdigest(), size=len(content), form=model.form,
                publish_id=f"r-{n}", evaluation={"accuracy": 1 / n, "loss": n},
            )
            for n in (1, 2)
        )  # fmt: skip
        harness.publish(*(ReceivedMessage(each.topic, content) for each in versions))
        lines[name] = ModelLine(latest=2, versions=versions)
    harness.publish(retained_message(MODEL_INDEX, ModelIndex(models=lines)))
    return harness


def predict(harness: DashboardHarness, name: str, **body: object) -> httpx.Response:
    """Ask the best version of a model."""
    return harness.call("POST", f"/api/v1/models/{name}/versions/best/predict", json=body)


def test_best_and_latest_aliases_resolve_for_get_and_head(harness: DashboardHarness) -> None:
    """API-045."""
    for method, which, file in (("GET", "best", "kind_v1"), ("HEAD", "latest", "kind_v2")):
        answer = harness.call(method, f"/api/v1/models/kind/versions/{which}/file")
        assert answer.headers["content-disposition"] == f'attachment; filename="{file}.safetensors"'


def test_model_signature_describes_inputs_with_valid_examples(harness: DashboardHarness) -> None:
    shape = harness.get("models/kind/versions/2/shape")
    assert (shape["takes"], shape["layers"], shape["parameters"]) == ("row", [6, 8, 4, 3], 107)
    row = {each["name"]: each["example"] for each in shape["inputs"]}
    assert (row["picked"], row["ripe"], row["colour"]) == ("2024-10-04", "yes", "grün")
    assert predict(harness, "kind", row=row).json()["value"] in shape["classes"]
    takes = [harness.get(f"models/{each}/versions/1/shape")["takes"] for each in list(MODELS)[2:]]
    assert takes == ["digit", "numbers", "numbers", None]


def test_prediction_matches_manual_computation_and_notes_unknown_categories(
    harness: DashboardHarness,
) -> None:
    """API-046."""
    w, b = MODELS["logistic"].tensors["w"], MODELS["logistic"].tensors["b"]
    said = predict(harness, "logistic", numbers=[1, 0, 0, 0, -2]).json()
    assert said["probabilities"]["1"] == pytest.approx(1 / (1 + np.exp(2 * w[4] - w[0] - b)))
    assert said["certainty"] == max(said["probabilities"].values())
    assert said["probability"] is None
    answer = predict(harness, "kind", row=ROWS[1]).json()
    assert answer["probability"] == answer["probabilities"][answer["positive_class"]]
    said = predict(harness, "price", row=ROWS[1]).json()
    assert (said["unit"], said["certainty"], "'mauve'" in said["notes"][0]) == ("€", None, True)


def test_prediction_accepts_the_cell_formats_of_the_import(harness: DashboardHarness) -> None:
    """Regression: a cell with its unit was refused, though the import had taken it."""
    typed = {
        **ROWS[0],
        "probabilities": "201,5 g",
        "serial": "1,700,000,004",
        "picked": "5 Oct 2024",
    }
    assert (
        predict(harness, "kind", row=typed).json() == predict(harness, "kind", row=ROWS[0]).json()
    )
    price = Schema((InputColumn("fee", unit="$"),), KINDS)
    assert [encode_record({"fee": each}, price) for each in ("$41.49", "$1,200.50")] == [
        [41.49],
        [1200.5],
    ]


@pytest.mark.parametrize(
    ("name", "body", "status", "words"),
    [
        ("kind", {"row": {**ROWS[0], "serial": "many"}}, 422, "serial is 'many'"),
        ("kind", {"row": {**ROWS[0], "serial": 1e300}}, 422, "too large"),
        ("kind", {"row": {**ROWS[0], "probabilities": "0.2 kg"}}, 422, "a number in g"),
        ("kind", {"row": {**ROWS[0], "probabilities": "1,200 g"}}, 422, "is ambiguous"),
        ("kind", {"row": {**ROWS[0], "picked": "03/04/26"}}, 422, "as 2026-12-31"),
        ("kind", {"numbers": [1]}, 422, "the columns colour,"),
        ("digits", {"numbers": [1]}, 422, "64 numbers, got 1"),
        ("digits", {}, 422, "exactly one of `row`, `numbers`"),
        ("script", {"numbers": [1, 2, 3]}, 409, "only its training script"),
        ("nothing", {"numbers": [1]}, 404, "available models"),
    ],
)
def test_invalid_prediction_request_is_rejected_with_a_reason(
    harness: DashboardHarness, name: str, body: dict[str, object], status: int, words: str
) -> None:
    answer = predict(harness, name, **body)
    assert (answer.status_code, words in answer.json()["detail"]) == (status, True), answer.text


def test_script_model_cannot_be_exported_to_onnx(harness: DashboardHarness) -> None:
    """Tensors named like an MLP's do not reveal the operations between them."""
    answer = harness.call("GET", "/api/v1/models/script/versions/1/file?format=onnx")
    assert (answer.status_code, "only its training script" in answer.text) == (409, True)


@pytest.mark.extra
@pytest.mark.parametrize("name", list(MODELS)[:-1])
def test_onnxruntime_predictions_match_roost(harness: DashboardHarness, name: str) -> None:
    """The inputs are raw columns with missing values and unknown categories (API-047)."""
    runtime = pytest.importorskip("onnxruntime")
    file = harness.call("GET", f"/api/v1/models/{name}/versions/best/file?format=onnx")
    assert file.headers["content-disposition"].endswith(f'"{name}_v1.onnx"')
    session = runtime.InferenceSession(file.content)
    rows: Any = ROWS
    if name in ("kind", "price"):
        inputs = {
            "colour": np.array(["grün", "mauve"]),
            "probabilities": np.array([201.5, np.nan]),
            "serial": np.array([1.7e9 + 4, 1.7e9 - 5]),
            "ripe": np.array([1.0, 0.0]),
            "picked": np.array([20_001.0, np.nan]),
        }
    else:
        inputs = {"inputs": RNG.random((7, session.get_inputs()[0].shape[1]), np.float32)}
        rows = inputs["inputs"].tolist()
    expected, found = [predict_one(MODELS[name], row) for row in rows], session.run(None, inputs)
    if name in ("kind", "price"):
        assert found[0].tolist() == pytest.approx([each.value for each in expected], abs=1e-5)
    if name != "price":
        shares = np.array([list(each.probabilities.values()) for each in expected])
        np.testing.assert_allclose(found[1], shares[:, -found[1].shape[1] :], atol=1e-4)


@pytest.mark.extra
@pytest.mark.parametrize(
    ("words", "cells"),
    [
        (("green", "red"), ["Red", "RED", "rEd", " red ", "red.", "reds", "re d", ""]),
        (("Dark Red", "grün"), ["dark  red", "DARK\u00a0RED", "darkred", "GRÜN", "gru\u0308n"]),
        (("a+b (c)", "ok"), ["A+B (C)", "aab c", "\uff2f\uff2b", "o\u200bk", "\ufeffok"]),
        (("OK", "ok", "bad"), ["OK", "ok ", "Ok", "BAD"]),
        (("no", "yes"), ["0", "1", "YES", "2"]),
        ((), ["red"]),
    ],
)
def test_onnx_accepts_the_spellings_that_roost_accepts(
    words: tuple[str, ...], cells: list[str]
) -> None:
    """This includes spellings that no table had, so the model need not list them (API-047)."""
    runtime = pytest.importorskip("onnxruntime")
    schema = Schema((InputColumn("colour", "words", words=words), InputColumn("size")), KINDS)
    model = learned(model_from_schema(schema, [], 0))
    inputs = {"colour": np.array(cells), "size": np.ones(len(cells))}
    _, found = runtime.InferenceSession(export_onnx(model, "m")).run(None, inputs)
    expected = [predict_one(model, {"colour": cell, "size": 1}).probabilities for cell in cells]
    np.testing.assert_allclose(found, [list(each.values()) for each in expected], atol=1e-5)


def test_boosted_trees_have_a_signature_predictions_and_an_onnx_file() -> None:
    output, (row, _) = OUTPUTS["multiclass"], random_rows(2)
    harness = harness_with({"pumps": (model := random_trees(output))})
    shape = harness.get("models/pumps/versions/1/shape")
    assert (shape["takes"], shape["layers"], shape["label"]) == ("row", None, "state")
    probability = predict(harness, "pumps", row=row).json()["probability"]
    assert probability == pytest.approx(expected_outputs(model, output, [row])[0, -1])
    file = harness.call("GET", "/api/v1/models/pumps/versions/1/file?format=onnx")
    assert file.content == export_onnx(model, "pumps_v1")
