"""Forecasts and anomaly detection on collected series, and the errors of imported forecasts."""

import json
import math

import numpy as np
import pytest
from roost.client.errors import RoostError, UsageError
from roost.client.tabular.model_builder import model_from_schema
from roost.modeling.inference import predict_record
from roost.modeling.onnx_export import export_onnx
from roost.modeling.series_models import describe_task
from roost.protocol.round.forecast_baseline import fails_baseline
from roost.tables import InputColumn, OutputColumn, Schema, TableError, schema_from_json
from roost.tables.collecting.waiting_samples import Sample
from roost.tables.series_rows import SeriesSpec, is_series_label

from tests.datasets.graphs import evaluate, linear, run_on
from tests.support.collected_series import cut_samples, first_model, serve, store, train

from .runner import npy
from .test_serving import ROW, table_model

FORECAST, ANOMALIES = SeriesSpec(6, "heat", 3), SeriesSpec(1)
DP = {"noise": 1, "rate": 0.5, "steps": 100, "clip": 1, "count_noise": 0.01}


def boiler(count, seed=0):
    """Return readings whose `flow` follows `heat`, which swings slowly."""
    random = np.random.default_rng(seed)
    heat = 60 + 10 * np.sin(np.arange(count) / 15 + seed) + random.normal(0, 0.05, count)
    flow = heat / 20 + random.normal(0, 0.05, count)
    return [{"heat": round(h, 3), "flow": round(f, 3)} for h, f in zip(heat, flow, strict=True)]


def devices(spec, root, sizes=(400, 700)):
    return [
        store(spec, cut_samples(spec, boiler(size, seed)), root / f"device{seed}")
        for seed, size in enumerate(sizes)
    ]


def test_a_window_becomes_a_row_of_changes_or_statistics():
    """SERIES-001, SERIES-002, SERIES-003."""
    rows = [{"t": value, "door": "open"} for value in (1.1, None, 2, 4, 8.3, 9, 5)]
    assert SeriesSpec(5, "t", 2).sample(rows) == {
        "t": 8.3,
        "door": "open",
        "t:change@-1": 4.3,
        "t:change@-2": 6.3,
        "t:change@-4": 7.2,
        "t:change@+2": -3.3,
    }
    assert SeriesSpec(2, "t", 1).inputs(rows[1:3])["t:change@-1"] is None
    assert SeriesSpec(1, "t", 1).sample(rows[:2]) is SeriesSpec(1, "t", 1).sample(rows[1:3]) is None
    statistics = {"t:mean@3": 3, "t:std@3": 1, "series:anomaly@3": 0}
    assert SeriesSpec(3).sample(rows[1:4]) == rows[3] | statistics
    assert not any(map(is_series_label, ["t", "t:change@-1", ":change@+1", "t:change@+0"]))


@pytest.mark.parametrize("values", [(0,), (1, "t", 0), (1, None, 2), (10_001,)])
def test_an_invalid_window_or_horizon_is_rejected(values):
    with pytest.raises(TableError, match=r"window|horizon"):
        SeriesSpec(*values)


def test_held_out_windows_are_the_latest_and_share_no_reading_with_training(tmp_path):
    """SERIES-004, SERIES-005. Each row's label grows with time, so its mean locates a side."""
    samples = cut_samples(FORECAST, [{"heat": step * step / 2} for step in range(900)])
    labels, span = [sample[FORECAST.label] for sample in samples], 9
    folder, model, stored, last_trained = tmp_path / "boiler", None, 0, -1
    for end in (40, 150, 260, 263, 500, 777):
        store(FORECAST, samples[stored:end], folder, max_rows=300)
        model, stored, first = model or first_model([folder]), end, max(0, end - 300)
        assert np.load(next(folder.glob("[yl]*.npy"))).tolist() == labels[first:end]
        update, held = run_on(model, folder).update, evaluate(model, folder, "held_out")
        trained, count = update["num_samples"], held["num_samples"]
        assert count == (end - first) // 10
        assert update["metrics"]["last_value_mae"] == pytest.approx(
            np.mean(labels[first : first + trained]), rel=1e-5
        )
        assert held["last_value_mae"] == pytest.approx(np.mean(labels[end - count : end]), rel=1e-5)
        assert (end - count) - (first + trained - 1) == span
        assert first + trained - 1 >= last_trained
        last_trained = first + trained - 1


