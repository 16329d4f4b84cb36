"""Predictions, exports and the report of boosted trees (MODEL-131, MODEL-134)."""

import json
import re
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from roost.boosting.model import untrained_tensors
from roost.client import model_download, streaming_inference, trainable_models
from roost.client.errors import UsageError
from roost.client.results import record as records
from roost.client.results.report import render_report
from roost.modeling.export_options import Background, ExportOptions
from roost.modeling.inference import predict, predict_record, with_decision_rule
from roost.modeling.onnx_export import export_model, export_onnx
from roost.modeling.table_metadata import read_schema
from roost.modeling.xgboost_export import export_xgboost
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.formats.model import ModelFormat
from roost.tables import InputColumn, OutputColumn, ReadOptions, TableError
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.model_dictionary import dictionary_metadata
from roost.tables.model_extension import Extension, extend_model
from roost.tables.schemas.schema import Schema
from roost.wire.notes import Note

from tests.client.test_decision_rules import classifier
from tests.coordinator.core.test_result_table import run_rounds, start_experiment
from tests.support.tree_models import (
    INPUTS,
    OUTPUTS,
    expected_outputs,
    random_rows,
    random_trees,
    write_csv,
)

GUIDE = Path(__file__).parents[2] / "docs/guides/training/inference.md"
ROWS = random_rows()
EACH_OUTPUT = pytest.mark.parametrize("output", OUTPUTS.values(), ids=OUTPUTS)
TREES_INDEX = SimpleNamespace(
    models={},
    find=lambda topic: SimpleNamespace(
        topic=topic, architecture="trees", form=ModelFormat.SAFETENSORS
    ),
)


@EACH_OUTPUT
def test_predictions_for_a_file_match_the_library(tmp_path, output):
    model, notes = random_trees(output), []
    predictions = predict(model, write_csv(tmp_path / "new.csv", ROWS), ReadOptions(), notes)
    expected = expected_outputs(model, output, ROWS)
    if output.classes:
        assert [p.probability for p in predictions] == pytest.approx(expected[:, -1])
        assert [p.value for p in predictions] == [output.classes[i] for i in expected.argmax(1)]
    else:
        assert [p.value for p in predictions] == pytest.approx(expected)
    assert "the model does not know 'West' in column 'pump'; it counts as missing" in notes


def test_blank_column_is_not_said_to_be_imputed_and_outliers_are_reported(tmp_path):
    rows, notes = [{**row, "open": None} for row in ROWS[:9]], []
    rows[1]["heat [°C]"] = 900
    table = write_csv(tmp_path / "new.csv", rows)
    predict(random_trees(OUTPUTS["binary"]), table, ReadOptions(), notes)
    assert Note.warning("'open' is blank in every row; the model treats it as missing") in notes
    assert any("is 900 in row 2 (1 of 9 rows" in str(note) for note in notes)


def test_category_outside_the_dictionary_has_no_prediction_but_a_blank_row_has(tmp_path):
    inputs, output = INPUTS[1:3], OUTPUTS["binary"]
    fields = [
        {"name": "pump", "categories": [*inputs[0].words]},
        {"name": "open", "type": "boolean"},
    ]
    codes = dictionary_metadata(parse_table_schema({"fields": fields}), Schema(inputs, output))
    model = random_trees(output, inputs=inputs)
    rows = [{"pump": pump, "open": None} for pump in ("A", "West", None)]
    table = write_csv(tmp_path / "new.csv", rows)
    predictions = predict(replace(model, metadata=model.metadata | codes), table, ReadOptions())
    assert [p.probability is None for p in predictions] == [False, True, False]


@EACH_OUTPUT
def test_onnx_reproduces_the_predictions(output):
    runtime = pytest.importorskip("onnxruntime")
    model = random_trees(output, rounds=10, depth=6)
    expected = expected_outputs(model, output, ROWS)
    numbers = {None: np.nan, "yes": 1, "no": 0}
    feed = {
        column.name: np.array([row[column.name] or "" for row in ROWS], object)
        if column.kind == "words"
        else np.array([numbers.get(row[column.name], row[column.name]) for row in ROWS], float)
        for column in INPUTS
    }
    if output.classes:
        model = with_decision_rule(model, "worn", 0.3)
    results = runtime.InferenceSession(export_onnx(model, "pumps")).run(None, feed)
    np.testing.assert_allclose(results[-1], expected, atol=2e-6)
    if output.classes:
        assert list(results[0] == "worn") == list(expected[:, 1] >= 0.3)


def run_guide(folder, monkeypatch, model, options=None, rows=ROWS):
    """Run the guide's XGBoost example on `ROWS`, and return its variables."""
    pytest.importorskip("xgboost")
    monkeypatch.chdir(folder)
    write_csv(folder / "new.csv", rows)
    (folder / "pumps.json").write_bytes(export_xgboost(model, options))
    blocks = re.findall(r"```python\n(.*?)```", GUIDE.read_text(encoding="utf-8"), re.DOTALL)
    variables = {}
    exec(next(block for block in blocks if "xgboost" in block), variables)
    return SimpleNamespace(**variables)


