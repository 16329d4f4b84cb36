"""Training with noise. The runner seeds it, and each bound is six deviations wide for any seed."""

import json
import math
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from numpy.typing import NDArray
from roost.client_wasm.reference import Layer
from roost.protocol.round.formats.secure_aggregation_total import HEADER_VALUES, read_total
from roost.protocol.round.formats.update import parse_update
from roost.protocol.round.planning import dp_calibration
from roost.protocol.round.privacy import DpSgd
from roost.protocol.task.privacy_budgets import Cost

from .runner import IDS, Job, json_model, mount, random_layers, run, safetensors_model

Array = NDArray[Any]
LITTLE = {"noise": 0.01, "rate": 1, "steps": 1, "clip": 1, "count_noise": 0.01}


def job(layers: tuple[Layer, ...], x: Array, y: Array, dp: Any = None, **more: Any) -> Job:
    """Return a job of one full-batch step with almost no noise, with these overrides."""
    dp_sgd = {**LITTLE, "input": "private_model", **(dp or {})}
    hyperparams = {"lr": 1, "holdout": 0, "dp_sgd": dp_sgd, **more}
    return Job(safetensors_model(layers), mount(x, y), hyperparams, input="private_model")


def flat(layers: tuple[Layer, ...]) -> Array:
    """All parameters in a row."""
    return np.concatenate([part.ravel() for each in layers for part in (each.weight, each.bias)])


def samples(count: int, features: int, classes: int) -> tuple[Array, Array]:
    """Samples of very different lengths, and any labels."""
    random = np.random.default_rng(1)
    x = random.normal(size=(count, features)) * random.lognormal(size=(count, 1))
    return x.astype(np.float32), random.integers(0, classes, count)


def gradient(layers: tuple[Layer, ...], x: Array, label: int) -> Array:
    """One sample's gradient, built whole."""
    inputs = [x.astype(np.float64)]
    for each in layers[:-1]:
        inputs.append(np.maximum(each.weight @ inputs[-1] + each.bias, 0))
    scores = layers[-1].weight @ inputs[-1] + layers[-1].bias
    delta = np.exp(scores - scores.max())
    delta = delta / delta.sum() - np.eye(len(scores))[label]
    found: list[Layer] = []
    for each, before in zip(layers[::-1], inputs[::-1], strict=True):
        found.insert(0, Layer(np.outer(delta, before), delta))
        delta = (each.weight.T @ delta) * (before > 0)
    return flat(tuple(found))


def test_per_sample_gradients_are_clipped_jointly_across_layers() -> None:
    """DP-002."""
    layers, (x, y) = random_layers([13, 14, 5, 3], 0), samples(300, 13, 3)
    each = np.array([gradient(layers, *sample) for sample in zip(x, y, strict=True)])
    lengths = np.linalg.norm(each, axis=1, keepdims=True)
    assert 50 < (lengths > 2).sum() < 250
    wanted = (each * np.minimum(1, 1.998 / lengths)).sum(axis=0)
    moved = flat(layers) - flat(run(job(layers, x, y, {"clip": 2})).layers)
    assert np.abs(moved * 300 - wanted).max() < 7 * 0.02
    assert np.abs(each.sum(axis=0) - wanted).max() > 5


@pytest.mark.parametrize("size", [1e3, 1e18, 1e25, 3e38])
def test_sample_influence_is_bounded_by_the_clipping_norm(size: float) -> None:
    """An overflowing sample must not fail the task, which would reveal the sample (DP-002)."""
    layers, (x, y) = random_layers([4, 6, 3], 0), samples(3, 4, 3)
    for label in range(3):
        more = np.vstack([x, np.float32([[size, -size, size, size]])]), np.append(y, label)
        without = (flat(layers) - flat(run(job(layers, x, y)).layers)) * 3
        with_it = (flat(layers) - flat(run(job(layers, *more)).layers)) * 4
        assert np.linalg.norm(with_it - without) < 1.15


def only_noise(**dp: Any) -> Array:
    """What steps add to 100,000 weights whose inputs are all 0, times the expected batch."""
    layers = (Layer(np.zeros((25, 4000)), np.zeros(25)),)
    x, y = np.zeros((8, 4000), np.float32), np.zeros(8, np.int64)
    done = run(job(layers, x, y, dp, seed=7))
    return np.asarray(done.layers[0].weight.ravel() * 8 * dp.get("rate", 1))