def test_a_series_shorter_than_its_gap_still_trains(tmp_path):
    """SERIES-004."""
    spec = SeriesSpec(30, "heat", 30)
    folder = store(spec, cut_samples(spec, boiler(99)), tmp_path / "boiler")
    model = first_model([folder])
    assert run_on(model, folder).update["num_samples"] == 18
    assert evaluate(model, folder, "held_out")["num_samples"] == 0


def test_differential_privacy_holds_out_no_window(tmp_path):
    """SERIES-006."""
    (folder,) = devices(FORECAST, tmp_path, [408])
    model = first_model([folder])
    assert run_on(model, folder, dp_sgd=DP).update["num_samples"] == 400
    assert "mae" not in evaluate(model, folder, "held_out", dp_sgd=DP)


@pytest.mark.parametrize("architecture", ["mlp", "trees"])
def test_an_untrained_forecast_repeats_the_last_value(tmp_path, architecture):
    """SERIES-010, SERIES-011, SERIES-012."""
    folders = devices(FORECAST, tmp_path)
    model = first_model(folders, architecture=architecture)
    metrics, heat = evaluate(model, folders[0]), np.array([row["heat"] for row in boiler(400)])
    error = np.abs(heat[8:] - heat[5:-3]).mean()
    assert [metrics["forecast_mae"], metrics["last_value_mae"]] == pytest.approx([error] * 2, 1e-5)
    assert fails_baseline(metrics)
    row = FORECAST.inputs(boiler(6))
    answers = serve(model, [row | {"heat": 61.5}, row | {"heat": "61.5"}, row | {"heat": None}])
    assert answers[:2] == [{"predicted heat": 61.5, "last_value": 61.5, "horizon": 3}] * 2
    assert answers[2] == {"error": "heat must be a number"}


def test_a_trained_forecast_beats_the_last_value_on_later_readings(tmp_path):
    """SERIES-010, SERIES-012."""
    folders = devices(FORECAST, tmp_path)
    model = train(first_model(folders), folders, rounds=5)
    later = cut_samples(FORECAST, boiler(200, seed=5))
    answers = serve(model, later)
    truth = np.array([row["heat"] + row[FORECAST.label] for row in later])
    error, baseline = (
        np.abs([answer[key] for answer in answers] - truth).mean()
        for key in ("predicted heat", "last_value")
    )
    assert error < 0.4 * baseline
    metrics = evaluate(model, store(FORECAST, later, tmp_path / "later"))
    assert metrics["forecast_mae"] == pytest.approx(error, abs=1e-3)
    assert describe_task(schema_from_json(model.metadata["schema"])) == (
        "forecasts heat 3 steps ahead from flow, heat and their recent changes"
    )


def test_rare_jumps_do_not_pull_a_forecast_away_from_the_last_value(tmp_path):
    """SERIES-010. A fit of the mean change would nearly double the error."""
    spec, steps = SeriesSpec(2, "total", 1), np.random.default_rng(0).random(2000) < 0.1
    readings = [{"total": float(total)} for total in np.cumsum(steps) % 150]
    folder = store(spec, cut_samples(spec, readings[:1200]), tmp_path / "meter")
    metrics = evaluate(train(first_model([folder]), [folder], rounds=10), folder)
    assert metrics["forecast_mae"] < 1.25 * metrics["last_value_mae"]


@pytest.fixture
def detector(tmp_path):
    folders = devices(ANOMALIES, tmp_path)
    return train(first_model(folders), folders, holdout=0)


