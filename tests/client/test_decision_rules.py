"""A classifier's probability column, positive class and threshold (MODEL-120, MODEL-121)."""

import csv
import io
import pickle
from dataclasses import replace

import numpy as np
import pytest
from roost.client.decision_rules import advise_on_version
from roost.client.errors import UsageError
from roost.client.modeling.inference import (
    predict,
    predict_one,
    predict_record,
    predict_rows,
    read_decision_rule,
    with_decision_rule,
)
from roost.client.modeling.onnx_export import export_onnx
from roost.client.tabular.model_builder import model_from_schema
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.tables import InputColumn, OutputColumn, ReadOptions, Schema

from tests.client_wasm.test_serving import serve

AGES = [-2.0, 0.0, 1.0, 2.0, 5.0]


def classifier(classes=("died", "survived")):
    """Return a model whose first class has the log-odds `age - 4` against each other class."""
    schema = Schema((InputColumn("age"),), OutputColumn("outcome", classes))
    first = np.eye(len(classes), 1, dtype=np.float32)
    tensors = {"layers.0.weight": first, "layers.0.bias": -4 * first[:, 0]}
    return replace(model_from_schema(schema, (), 0), tensors=tensors)


def table(tmp_path, ages=AGES):
    (tmp_path / "new.csv").write_text("".join(f"{age},x\n" for age in ["age", *ages]))
    return tmp_path / "new.csv"


@pytest.mark.parametrize(
    ("positive", "other"),
    [
        ("yes", "no"),
        ("1", "0"),
        ("pear", "apple"),
        ("died", "survived"),
        ("dead", "alive"),
        ("Attrited Customer", "Existing Customer"),
        ("bad", "good"),
        ("fraud", "not_fraud"),
        ("cancer", "no cancer"),
        ("diabetic", "nondiabetic"),
        ("not survived", "survived"),
        ("disease", "disease-free"),
        ("case", "control"),
        ("arrhythmia", "normal"),
    ],
)
def test_a_new_model_reports_the_event(positive, other):
    assert read_decision_rule(classifier(tuple(sorted((positive, other))))).positive == positive


def test_a_stored_model_reports_its_last_class():
    model = classifier()
    metadata = {key: model.metadata[key] for key in ("architecture", "schema")}
    assert read_decision_rule(replace(model, metadata=metadata)).positive == "survived"


def test_the_last_column_is_the_risk(tmp_path):
    out = io.BytesIO()
    predict_rows(classifier(), table(tmp_path), ReadOptions(), out)
    header, *rows = csv.reader(io.StringIO(out.getvalue().decode()))
    assert header[2:] == ["predicted outcome", "certainty", "probability of outcome = died"]
    risks = [1 / (1 + np.exp(4 - age)) for age in AGES]
    assert [float(row[-1]) for row in rows] == pytest.approx(risks, rel=1e-3)


def test_a_prediction_still_unpacks_as_two_values(tmp_path):
    first = predict(classifier(), table(tmp_path), ReadOptions())[0]
    value, certainty = first = pickle.loads(pickle.dumps(first))
    assert (value, first.positive_class) == ("survived", "died")
    assert first.probability == pytest.approx(1 - certainty, abs=1e-6)
    assert "probability=0.00247" in repr(first)


@pytest.mark.parametrize(
    ("classes", "threshold", "flagged"),
    [
        (("died", "survived"), None, 1),
        (("died", "survived"), 0.04, 3),
        (("died", "survived"), 0.9, 0),
        (("died", "home", "ward"), 0.04, 2),
        (("died", "home", "ward"), 0.9, 0),
    ],
)
def test_every_predictor_obeys_the_threshold(tmp_path, classes, threshold, flagged):
    runtime = pytest.importorskip("onnxruntime")
    model = with_decision_rule(classifier(classes), "Died", threshold)
    expected = [classes[1]] * (len(AGES) - flagged) + ["died"] * flagged
    rows = [{"age": age} for age in AGES]
    assert [p.value for p in predict(model, table(tmp_path), ReadOptions())] == expected
    assert [predict_one(model, row).value for row in rows] == expected
    session = runtime.InferenceSession(export_onnx(model, "m"))
    assert list(session.run(None, {"age": np.array(AGES)})[0]) == expected
    for row, answer, value in zip(rows, serve(model, rows), expected, strict=True):
        record = predict_record(model, row)
        assert answer["predicted outcome"] == record["predicted outcome"] == value
        for key in ("certainty", "probability of outcome = died"):
            assert answer[key] == pytest.approx(record[key], rel=2e-3)


def test_a_threshold_belongs_to_its_class():
    model = with_decision_rule(classifier(), None, 0.1)
    assert read_decision_rule(with_decision_rule(model, "died", None)).threshold == 0.1
    assert read_decision_rule(with_decision_rule(model, "survived", None)).threshold is None


@pytest.mark.parametrize(
    ("model", "positive", "threshold", "message"),
    [
        (classifier(), "dead", None, "one of died, survived, got 'dead'"),
        (classifier(), None, 5, "above 0 and below 1, got 5"),
        (classifier(), None, float("nan"), "above 0 and below 1"),
        (replace(classifier(), metadata={}), None, 0.1, "needs a table model"),
    ],
)
def test_invalid_rules_are_rejected(model, positive, threshold, message):
    with pytest.raises(UsageError, match=message):
        with_decision_rule(model, positive, threshold)


def test_a_file_in_which_nobody_is_flagged_gets_advice(tmp_path):
    def notes(model, ages):
        predict(model, table(tmp_path, ages), ReadOptions(), found := [])
        return found

    (note,) = notes(classifier(), AGES[:4] * 15)
    assert note.startswith("all 60 rows are predicted as 'survived'")
    assert "roost model configure" in note
    assert not notes(classifier(), AGES * 15)
    assert not notes(with_decision_rule(classifier(), None, 0.4), AGES[:4] * 15)


def test_a_better_version_and_a_common_positive_class_are_mentioned():
    def version(number, loss):
        metrics = {"accuracy": 0.98, "loss": loss, "positive_label_share": 0.98, "num_samples": 500}
        return ModelVersion(
            version=number,
            topic=f"fl/models/m_v{number}",
            digest=str(number) * 64,
            sha256="0" * 64,
            size=1,
            form="safetensors",
            publish_id=f"r{number}",
            evaluation=metrics,
        )

    best, latest = version(1, 0.08), version(2, 0.09)
    index = ModelIndex(models={"m": ModelLine(latest=2, versions=(best, latest))})
    (note,) = advise_on_version(index, latest, classifier())
    assert note.startswith("fl/models/m_v1 has a better loss than fl/models/m_v2 (0.08 against")
    assert not list(advise_on_version(index, best, classifier()))
    (note,) = advise_on_version(index, best, with_decision_rule(classifier(), "survived", None))
    assert note.endswith("`roost model configure --name m --positive 'died'`")