@pytest.mark.parametrize(
    "dp", [{"noise": 1.3, "clip": 0.5}, {"noise": 4, "clip": 2, "steps": 9, "rate": 0.01}]
)
def test_noise_has_the_requested_standard_deviation(dp: dict[str, float]) -> None:
    """Steps with an empty batch add noise too (DP-003)."""
    found = only_noise(**dp) / (dp["noise"] * dp["clip"] * math.sqrt(dp.get("steps", 1)))
    assert found.std() == pytest.approx(1, rel=0.015)
    assert abs(found.mean()) < 0.02
    assert abs(np.corrcoef(found[1:], found[:-1])[0, 1]) < 0.02


def test_noise_is_gaussian_and_on_a_grid() -> None:
    """A chi-squared test compares bins of 1/16 standard deviation, including the tails (DP-003)."""
    steps = np.concatenate([only_noise(noise=1) for _ in range(5)]) * 16
    assert np.array_equal(steps, np.rint(steps))
    below = [0, *((1 + math.erf((k + 0.5) / 16 / math.sqrt(2))) / 2 for k in range(-62, 62)), 1]
    expected = np.diff(below) * len(steps)
    counted = np.bincount(np.clip(steps, -62, 62).astype(int) + 62)
    assert ((counted - expected) ** 2 / expected).sum() < 240  # 124 degrees of freedom


def test_same_seed_gives_independent_noise() -> None:
    """The requester knows the seed (DP-004)."""
    assert abs(np.corrcoef(only_noise(noise=1), only_noise(noise=1))[0, 1]) < 0.02


@pytest.mark.parametrize("error", [0, 52])
def test_missing_entropy_source_fails_without_output(error: int) -> None:
    """A host may return an error or leave the buffer unchanged (DP-004)."""
    done = run(job(random_layers([4, 3], 0), *samples(9, 4, 3)), lambda _at, _size: error)
    assert (done.code, done.files) == (4, {})
    assert "no entropy source" in done.stderr


def test_batches_use_poisson_sampling() -> None:
    """Each sample has a dedicated weight that shows whether it was drawn (DP-002)."""
    layers = (Layer(np.zeros((2, 200)), np.zeros(2)),)
    one = job(layers, np.eye(200, dtype=np.float32), np.zeros(200, np.int64), {"rate": 0.25})
    drawn = np.array([run(one).layers[0].weight[0] * 50 > 0.25 for _ in range(200)])
    sizes = drawn.sum(axis=1)
    assert sizes.mean() == pytest.approx(50, abs=2.7)
    assert 0.5 < sizes.var() / (200 * 0.25 * 0.75) < 1.75
    assert drawn.sum(axis=0).min() > 10


def test_step_is_divided_by_the_noisy_sample_count() -> None:
    """Dividing by the true count would reveal it (DP-005)."""
    layers = (Layer(np.zeros((2, 1)), np.zeros(2)),)
    one = job(
        layers, np.zeros((1000, 1), np.float32), np.zeros(1000, np.int64), {"count_noise": 50}
    )
    done = [run(one) for _ in range(120)]
    counts = np.array([each.update["num_samples"] for each in done])
    assert counts.mean() == pytest.approx(1000, abs=28)
    assert 30 < counts.std() < 72
    assert [each.layers[0].bias[0] for each in done] == pytest.approx(500 / counts, rel=1e-3)


def test_private_training_reports_no_loss_and_stores_no_state(tmp_path: Path) -> None:
    """DP-005."""
    one = job(random_layers([4, 3], 0), *samples(50, 4, 3), {"steps": 30})
    done = run(replace(one, keep=tmp_path))
    assert done.events == [
        {"event": "step_finished", "step": step, "steps": 30} for step in range(3, 31, 3)
    ]
    update = parse_update(done.files["update"])
    assert (update.metrics, update.base, update.is_private) == ({}, {}, True)
    assert (list(done.files), list(tmp_path.iterdir()), done.stderr) == (["update"], [], "")


def evaluation_metrics(one: Job, *argv: str) -> dict[str, Any]:
    """Return the metrics of an evaluation-only run."""
    return dict(json.loads(run(replace(one, argv=("evaluate", *argv))).files["metrics.json"]))