def pooled_distance(rows, columns):
    """Return the Mahalanobis distance of rows from the devices' pooled readings."""
    pooled = np.array([[row[name] for name in columns] for row in boiler(400) + boiler(700, 1)])
    covariance = np.atleast_2d(np.cov(pooled.T, bias=True)) + 1e-3 * np.diag(pooled.var(0))
    residuals = np.array([[row[name] for name in columns] for row in rows]) - pooled.mean(0)
    return np.sqrt((residuals @ np.linalg.inv(covariance) * residuals).sum(1))


def test_one_round_gives_the_anomaly_scores_of_the_pooled_readings(detector):
    """SERIES-020, SERIES-021."""
    rows = [*boiler(50, seed=7), {"heat": 66, "flow": 2.5}]
    *normal, leak = answers = serve(detector, rows)
    expected = pooled_distance(rows, ["heat", "flow"])
    assert [answer["anomaly_score"] for answer in answers] == pytest.approx(expected, rel=2e-3)
    local = [predict_record(detector, row)["anomaly_score"] for row in rows]
    assert local == pytest.approx(expected, abs=5e-3)
    assert {(answer["anomaly"], len(answer)) for answer in normal} == {(False, 3)}
    assert leak["threshold"] == pytest.approx(math.sqrt(2) + 5, abs=1e-3)
    assert (leak["anomaly"], leak["cause"]) == (True, "flow")
    assert leak["expected"] == pytest.approx(3.3, abs=0.02)


def test_a_missing_reading_is_left_out_of_an_anomaly_score(detector):
    """SERIES-021."""
    rows = [{"heat": 70, "flow": None}, {"heat": 70, "flow": 3.5}]
    partial, whole = serve(detector, rows)
    assert partial["anomaly_score"] == pytest.approx(pooled_distance(rows, ["heat"])[0], rel=2e-3)
    assert (partial["anomaly"], partial["threshold"], whole["threshold"]) == (False, 6, 6.414)


@pytest.mark.parametrize("kind", ["detector", "classifier", "forecast"])
def test_an_answer_names_the_missing_inputs_of_a_declared_sample(kind, detector, tmp_path):
    """GUEST-122."""
    model, row = detector, {"heat": 70, "flow": None}
    if kind == "forecast":
        (tmp_path / kind).mkdir()
        model, row = first_model(devices(FORECAST, tmp_path / kind)), FORECAST.inputs([row] * 6)
    elif kind == "classifier":
        model, row = table_model(), ROW | {"heat": None}
    name = "heat" if kind == "classifier" else "flow"
    samples = [Sample(1, 0, values | {"unused": None}) for values in (row, dict.fromkeys(row))]
    declared = [json.loads(sample.to_message()) for sample in samples]
    odd = row | {"id": 1, "missing_inputs": [7, [name], "x" * 2000, "secret"]}
    partial, empty, plain, ignored = serve(model, [*declared, row | {"id": 1}, odd])
    assert partial == plain | {"warnings": [f"{name} is missing"], "missing": [name]}
    assert ("missing" in plain, ignored) == (False, plain)
    assert empty.keys() - {"missing"} == {"error", "id"}
    if kind == "detector":
        assert empty["error"] == "all of the model's inputs are missing"
        assert empty["missing"] == ["heat", "flow"]


def test_an_evaluation_leaves_out_missing_readings_as_serving_does(detector, tmp_path):
    """SERIES-022."""
    readings = [*boiler(50, seed=3), *[{"heat": 70, "flow": None}] * 50]
    folder = store(ANOMALIES, cut_samples(ANOMALIES, readings), tmp_path / "later")
    assert evaluate(detector, folder)["anomaly_rate"] == 0