@pytest.mark.parametrize(
    "output", [*OUTPUTS.values(), OutputColumn("state", ("ok",))], ids=[*OUTPUTS, "one class"]
)
def test_xgboost_reproduces_the_predictions_as_the_guide_shows(tmp_path, monkeypatch, output):
    model = random_trees(output, rounds=10, depth=6)
    expected = expected_outputs(model, output, ROWS)
    if len(output.classes) in (1, 2):
        expected = 1 - expected[:, 0]
    example = run_guide(tmp_path, monkeypatch, model)
    np.testing.assert_allclose(example.predictions, expected, atol=2e-6)
    assert 'sum_hessian":[0.0' in (tmp_path / "pumps.json").read_text(encoding="utf-8")


def test_xgboost_matches_categories_by_name(tmp_path, monkeypatch):
    example = run_guide(tmp_path, monkeypatch, random_trees(OUTPUTS["binary"]))
    rows = example.rows
    rows["ward"] = rows["ward"].cat.reorder_categories(sorted(INPUTS[3].words))
    assert list(example.booster.inplace_predict(rows)) == list(example.predictions)
    rows["ward"] = rows["ward"].cat.codes
    with pytest.raises(ValueError, match="data type"):
        example.booster.inplace_predict(rows)


def test_category_names_are_stored_for_xgboost_before_and_after_version_3_5():
    """The other tests load the file in only one version, which reads only one of the two keys."""
    learner = json.loads(export_xgboost(random_trees(OUTPUTS["binary"])))["learner"]
    ward = learner["gradient_booster"]["model"]["cats"]["enc"][3]
    assert bytes(ward["utf8_bytes"]) == bytes(ward["values"]) == "".join(INPUTS[3].words).encode()


def test_xgboost_gives_the_probability_of_the_class_that_the_note_advises(tmp_path, monkeypatch):
    """MODEL-134."""
    output, notes = OUTPUTS["binary"], []
    first = output.classes[0]
    model = with_decision_rule(random_trees(output), first, None)
    export_xgboost(model, ExportOptions(note=notes.append))
    assert notes[0].text.endswith(f"add --positive {first}")
    example = run_guide(tmp_path, monkeypatch, model, ExportOptions(first, note=notes.append))
    expected = expected_outputs(model, output, ROWS)[:, 0]
    np.testing.assert_allclose(example.predictions, expected, atol=2e-6)
    assert f"the file gives the probability of {first!r}" in notes
    with pytest.raises(UsageError, match="positive must be one of"):
        export_xgboost(model, ExportOptions("other"))


def test_plain_names_are_accepted_by_dmatrix(tmp_path, monkeypatch):
    """MODEL-134. The table spells yes and no with capitals."""
    xgboost = pytest.importorskip("xgboost")
    model, notes = random_trees(OUTPUTS["binary"]), []
    expected = run_guide(tmp_path, monkeypatch, model).predictions
    names = {INPUTS[0].name: "age < 30", "ward": "ward [A]", "note": "ward (A)"}
    schema = read_schema(model)
    inputs = tuple(replace(c, name=names.get(c.name, c.name)) for c in schema.inputs)
    metadata = {**model.metadata, "schema": replace(schema, inputs=inputs).to_json()}
    model, capitals = replace(model, metadata=metadata), {"yes": "Yes", "no": "No"}
    rows = [{names.get(k, k): capitals.get(v, v) for k, v in row.items()} for row in ROWS]
    export_xgboost(model, ExportOptions(note=notes.append))
    assert "add --plain-names" in notes[-1].text
    example = run_guide(tmp_path, monkeypatch, model, ExportOptions(plain_names=True), rows)
    matrix = xgboost.DMatrix(example.rows, enable_categorical=True)
    np.testing.assert_allclose(example.booster.predict(matrix), expected)


@pytest.mark.parametrize("file_format", ["onnx", "xgboost"])
def test_a_file_with_every_probability_has_no_positive_class(file_format):
    model = random_trees(OutputColumn("state", ("a", "b", "c")))
    with pytest.raises(UsageError, match="every class's probability"):
        export_model(model, "m", file_format, ExportOptions("a"))


def test_only_trees_export_to_xgboost():
    with pytest.raises(UsageError, match="--format onnx"):
        export_model(classifier(), "m", "xgboost")


def test_a_training_round_on_trees_is_refused(monkeypatch):
    monkeypatch.setattr(trainable_models, "model_index", lambda _: TREES_INDEX)
    with pytest.raises(UsageError, match="--arch trees"):
        trainable_models.check_guest_can_train(None, "fl/models/pumps_v1")