def test_evaluation_metric_noise_scales_with_the_training_noise() -> None:
    """At 50% accuracy, noise in the sample count adds no noise to the accuracy (DP-005)."""
    layers = (Layer(np.zeros((2, 1)), np.array([1.0, 0.0])),)
    one = job(
        layers, np.zeros((2000, 1), np.float32), np.arange(2000) % 2, {"noise": 30, "steps": 4}
    )
    found = [evaluation_metrics(one, "all") for _ in range(120)]
    deviation = 30 * 2 / 8000
    for name, mean, wanted in (
        ("accuracy", 0.5, deviation / 0.62 / 2),
        ("num_samples", 2000, deviation / 0.5 * 2000),
        ("loss", 0.813, deviation * 2 * math.hypot(1 / 0.36, 0.59 / 0.5)),
    ):
        numbers = np.array([each[name] for each in found])
        assert numbers.mean() == pytest.approx(mean, abs=wanted * 0.6), name
        assert 0.62 < numbers.std() / wanted < 1.45, name


def test_metrics_dominated_by_noise_are_omitted() -> None:
    """A meaningless score must not trigger a model rollback."""
    one = job(random_layers([4, 3], 0), *samples(50, 4, 3), {"noise": 1e4})
    assert [evaluation_metrics(one, "all")["num_samples"] for _ in range(2)].count(0) >= 1


def test_adding_a_sample_does_not_change_the_holdout_split() -> None:
    """Otherwise a sample would change the step by more than its gradient (DP-005)."""
    layers = (Layer(np.zeros((2, 300)), np.zeros(2)),)
    x, y = np.eye(300, dtype=np.float32), np.zeros(300, np.int64)

    def trained(rows: Array) -> Array:
        done = run(job(layers, x[rows], y[rows], holdout=0.3))
        update = done.update
        assert update["num_samples"] + update["metrics"]["base"]["num_samples"] == len(rows)
        return np.asarray(done.layers[0].weight[0] * update["num_samples"] > 0.25)

    everybody = trained(np.arange(300))
    assert 180 < everybody.sum() < 240
    assert np.array_equal(trained(np.arange(299, 0, -1))[1:], everybody[1:])


def test_zero_steps_reports_only_the_sample_count() -> None:
    """The count is used to calibrate the noise (DP-006)."""
    one = job(random_layers([4, 3], 0), *samples(50, 4, 3), {"steps": 0})
    assert evaluation_metrics(one, "all") == {
        "event": "evaluated",
        "dp_sgd": True,
        "num_samples": 50,
    }


def test_json_and_secure_sum_updates_are_marked_private() -> None:
    """The marker is a named field in JSON and an extra value in a secure sum (DP-007)."""
    (layer,), (x, y) = random_layers([4, 3], 0), samples(500, 4, 3)
    one = job((layer,), x, y, holdout=0.2)
    update = parse_update(run(replace(one, model=json_model(layer))).files["update"])
    assert (update.is_private, update.metrics) == (True, {})
    assert update.base["num_samples"] + update.num_samples == 500
    summed = replace(one, env={**IDS, "UPDATE_TYPE": "sum"})
    total = read_total(run(summed).files["total"])
    assert (total.parameters, total.metrics) == (15 + 1, {})
    assert total.evaluation["accuracy"] == pytest.approx(update.base["accuracy"], abs=0.01)
    assert len(run(replace(summed, argv=("evaluate",))).files["total"]) == 4 * (HEADER_VALUES + 1)