def test_an_evaluation_prefers_the_trained_detector_and_counts_anomalies(detector, tmp_path):
    """SERIES-022."""
    readings = [*boiler(198, seed=3), *[{"heat": 60.5, "flow": 900}] * 2]
    folder = store(ANOMALIES, cut_samples(ANOMALIES, readings), tmp_path / "later")
    untrained = first_model([tmp_path / "device0", tmp_path / "device1"])
    new, old = evaluate(detector, folder), evaluate(untrained, folder)
    assert 0 < new["loss"] < old["loss"] < 10
    assert new["anomaly_rate"] == 0.01


def test_an_input_that_never_varied_raises_no_alarm(tmp_path):
    """SERIES-025. Regression: one step of a battery's voltage made every answer an alarm."""

    def with_battery(readings, voltage, mode="auto"):
        return [row | {"voltage": voltage, "mode": mode} for row in readings]

    old = store(ANOMALIES, with_battery(cut_samples(ANOMALIES, boiler(400)), 3025), tmp_path / "a")
    model = train(first_model([old]), [old], holdout=0)
    rows = with_battery([*boiler(20, seed=1), {"heat": 66, "flow": 2.5}], 3015, "manual")
    *normal, leak = answers = serve(model, rows)
    assert not any(answer["anomaly"] for answer in normal)
    assert (leak["anomaly"], leak["cause"]) == (True, "flow")
    local = [predict_record(model, row)["anomaly_score"] for row in rows]
    assert local == pytest.approx([answer["anomaly_score"] for answer in answers], abs=0.01)

    new = store(ANOMALIES, with_battery(cut_samples(ANOMALIES, boiler(400)), 3015), tmp_path / "b")
    before, after = evaluate(model, new), evaluate(train(model, [old, new], holdout=0), new)
    assert before["anomaly_rate"] == 0
    assert after["loss"] < before["loss"], "a version that has seen the step can be promoted"


def test_a_detector_refuses_what_it_cannot_do(detector, tmp_path):
    """SERIES-023."""
    for argv in ("train", "evaluate"):
        outcome = run_on(detector, tmp_path / "device0", argv, env={"ROOST_COST": "ask"}, dp_sgd=DP)
        assert "cannot use differential privacy" in outcome.stderr
        assert not outcome.files
    with pytest.raises(RoostError, match="has no network"):
        export_onnx(detector, "detector")
    with pytest.raises(UsageError, match="at most 500"):
        model_from_schema(Schema((InputColumn("x"),) * 501, OutputColumn(ANOMALIES.label)), (), 0)


@pytest.mark.parametrize("is_time_last", [False, True])
def test_an_imported_forecast_reports_errors_in_each_targets_units(tmp_path, is_time_last):
    """SERIES-011."""
    random = np.random.default_rng(0)
    x, y = random.normal(size=(40, 5, 3)), random.normal(size=(40, 4, 2))
    declared = {"kind": "series", "columns": ["a", "b", "c"], "targets": ["c", "a"]}
    declared |= {"mean": [1, 2, 3], "scale": [10, 20, 30]}
    stored = [array.swapaxes(1, 2) if is_time_last else array for array in (x, y)]
    for name, array in zip(("x.npy", "y.npy"), stored, strict=True):
        (tmp_path / name).write_bytes(npy(np.ascontiguousarray(array, np.float32)))
    (tmp_path / "dataset.json").write_text(json.dumps({"v": 1, **declared}))
    model = linear(stored[0].shape[1:], stored[1].shape[1:], "mse", bias=0.5, **declared)
    metrics = evaluate(model, tmp_path)
    errors = np.abs(y - 0.5).mean((0, 1)) * [30, 10]
    baselines = np.abs(y - x[:, -1:, [2, 0]]).mean((0, 1)) * [30, 10]
    assert [metrics["forecast_mae"], metrics["forecast_mae_2"]] == pytest.approx(errors)
    assert [metrics["last_value_mae"], metrics["last_value_mae_2"]] == pytest.approx(baselines)
    assert metrics["mae"] == pytest.approx(np.abs(y - 0.5).mean())