def test_report_shows_feature_importance(monkeypatch):
    monkeypatch.setattr(records, "model_index", lambda _: TREES_INDEX)
    monkeypatch.setattr(model_download, "open_version", lambda *_: random_trees(OUTPUTS["binary"]))
    fit = FitStatus(trees=2, max_trees=9, best_trees=1, held_out_losses=(0.7, 0.5, 0.6))
    state = run_rounds(start_experiment()).experiment("e").model_copy(update={"fit": fit})
    html = render_report(records.load_record(SimpleNamespace(collect=lambda *_: []), state, ()))
    assert "<tr><td>note</td><td>40.0%</td></tr>\n<tr><td>ward</td><td>30.0%</td></tr>" in html
    assert "held-out loss</text>" in html
    assert "--local-baselines" not in html


def extend(model, extension):
    tensors, metadata = extend_model(model.tensors, model.metadata, extension, untrained_tensors)
    return replace(model, tensors=tensors, metadata={**metadata, "parent": "1"})


@pytest.mark.parametrize("output", OUTPUTS.values(), ids=OUTPUTS)
def test_a_new_category_keeps_its_predictions(tmp_path, output):
    """TABLE-070."""
    model, table = random_trees(output), write_csv(tmp_path / "new.csv", ROWS)
    extended = extend(model, Extension(categories={"pump": ("West",), "ward": ("w0", "w99")}))
    assert predict(extended, table, ReadOptions()) == predict(model, table, ReadOptions())


def test_untrained_trees_are_refused_with_the_version_to_use():
    model = extend(random_trees(OUTPUTS["binary"]), Extension(("jam",)))
    for use in (
        export_xgboost,
        lambda m: export_onnx(m, "m"),
        lambda m: predict_record(m, ROWS[0]),
    ):
        with pytest.raises(UsageError, match="untrained; use version 1, or fit"):
            use(model)


def test_streaming_inference_stays_on_trained_trees(monkeypatch):
    models = [random_trees(OUTPUTS["binary"])]
    for name, stub in {
        "find_version": lambda *_: SimpleNamespace(version=len(models), topic=f"v{len(models)}"),
        "open_for_inference": lambda *_: models[-1],
        "decode_received": lambda *_: SimpleNamespace(models={"m": SimpleNamespace(latest=2)}),
    }.items():
        monkeypatch.setattr(streaming_inference, name, stub)
    messages = iter(["index"])
    connection = SimpleNamespace(subscribe=lambda _: None, next=lambda _: next(messages, None))
    predictor = streaming_inference.LatestModelPredictor(connection, "m", 1)
    models.append(extend(models[0], Extension(("jam",))))
    assert predictor.predict_line(json.dumps(ROWS[0]))["model"] == "v1"
    with pytest.raises(UsageError, match="untrained"):
        streaming_inference.LatestModelPredictor(connection, "m", 1)


def test_xgboost_reads_synonyms_and_headings_of_a_reconciled_model(tmp_path, monkeypatch):
    """MODEL-134."""
    column = InputColumn("secured", "words", words=("N", "U", "Y"), yes_no=("N", "Y"))
    model = random_trees(OUTPUTS["binary"], rounds=10, inputs=(column, INPUTS[2]))
    cells = ("true", "False", "0", "1", "y", "U", "other", None)
    rows = [{"SECURED": cell, "Open": "yes"} for cell in cells]
    example = run_guide(tmp_path, monkeypatch, model, rows=rows)
    expected = [p.probability for p in predict(model, tmp_path / "new.csv", ReadOptions())]
    np.testing.assert_allclose(example.predictions, expected, atol=2e-6)
    assert b"synonyms" not in export_xgboost(random_trees(OUTPUTS["binary"]))


@EACH_OUTPUT
def test_a_background_gives_shap_values_also_where_it_has_no_row(tmp_path, monkeypatch, output):
    """MODEL-135. Twelve rows leave most leaves empty."""
    xgboost, notes = pytest.importorskip("xgboost"), []
    model, file = random_trees(output, rounds=10, depth=6), write_csv(tmp_path / "b.csv", ROWS[:12])
    options = ExportOptions(plain_names=True, note=notes.append, background=Background(file))
    example = run_guide(tmp_path, monkeypatch, model, options)
    matrix = xgboost.DMatrix(example.rows, enable_categorical=True)
    margins = example.booster.predict(matrix, output_margin=True)
    contributions = example.booster.predict(matrix, pred_contribs=True)
    np.testing.assert_allclose(contributions.sum(axis=-1), margins, atol=1e-4)
    np.testing.assert_allclose(contributions[0, ..., -1], margins[:12].mean(axis=0), atol=1e-4)
    estimator = xgboost.XGBClassifier() if output.classes else xgboost.XGBRegressor()
    estimator.load_model("pumps.json")
    assert list(estimator.feature_importances_ > 0) == [True] * 4 + [False]
    assert "reveals how many of the background's 12 rows" in notes[-1].text


def test_a_background_needs_the_inputs_and_xgboost(tmp_path):
    model = random_trees(OUTPUTS["binary"])
    options = ExportOptions(background=Background(write_csv(tmp_path / "b.csv", [{"pump": "A"}])))
    with pytest.raises(TableError, match="has no column heat"):
        export_model(model, "m", "xgboost", options)
    with pytest.raises(UsageError, match="--format xgboost"):
        export_model(model, "m", "onnx", options)
