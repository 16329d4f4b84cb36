"""Planning and applying the extension of a table model (TABLE-070, TABLE-072)."""

from dataclasses import replace

import numpy as np
import pytest
from roost.boosting.model import TreeModel, untrained_tensors
from roost.modeling.architectures import init_mlp
from roost.protocol.round.model_types.mlp import MLP
from roost.protocol.round.model_types.trees import TREES
from roost.tables import PublicColumns, Schema, TableError, schema_from_json
from roost.tables.decision_rule import DecisionRule
from roost.tables.model_extension import (
    Extension,
    extend_model,
    plan_extension,
    require_two_classes,
    schema_origin,
)
from roost.tables.public_columns import PublicColumn
from roost.tables.schemas.schema import InputColumn, OutputColumn, SchemaSource


def schema(*classes, scale=2.0):
    return Schema((InputColumn("lux", mean=10.0, scale=scale),), OutputColumn("state", classes))


def survey(*classes, deviation=2.0, label="state"):
    sums = {"count": 64, "sum": 640.0, "squares": 0.0, "spread": 64 * deviation**2}
    lux = {"name": "lux", "kind": "number", **sums}
    return {"inputs": [lux], "output": {"name": label, "kind": "classes", "classes": classes}}


def extended(before, *new, **metadata):
    tensors = init_mlp([1, 8, len(before)], 0)
    metadata = {"schema": schema(*before).to_json(), **metadata}
    return tensors, *extend_model(tensors, metadata, Extension(new))


def scores(tensors, x):
    hidden = np.maximum(x @ tensors["layers.0.weight"].T + tensors["layers.0.bias"], 0)
    return hidden @ tensors["layers.1.weight"].T + tensors["layers.1.bias"]


def test_one_device_suffices_for_a_new_class_and_spellings_are_merged():
    surveys = [survey("OK", "worn"), survey("ok", "jam"), survey("Jam", "ok")]
    plan = plan_extension(schema("ok", "worn"), surveys, is_scaled=True)
    assert ([name.lower() for name in plan.classes], plan.scalings) == (["jam"], {})


@pytest.mark.parametrize(
    "other", [survey("0", "1"), survey("red", label="colour"), {"inputs": 3}, [], None]
)
def test_tables_that_do_not_fit_add_nothing(other):
    assert not plan_extension(schema("ok", "worn"), [survey("ok"), other], is_scaled=True)


@pytest.mark.parametrize(
    ("model", "deviations", "new", "scale"),
    [
        (schema("a", "b", scale=1.0), [0, 0, 300], ("c",), 173.2),  # It was constant.
        (schema("a", "b", scale=1.0), [2, 2, 2], ("c",), None),
        (schema("a", "b", scale=1.0), [300], (), None),  # No new class.
        (schema("a"), [300], (), None),
        (schema("a", "b"), [300], ("c",), None),  # The model has learned from it.
        (schema("a"), [4, 4, 4], ("c",), 4.0),
        (schema("a"), [0, 0, 0], ("c",), None),
        (replace(schema("a", "b"), source=SchemaSource.PUBLIC), [300], ("c",), None),
    ],
)
def test_inputs_that_outgrew_their_scale_are_rescaled(model, deviations, new, scale):
    surveys = [survey("a", *new, deviation=deviation) for deviation in deviations]
    expected = {"lux": (10.0, pytest.approx(scale, abs=0.1))} if scale else {}
    assert plan_extension(model, surveys, is_scaled=True) == Extension(new, expected)
    assert plan_extension(model, surveys, is_scaled=False) == Extension(new)


def test_a_manual_scale_retains_the_predictions():
    before, metadata = init_mlp([1, 8, 2], 0), {"schema": schema("a", "b").to_json()}
    after, metadata = extend_model(before, metadata, Extension((), {"lux": (10.0, 50.0)}))
    x = np.linspace(-9, 9, 50, dtype=np.float32)[:, None]
    np.testing.assert_allclose(scores(after, x / 50), scores(before, x / 2), atol=1e-5)
    assert not schema_from_json(metadata["schema"]).is_extended


def test_an_extended_model_keeps_its_scores_and_its_decision_rule():
    before, after, metadata = extended(("ok", "worn"), "jam", "zapped", threshold="0.2")
    classes = schema_from_json(metadata["schema"]).output.classes
    assert classes == ("jam", "ok", "worn", "zapped")
    x = np.linspace(-9, 9, 50, dtype=np.float32)[:, None]
    np.testing.assert_allclose(scores(after, x)[:, 1:3], scores(before, x), rtol=1e-6)
    assert {*scores(after, x).argmax(axis=1)} <= {1, 2}
    assert DecisionRule.of(classes, metadata) == DecisionRule(classes, "worn", 0.2)


@pytest.mark.parametrize(
    ("old", "new", "positive"),
    [("no", "yes", "yes"), ("yes", "no", "yes"), ("1", "0", "1"), ("running", "jam", "jam")],
)
def test_the_second_class_decides_the_positive_class(old, new, positive):
    _, tensors, metadata = extended((old,), new, threshold="0.2", positive_class=old)
    classes = schema_from_json(metadata["schema"]).output.classes
    assert classes == (*({old, new} - {positive}), positive)  # Metrics describe the second class.
    assert DecisionRule.of(classes, metadata) == DecisionRule(classes, positive)
    assert tensors["layers.1.weight"].shape == (2, 8)


def test_trees_start_again_and_public_columns_follow():
    columns = PublicColumns((PublicColumn("lux", "number"),), PublicColumn("state", "classes"))
    metadata = {"schema": schema("a", "b").to_json(), "columns": columns.to_json()}
    tensors, metadata = extend_model({}, metadata, Extension(("c",)), untrained_tensors)
    assert TreeModel.from_tensors(tensors).base.tolist() == [0, 0, 0]
    assert PublicColumns.from_json(metadata["columns"]).label.levels == ("a", "b", "c")


def test_impossible_extensions_name_the_fix():
    with pytest.raises(TableError, match="--predict number"):
        extended(("a", "b"), *map(str, range(99)))
    require_two_classes(schema("a"), Extension(("b",)))
    with pytest.raises(TableError, match="another objective"):
        require_two_classes(schema("a", "b"), Extension(("c",)))


@pytest.mark.parametrize(
    ("source", "more", "expected"),
    [
        (None, {}, (True, True)),
        (SchemaSource.SECURE_SUM, {}, (False, True)),
        (SchemaSource.PUBLIC, {"columns": "{}"}, (False, False)),
    ],
)
def test_a_model_that_was_built_without_class_names_gets_no_survey(source, more, expected):
    """TABLE-071."""
    metadata = {"schema": replace(schema("a"), source=source).to_json(), **more}
    origin = schema_origin(metadata)
    assert tuple(origin in kind.extension.surveyed_origins for kind in (MLP, TREES)) == expected
