"""Retraining takes the present rows' means and scales (TABLE-081, TABLE-082)."""

import json
from dataclasses import replace

import numpy as np
import pytest
from roost.client.tabular.model_builder import model_from_schema
from roost.modeling.architectures import compute_scores, init_mlp
from roost.tables import ReadOptions, import_table, schema_from_json
from roost.tables.model_extension import Extension, extend_model, plan_extension
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema
from roost.tables.series_rows import SeriesSpec

from tests.client_wasm.test_series import boiler
from tests.datasets.graphs import evaluate
from tests.support.collected_series import cut_samples, first_model, serve, store, train

from .test_model_extension import scores


def schema(mean, scale):
    return Schema((InputColumn("lux", mean=mean, scale=scale),), OutputColumn("state", ("a", "b")))


def survey(mean, deviation, name="lux", label="state"):
    sums = {"count": 64, "sum": 64 * mean, "squares": 0.0, "spread": 64 * deviation**2}
    output = {"name": label, "kind": "classes", "classes": ["a", "b"]}
    return {"inputs": [{"name": name, "kind": "number", **sums}], "output": output}


@pytest.mark.parametrize(
    ("before", "devices", "after"),
    [
        ((1.9, 1), [(16, 16)], (16, 16)),
        ((0, 1), [(0, 1 / 64)], (0, 1 / 64)),
        ((20, 2), [(26, 2)], (26, 2)),
        ((0, 1), [(0, 0), (4096, 0)], (1638.4, 1638.4)),
        ((20, 2.8), [(21, 2)], None),
        ((20, 1.42), [(20, 2), (21, 2)], None),
        ((3025, 1), [(3072, 0)], None),
        ((3022, 4), [(3072, 0), (3020, 8)], None),
    ],
    ids=[
        "grew",
        "shrank",
        "moved",
        "one device",
        "rounded down",
        "rounded up",
        "constant",
        "mixed",
    ],
)
def test_a_scaling_is_replaced_only_if_rounding_cannot_explain_the_difference(
    before, devices, after
):
    surveys = [survey(*device) for device in devices]
    extension = plan_extension(schema(*before), surveys, is_scaled=True, rescales=True)
    assert extension.scalings.get("lux") == (after and pytest.approx(after))
    assert not plan_extension(schema(*before), surveys, is_scaled=True)


def test_a_regression_is_rescaled_although_its_survey_has_no_statistics_of_the_label():
    known = replace(schema(0, 1), output=OutputColumn("heat"))
    surveys = [survey(16, 16) | {"output": {"name": "heat", "kind": "number"}}, {}, []]
    assert plan_extension(known, surveys, is_scaled=True, rescales=True).scalings == {
        "lux": (16, 16)
    }


def test_a_smaller_scale_keeps_the_predictions_and_a_larger_one_the_weights():
    tensors, x = init_mlp([1, 8, 2], 0), np.array([[9.0], [12.0]])

    def rescale(*scaling):
        extension = Extension(scalings={"lux": scaling}, is_refit=True)
        return extend_model(tensors, {"schema": schema(10, 4).to_json()}, extension)[0]

    assert scores(rescale(11, 1), x - 11) == pytest.approx(scores(tensors, (x - 10) / 4), abs=1e-5)
    wide = rescale(500, 1000)
    assert wide["layers.0.weight"] == pytest.approx(tensors["layers.0.weight"])
    assert scores(wide, np.array([[-0.49]])) == pytest.approx(scores(tensors, 0 * x[:1]), abs=1e-5)


def test_a_rescaled_detector_describes_the_same_readings(tmp_path):
    spec = SeriesSpec(1)
    rows = [row | {"voltage": 3025} for row in cut_samples(spec, boiler(400))]
    folder = store(spec, rows, tmp_path / "a")
    model = train(first_model([folder]), [folder], holdout=0)
    extension = Extension(scalings={"heat": (50, 4), "voltage": (3020, 4)}, is_refit=True)
    tensors, metadata = extend_model(model.tensors, model.metadata, extension, holds_moments=True)
    questions = [row | {"voltage": 3015} for row in boiler(5, seed=1)]
    before, after = (
        [answer["anomaly_score"] for answer in serve(version, questions)]
        for version in (model, replace(model, tensors=tensors, metadata=metadata))
    )
    assert after == pytest.approx(before, rel=0.1)


def test_an_input_that_was_constant_at_first_does_not_spoil_retraining(tmp_path):
    """Regression: an input that went from 0 to thousands left the retrained model guessing."""
    random = np.random.default_rng(0)

    def table(name, meter):
        lux = random.normal(size=len(meter))
        states = np.where(lux > 0, "b", "a").tolist()
        columns = zip(lux.tolist(), meter.tolist(), states, strict=True)
        rows = [dict(zip(("lux", "meter", "state"), row, strict=True)) for row in columns]
        (file := tmp_path / f"{name}.json").write_text(json.dumps(rows))
        import_table(file, tmp_path / name, "state", ReadOptions(decimal="."))
        return tmp_path / name

    first, later = table("first", np.zeros(300)), table("later", random.uniform(0, 4000, 600))
    model = train(first_model([first]), [first])
    known, surveys = schema_from_json(model.metadata["schema"]), [survey(2048, 1024, "meter")]
    extension = plan_extension(known, surveys, is_scaled=True, rescales=True)
    tensors, metadata = extend_model(model.tensors, model.metadata, extension)
    retrained = train(replace(model, tensors=tensors, metadata=metadata), [later], epochs=10)
    assert extension.describe() == "rescales meter"
    assert evaluate(retrained, later)["accuracy"] > 0.95


def test_a_scale_does_not_shrink_for_a_rounded_constant_or_an_absent_device():
    """TABLE-081. One device is constant at 3,025, and two vary around 2,900."""
    known, others = schema(2942, 59), [survey(2900, 2)] * 2
    options = {"is_scaled": True, "rescales": True}
    assert not plan_extension(known, [survey(3072, 0), *others], **options)
    assert not plan_extension(known, others, has_all_devices=False, **options)
    assert plan_extension(known, others, **options).scalings == {"lux": (2900, 2)}


@pytest.mark.parametrize("hidden", [[], [8]])
def test_an_input_that_never_varied_has_no_effect_in_a_new_model(hidden):
    """TABLE-083."""
    inputs = (InputColumn("lux", mean=90, scale=40), InputColumn("yesterday", mean=2, scale=1))
    model = model_from_schema(replace(schema(0, 1), inputs=inputs), hidden, 0, is_for_recipe=True)
    same, changed, other = compute_scores(model.tensors, np.float32([[1, 0], [1, 41], [2, 0]]))
    assert (same == changed).all()
    assert (same != other).any()
