"""Models with a log link predict the same amounts everywhere (MODEL-140, MODEL-141)."""

import io
import json
import math

import numpy as np
import pytest
from roost.modeling.inference import predict, predict_one, predict_record, predict_rows
from roost.modeling.onnx_export import export_onnx
from roost.protocol.round.formats.model import Model, ModelFormat, encode_model
from roost.tables import InputColumn, OutputColumn, ReadOptions, Schema, TableError
from roost.tables.schemas.schema import LogLink
from sklearn.metrics import mean_tweedie_deviance

from tests.client.test_tree_inference import run_guide
from tests.support.tree_models import (
    INPUTS,
    OUTPUTS,
    expected_outputs,
    random_rows,
    random_trees,
    with_log_link,
    write_csv,
)

from .runner import Job, run
from .test_serving import serve
from .test_tables import imported
from .test_tree_models import evaluate

YEARS = np.resize([1, 0.003, 2.5, 0, 0.75], 300)
ROWS = [{**row, "years": years} for row, years in zip(random_rows(), YEARS.tolist(), strict=True)]
PLAIN = random_trees(OUTPUTS["regression"])
TREES, RATES = with_log_link(PLAIN), np.exp(expected_outputs(PLAIN, OUTPUTS["regression"], ROWS))


def linear_model(exposure="years"):
    """Return a model whose rate is exp(14 + age / 10), which is above a million."""
    inputs = InputColumn("age", scale=10, required=True), InputColumn("years", scale=2)
    schema = Schema(inputs, OutputColumn("claims", link=LogLink(exposure)))
    tensors = {"layers.0.weight": np.float32([[1, 0]]), "layers.0.bias": np.float32([14])}
    metadata = {"architecture": "mlp", "schema": schema.to_json()}
    return Model(ModelFormat.SAFETENSORS, tensors, metadata)


def test_files_records_and_serving_give_the_rate_times_the_exposure(tmp_path):
    predictions = predict(TREES, write_csv(tmp_path / "new.csv", ROWS), ReadOptions())
    assert [p.value for p in predictions] == pytest.approx(YEARS * RATES)
    rows = ROWS[:20]
    for row, answer, expected in zip(rows, serve(TREES, rows), YEARS * RATES, strict=False):
        records = answer, predict_record(TREES, row)
        values = [*(record["predicted claims"] for record in records), predict_one(TREES, row)[0]]
        assert values == pytest.approx([expected] * 3, rel=1e-4)


@pytest.mark.parametrize(("exposure", "factor"), [("years", 3), (None, 1)])
def test_a_linear_model_applies_the_link_in_python_serving_and_onnx(exposure, factor):
    model, row = linear_model(exposure), {"age": 5, "years": 3}
    session = pytest.importorskip("onnxruntime").InferenceSession(export_onnx(model, "m"))
    (exported,) = session.run(None, {name: np.float64([value]) for name, value in row.items()})
    answers = predict_record(model, row), *serve(model, [row])
    values = [*exported, *(answer["predicted claims"] for answer in answers)]
    assert values == pytest.approx([factor * math.exp(14.5)] * 3, rel=1e-6)


def test_both_exports_of_trees_give_the_same_amounts(tmp_path, monkeypatch):
    session = pytest.importorskip("onnxruntime").InferenceSession(export_onnx(TREES, "m"))
    numbers = {None: np.nan, "yes": 1, "no": 0}
    feed = {
        column.name: np.array([row[column.name] or "" for row in ROWS], object)
        if column.kind == "words"
        else np.array([numbers.get(row[column.name], row[column.name]) for row in ROWS], float)
        for column in INPUTS
    }
    (amounts,) = session.run(None, {**feed, "years": np.append(YEARS[:-2], [-1, np.nan])})
    np.testing.assert_allclose(amounts, np.append((YEARS * RATES)[:-2], [np.nan] * 2), rtol=1e-5)
    for model in (TREES, with_log_link(PLAIN, 1.5)):
        example = run_guide(tmp_path, monkeypatch, model, rows=ROWS)
        assert "years" not in example.booster.feature_names
        np.testing.assert_allclose(example.predictions, YEARS * RATES, rtol=1e-5, atol=1e-20)
    doubled = example.booster.inplace_predict(example.rows, base_margin=np.log(np.full(300, 2.0)))
    np.testing.assert_allclose(doubled, 2 * RATES, rtol=1e-5)


def test_the_guide_reads_an_exposure_as_roost_does(tmp_path, monkeypatch):
    """The heading's case is ignored, and a negative or blank exposure gives no prediction."""
    rows = [{**random_rows()[0], "Years": years} for years in (2, 0, -1, None)]
    example = run_guide(tmp_path, monkeypatch, TREES, rows=rows)
    np.testing.assert_allclose(example.predictions, [2 * RATES[0], 0, np.nan, np.nan], rtol=1e-5)


@pytest.mark.parametrize("model", [TREES, linear_model()], ids=["trees", "linear"])
def test_a_blank_or_negative_exposure_fails_only_its_row(tmp_path, model):
    rows = [{**ROWS[0], "age": 5, "years": years} for years in (0, None, -0.5, 1)]
    out, notes = io.BytesIO(), []
    predict_rows(model, write_csv(tmp_path / "new.csv", rows), ReadOptions(), out, notes=notes)
    cells = [line.rpartition(",")[2] for line in out.getvalue().decode().splitlines()[1:]]
    assert (cells[:3], float(cells[3]) > 0) == (["0", "", ""], True)
    assert any("(row 2), because the model needs a value in 'years'" in str(note) for note in notes)
    assert any("(row 3), because the exposure 'years' is negative" in str(note) for note in notes)
    zero, blank, negative, _ = serve(model, rows)
    assert (zero["predicted claims"], blank["error"]) == (0, "years must be a number")
    with pytest.raises(TableError, match=negative["error"]):
        predict_record(model, rows[2])


@pytest.mark.parametrize("power", [1.0, 1.5])
def test_evaluation_is_the_deviance_of_the_rows_with_exposure(tmp_path, power):
    claims = np.random.default_rng(0).poisson(YEARS * RATES) * 1.5
    rows = [{**row, "claims": count} for row, count in zip(ROWS, claims, strict=True)]
    text = write_csv(tmp_path / "rows.csv", rows).read_text(encoding="utf-8")
    metrics = evaluate(with_log_link(PLAIN, power), imported(tmp_path, text, "claims"))
    years, rates, claims = (values[YEARS > 0] for values in (YEARS, RATES, claims))
    deviance = mean_tweedie_deviance(claims / years, rates, sample_weight=years, power=power)
    assert metrics["num_samples"] == len(years)
    assert metrics["loss"] == pytest.approx(deviance * years.mean(), rel=1e-5)
    assert metrics["mae"] == pytest.approx(abs(years * rates - claims).mean(), rel=1e-5)


def test_a_linear_model_with_a_link_cannot_be_trained(tmp_path):
    files = imported(tmp_path, "age,years,claims\n1,1,0.5\n2,2,1.5\n", "claims")
    outcome = run(Job(encode_model(linear_model()), files))
    assert (outcome.code, "can only predict" in outcome.stderr) == (2, True)


def test_the_schema_has_version_2_only_with_a_link():
    assert [json.loads(model.metadata["schema"])["v"] for model in (PLAIN, TREES)] == [1, 2]