@pytest.mark.parametrize("argv", [(), ("evaluate", "held_out")])
def test_declared_privacy_cost_matches_coordinator_accounting(argv: tuple[str, ...]) -> None:
    dp = {"noise": 1.13, "rate": 0.0427, "steps": 12, "count_noise": 61.5}
    one = replace(job(random_layers([4, 3], 0), *samples(50, 4, 3), dp), argv=argv)
    asked = run(replace(one, files={}, model=None, env={**IDS, "ROOST_COST": "ask"}))
    told = run(replace(one, env={**IDS, "ROOST_COST": "tell"}))
    assert (asked.code, list(asked.files), len(told.files)) == (0, ["cost"], 2)
    assert asked.files["cost"] == told.files["cost"]
    ordered = DpSgd(clip=1, input="private_model", **dp)  # type: ignore[arg-type]
    said = Cost.decode(asked.files["cost"]).gaussian
    assert [e.model_dump() for e in said] == [e.model_dump() for e in ordered.mechanisms()]


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"hyperparams": {}, "env": {**IDS, "ROOST_COST": "ask"}}, "submit it with --epsilon"),
        ({"argv": ("describe",), "env": {"ROOST_COST": "ask"}}, "its means without noise"),
        # A device charges its budget only if the guest names a cost (COMPAT-005).
        ({"env": {**IDS, "ROOST_COST": "ask", "UPDATE_TYPE": "topk:0.1"}}, "carries state"),
        ({"env": {**IDS, "ROOST_COST": "ask", "UPDATE_TYPE": "F8"}}, "unknown UPDATE_TYPE"),
        ({"env": {**IDS, "ROOST_COST": "ask", "STEPS": "5"}}, "STEPS would change"),
        ({"env": {**IDS, "ROOST_COST": "ask"}, "argv": ("evaluate", "some")}, "unknown samples"),
        ({"env": {**IDS, "ROOST_COST": "ask"}, "input": "model"}, "from an earlier release"),
        ({"input": "model"}, "federated-learning.toml is from an earlier release"),
        ({"hyperparams": {"dp_sgd": LITTLE, "scaffold": 1}}, "carries state between rounds"),
        ({"env": {**IDS, "UPDATE_TYPE": "topk:0.1"}}, "carries state between rounds"),
        ({"hyperparams": {"dp_sgd": True}}, "must be an object with noise"),
        ({"hyperparams": {"dp_sgd": {"noise": 1}}}, "must be an object with noise"),
        ({"hyperparams": {"dp_sgd": {**LITTLE, "noise": 0}}}, "from 0.01 to 1e6"),
        ({"hyperparams": {"dp_sgd": {**LITTLE, "unit": 1}}}, 'unknown key "unit"'),
        ({"files": mount(np.zeros((1, 4)), np.array([4711]))}, "withholds details"),
        ({"files": mount(np.zeros((4711, 4)), np.array([0]))}, "withholds details"),
    ],
)
def test_invalid_job_is_rejected_without_output_or_leaking_data(
    change: dict[str, Any], words: str, tmp_path: Path
) -> None:
    """DP-008."""
    one = job(random_layers([4, 3], 0), *samples(9, 4, 3))
    done = run(replace(one, keep=tmp_path, **change))
    assert (done.code, done.files.keys() - {"private-cause"}) == (2, set())
    assert words in done.stderr
    assert "4711" not in done.stderr


def test_membership_inference_succeeds_only_without_dp_noise() -> None:
    """Half of 2,000 canaries are trained on; the attack guesses the best-fitting ones."""
    random = np.random.default_rng(0)
    odd = random.normal(size=(2000, 1024)).astype(np.float32) / 32
    odd[:, :4] = 0
    labels, is_in = random.integers(0, 4, 2000), random.permutation(2000) % 2 == 0
    x = np.vstack([odd[is_in], np.eye(4, 1024, dtype=np.float32).repeat(250, axis=0)])
    y = np.concatenate([labels[is_in], np.arange(4).repeat(250)])
    model = safetensors_model((Layer(np.zeros((4, 1024)), np.zeros(4)),))

    def guessed_rightly(hyperparams: dict[str, Any]) -> float:
        name = "private_model" if "dp_sgd" in hyperparams else "model"
        (layer,) = run(Job(model, mount(x, y), hyperparams, input=name)).layers
        assert layer.weight[:, :4].argmax(axis=0).tolist() == [0, 1, 2, 3], "it learns"
        scores = odd @ layer.weight.T
        liked = scores[np.arange(2000), labels] - scores.mean(axis=1)
        return float(((liked > np.median(liked)) == is_in).mean())

    private = dp_calibration.calibrate(
        dp_calibration.PrivacyTarget(1.0, parameters=4100, hyperparams={"holdout": 0}), 2000
    )
    assert guessed_rightly({"epochs": 5, "lr": 1, "holdout": 0}) > 0.75
    assert guessed_rightly(private.hyperparams) < 0.61  # epsilon 1 allows 0.73
    silent = {**private.hyperparams, "dp_sgd": {**private.dp_sgd.model_dump(), "noise": 0.01}}
    assert guessed_rightly(silent) > 0.75, "it is the noise that hides"
