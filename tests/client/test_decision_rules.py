"""A classifier's probability column, positive class and threshold (MODEL-120, MODEL-121)."""

import csv
import io
import pickle
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
from roost.client import decision_rules, models
from roost.client.decision_rules import advise_on_version
from roost.client.errors import RoostError, UsageError
from roost.client.requests.defaults import default_image
from roost.client.requests.privacy_notices import report_lost_guarantee
from roost.client.tabular.model_builder import model_from_schema
from roost.modeling.inference import (
    predict,
    predict_one,
    predict_record,
    predict_rows,
    with_decision_rule,
)
from roost.modeling.onnx_export import export_onnx
from roost.modeling.table_metadata import read_decision_rule
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.messages import ModelIndex, ModelLine
from roost.protocol.round.objective import Population, VersionRank
from roost.protocol.round.privacy import DEFAULT_DELTA, merge_mechanisms
from roost.protocol.round.topics import PRODUCTION_MODEL
from roost.protocol.task.state import TaskState, TaskStatus
from roost.tables import InputColumn, OutputColumn, ReadOptions, Schema

from tests.client_wasm.test_serving import serve
from tests.coordinator.core.test_result_table import run_rounds, start_experiment
from tests.coordinator.world import version
from tests.support.partial_requests import partial_request
from tests.upgrade.test_guests import PREVIOUS, RETIRED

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


@pytest.mark.parametrize("predictor", [predict_one, predict_record])
def test_a_value_that_overflows_is_rejected(predictor):
    """Regression: a `TypeError` ended `roost model answer`."""
    with pytest.raises(UsageError, match="too large for the model"):
        predictor(classifier(), {"age": 1e300})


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
    assert not notes(with_decision_rule(classifier(), None, 0.1), AGES[:4] * 15)
    (note,) = notes(with_decision_rule(classifier(), None, 0.4), AGES[:4] * 15)
    assert note.endswith("no probability of 'died' reaches the threshold 0.4")
    for threshold in (None, 0.02):
        (note,) = notes(with_decision_rule(classifier(), "survived", threshold), AGES[:4] * 15)
        assert "which is the positive class" in note
        assert "--positive died" in note


def scored(number, loss=0.1, **fields):
    """Return a version whose second class, `survived`, has 98% of the samples."""
    metrics = {"accuracy": 0.98, "loss": loss, "positive_label_share": 0.98, "num_samples": 500}
    entry = version(number, str(number) * 64, f"r{number}", "m")
    return entry.model_copy(update={"evaluation": metrics, **fields})


def test_every_classes_probability_is_written_on_request(tmp_path):
    model, written, notes = classifier(("a", "b", "c")), [], []
    for is_requested in (False, True):
        out = io.BytesIO()
        file = table(tmp_path, [4.0])
        predict_rows(model, file, ReadOptions(), out, notes=notes, all_probabilities=is_requested)
        written.append(out.getvalue().decode().splitlines())
    headings = [f"probability of outcome = {name}" for name in "abc"]
    assert written[0][0].split(",")[-2:] == ["certainty", headings[2]]
    assert written[1][0].split(",")[-4:] == ["certainty", *headings]
    assert written[1][1].split(",")[-3:] == ["0.3333"] * 3
    assert sum("--probabilities writes all" in note for note in notes) == 1
    (prediction,) = predict(model, table(tmp_path, [4 + np.log(2)]), ReadOptions())
    assert prediction.probabilities == pytest.approx({"a": 0.5, "b": 0.25, "c": 0.25})


def test_a_better_version_is_mentioned():
    population = Population(split="held_out", devices=2, digest="")
    rank = VersionRank(experiment_id="e", objective="min:loss", population=population)
    best, latest = scored(1, 0.08, rank=rank), scored(2, 0.09, rank=rank)
    index = ModelIndex(models={"m": ModelLine(latest=2, versions=(best, latest))})
    (note,) = advise_on_version(index, latest, classifier())
    assert note.startswith("fl/models/m_v1 has a better loss than fl/models/m_v2 (0.08 against")
    assert note.endswith("to use it, pass --model m@1")
    assert not list(advise_on_version(index, best, classifier()))
    assert not list(advise_on_version(index, scored(2, 0.081), classifier())), "within the noise"
    on_more_rows = scored(2, evaluation={**latest.evaluation, "num_samples": 600})
    assert not list(advise_on_version(index, on_more_rows, classifier()))


def test_a_version_without_the_stored_threshold_is_mentioned():
    versions = scored(1), scored(2), scored(3, publish_id="configure-a", parent=2)
    index = ModelIndex(models={"m": ModelLine(latest=3, versions=versions)})
    (note,) = advise_on_version(index, versions[0], classifier())
    assert "fl/models/m_v3" in note
    assert note.endswith("`roost model configure m@1 --threshold P`")
    assert not list(advise_on_version(index, versions[2], classifier()))
    assert not list(
        advise_on_version(index, versions[0], with_decision_rule(classifier(), None, 0.1))
    )


@pytest.mark.parametrize(
    ("threshold", "options"),
    [(None, "--positive died"), (0.02, "--positive died --threshold 0.02"), (0.98, None)],
)
def test_a_common_positive_class_is_mentioned(threshold, options):
    model = with_decision_rule(classifier(), "survived", threshold)
    commands = [note.split("`")[1] for note in advise_on_version(None, scored(1), model)]
    assert commands == ([f"roost model configure m@1 {options}"] if options else [])


