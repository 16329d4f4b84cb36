"""The guests evaluate, score and serve boosted trees (MODEL-130 to MODEL-133)."""

import json
from dataclasses import replace

import numpy as np
import pytest
from roost.boosting.model import COLUMN, COUNT, LEFT, START
from roost.client.errors import RoostError
from roost.modeling.inference import predict_record, with_decision_rule
from roost.protocol.round.formats.model import encode_model
from roost.tables import OutputColumn

from tests.support.tree_models import (
    OUTPUTS,
    expected_outputs,
    random_rows,
    random_trees,
    write_csv,
)

from .runner import Job, run
from .stats.tables import total
from .test_serving import serve
from .test_tables import imported

ROWS = random_rows()
EACH_OUTPUT = pytest.mark.parametrize("output", OUTPUTS.values(), ids=OUTPUTS)


def labeled_table(folder, output):
    """Import `ROWS` with random labels. Return the mount's files and the labels."""
    labels = np.random.default_rng(2).integers(len(output.classes) or 1000, size=len(ROWS))
    cells = [output.classes[label] if output.classes else label / 300 for label in labels]
    rows = [{**row, "state": cell} for row, cell in zip(ROWS, cells, strict=True)]
    text = write_csv(folder / "rows.csv", rows).read_text(encoding="utf-8")
    return imported(folder, text, "state"), labels if output.classes else np.array(cells)


def evaluate(model, files, *subset, **hyperparams):
    outcome = run(Job(encode_model(model), files, hyperparams or None, ["evaluate", *subset]))
    assert outcome.code == 0, outcome.stderr
    return json.loads(outcome.files["metrics.json"])


@EACH_OUTPUT
def test_evaluation_matches_the_library(tmp_path, output):
    """MODEL-131, MODEL-132."""
    model, (files, labels) = random_trees(output), labeled_table(tmp_path, output)
    predicted, metrics = expected_outputs(model, output, ROWS), evaluate(model, files)
    if output.classes:
        loss = -np.log(predicted[np.arange(len(ROWS)), labels]).mean()
        expected = {"loss": loss, "accuracy": (predicted.argmax(axis=1) == labels).mean()}
    else:
        errors = predicted - labels
        expected = {"loss": ((errors / output.scale) ** 2).mean(), "mae": abs(errors).mean()}
    assert {name: metrics[name] for name in expected} == pytest.approx(expected, rel=1e-5)


def test_held_out_scores_agree_between_the_guests(tmp_path):
    output = OUTPUTS["binary"]
    model, (files, _) = random_trees(output), labeled_table(tmp_path, output)
    metrics = evaluate(model, files, "held_out", auc=True)
    result = total([tmp_path / "data"], {"op": "scores", "bins": 1}, model=encode_model(model))
    (_, rows), (_, log_loss) = result.take(2), result.reals(2)
    result.take(4)
    assert rows == metrics["num_samples"] == len(ROWS) // 10
    assert log_loss / rows == pytest.approx(metrics["loss"], rel=1e-6)
    assert result.reals(1)[0] / rows == pytest.approx(metrics["mean_probability"], rel=1e-6)
    assert "auc" in metrics["roost.totals"]


@pytest.mark.parametrize(
    "output", [*OUTPUTS.values(), OutputColumn("state", ("ok",))], ids=[*OUTPUTS, "one class"]
)
def test_served_answers_equal_those_of_python(output):
    """MODEL-131, MODEL-132."""
    model = random_trees(output)
    if len(output.classes) > 1:
        model = with_decision_rule(model, "worn", 0.3)
    rows = [*ROWS[-60:], {**ROWS[0], "heat [°C]": 900}]
    for row, answer in zip(rows, serve(model, rows), strict=True):
        expected = predict_record(model, row)
        assert len(answer.get("warnings", ())) == len(expected.pop("model notes", ())), row
        for key in expected.keys() - row.keys():
            assert answer[key] == pytest.approx(expected[key], abs=2e-4), row


def test_training_is_refused_with_the_right_command():
    """MODEL-133."""
    outcome = run(Job(encode_model(random_trees(OUTPUTS["binary"]))))
    assert (outcome.code, "--arch trees" in outcome.stderr) == (2, True)


@pytest.mark.parametrize(
    ("tensor", "index", "value"),
    [
        ("nodes", (0, LEFT), 0),
        ("nodes", (0, LEFT), 1e6),
        ("nodes", (0, LEFT), 1.5),
        ("nodes", (0, COLUMN), 5),
        ("nodes", (0, COLUMN), -2),
        ("nodes", (0, START), 1e30),
        ("nodes", (0, COUNT), 1e6),
        ("roots", 0, -1),
        ("categories", -1, 40),
        ("base", 0, np.nan),
        ("base", None, [0, 0]),
        ("importance", None, [1]),
    ],
)
def test_invalid_trees_are_rejected(tensor, index, value):
    """MODEL-130."""
    model, name = random_trees(OUTPUTS["binary"]), f"trees.{tensor}"
    if index is None:
        model = replace(model, tensors={**model.tensors, name: np.array(value, np.float32)})
    else:
        model.tensors[name][index] = value
    outcome = run(Job(encode_model(model), argv=["serve"]))
    assert (outcome.code, "not a valid tree model" in outcome.stderr) == (2, True)
    with pytest.raises(RoostError, match="publish the model again"):
        predict_record(model, ROWS[0])