@pytest.fixture
def site(monkeypatch):
    """Return a site whose model reports the common class, as those of release 0.4.0 do."""
    model = with_decision_rule(classifier(), "survived", None)
    site = SimpleNamespace(source=scored(1), experiments=[], tasks=[], published=[], notes=[])

    def publish(_connection, _name, model, *_, inherited):
        site.published.append(read_decision_rule(model))
        site.label = inherited
        return scored(2)

    def configure(threshold, positive=None):
        options = {"positive": positive, "threshold": threshold, "note": site.notes.append}
        decision_rules.store_decision_rule(None, "m", "best", timeout_s=1, **options)

    for name, replacement in {
        "find_version": lambda *_: site.source,
        "open_for_inference": lambda *_: model,
        "experiment_states": lambda _: site.experiments,
        "list_retained": lambda *_: site.tasks,
        "promotion_history": lambda *_: (),
        "publish_next_version": publish,
    }.items():
        monkeypatch.setattr(decision_rules, name, replacement)
    monkeypatch.setattr(models, "get_retained", lambda *_: None)
    site.configure = configure
    return site


@pytest.mark.parametrize("fields", [{}, {"evaluation": {}, "metrics": scored(1).evaluation}])
def test_a_low_threshold_is_not_stored_for_the_common_class_unless_it_is_named(site, fields):
    """MODEL-122. It would flag nobody."""
    site.source = scored(1, **fields)
    with pytest.raises(UsageError, match=r"add --positive died .* or --positive survived"):
        site.configure(0.02)
    for threshold, positive in [(0.02, "died"), (0.02, "survived"), (0.98, None)]:
        site.configure(threshold, positive)
    assert [rule.positive for rule in site.published] == ["died", "survived", "survived"]


def test_a_configured_version_inherits_the_spend_of_failed_rounds(site, monkeypatch):
    """DP-012. Regression: it dropped that spend, so later epsilons were too small."""
    own, failed = merge_mechanisms((2.0, 0.1, 10)), merge_mechanisms((2.0, 0.1, 5))
    site.source = scored(1).model_copy(update={"privacy": compose_spend(own, 1e-6)})
    state = SimpleNamespace(spent_beside={site.source.topic: failed})
    monkeypatch.setattr(models, "get_retained", lambda *_: state)
    site.configure(0.02, "died")
    assert site.label.dp_spent == compose_spend((*own, *failed), 1e-6)


@pytest.mark.parametrize(("metadata", "is_private"), [({}, True), ({"regression": "{}"}, False)])
def test_a_configured_first_version_can_still_be_trained_privately(
    site, monkeypatch, metadata, is_private
):
    """DP-012. A published regression was fitted on the data, so it gets no guarantee."""
    model = replace(classifier(), metadata={**classifier().metadata, **metadata})
    monkeypatch.setattr(decision_rules, "open_for_inference", lambda *_: model)
    site.source = scored(0)
    site.configure(0.02, "died")
    assert site.label.dp_spent == (compose_spend((), DEFAULT_DELTA) if is_private else None)


@pytest.mark.parametrize(("spent", "warnings"), [((), 0), (merge_mechanisms((2.0, 0.1, 10)), 1)])
def test_plain_training_warns_of_a_lost_guarantee_only_after_private_training(spent, warnings):
    """DP-011. Regression: a configured version 0 was called differentially private."""
    notes = []
    base = scored(1).model_copy(update={"privacy": compose_spend(spent, DEFAULT_DELTA)})
    report_lost_guarantee(base, partial_request({}), notes.append)
    assert len(notes) == warnings


def test_a_model_is_not_configured_while_an_experiment_trains_it(site):
    """MODEL-122."""
    world = start_experiment(rounds=1)
    running = world.experiment("e")
    site.experiments = [running.model_copy(update={"model_topic": "fl/models/m_v1"})]
    site.source = version(0)
    site.configure(0.02, "died")
    site.experiments = [running]
    with pytest.raises(RoostError, match="`roost experiment stop e`"):
        site.configure(0.02, "died")
    site.experiments = [run_rounds(world).experiment("e")]
    site.configure(0.02, "died")
    assert len(site.published) == 2


@pytest.mark.parametrize(
    ("fields", "is_warned"),
    [
        ({}, True),
        ({"image": default_image()}, False),
        ({"image": PREVIOUS}, False),
        ({"state": TaskStatus.CANCELLED}, False),
        ({"followed_inputs": None}, False),
    ],
)
def test_a_service_with_an_earlier_guest_is_mentioned(site, fields, is_warned):
    alias = SimpleNamespace(topic=PRODUCTION_MODEL.template.format(name="m"))
    service = {"image": RETIRED, "state": TaskStatus.RUNNING, "followed_inputs": [alias]}
    site.tasks = [TaskState.model_construct(**service | fields)]
    site.configure(0.02, "died")
    rule, *warnings = site.notes
    assert rule == "fl/models/m_v2 predicts 'died' if its probability is at least 0.02"
    assert ["may ignore the threshold" in note for note in warnings] == [True] * is_warned
