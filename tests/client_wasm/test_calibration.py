"""Classifiers report a baseline (DP-005), and the default clipping norm keeps them calibrated."""

import json
from dataclasses import replace

import numpy as np
import pytest
from roost.client_wasm.reference import Layer
from roost.modeling.architectures import init_mlp
from roost.protocol.round.formats.update import parse_update
from roost.protocol.round.metric_aggregation import mean_evaluation, weighted_metrics
from roost.protocol.round.planning import dp_calibration

from .runner import Job, json_model, layers_of, mount, random_layers, run, safetensors_model
from .test_dp_sgd import evaluation_metrics, job


def evaluated(layers, x, y):
    task = Job(safetensors_model(layers), mount(x, y), argv=("evaluate",))
    metrics = json.loads(run(task).files["metrics.json"])
    del metrics["event"]
    return metrics


@pytest.mark.parametrize("classes", [2, 3, 20, 60])
@pytest.mark.parametrize("holdout", [0, 0.5])
def test_an_update_reports_the_majority_class_share(classes, holdout):
    x, y = np.zeros((400, 2), np.float32), np.repeat([0, classes - 1], [100, 300])
    model = safetensors_model(random_layers([2, classes], 0))
    update = parse_update(run(Job(model, mount(x, y), {"holdout": holdout})).files["update"])
    metrics = weighted_metrics([(1, update.base if holdout else update.metrics)])
    assert metrics["baseline_accuracy"] == pytest.approx(0.75)
    assert not [name for name in metrics if name.startswith("class_share")]


@pytest.mark.parametrize("outputs", [1, 2])
def test_a_binary_classifier_reports_its_mean_probability(outputs):
    layer = Layer(np.zeros((outputs, 1)), np.array([0, np.log(0.1 / 0.9)])[-outputs:])
    files = mount(np.zeros((400, 1), np.float32), np.repeat([0, 1], [300, 100]))
    base = parse_update(run(Job(json_model(layer), files)).files["update"]).base
    assert (base["mean_probability"], base["positive_label_share"]) == pytest.approx((0.1, 0.25))


@pytest.mark.parametrize("classes", [2, 3])
def test_private_scores_together_have_at_least_the_accounted_noise(classes):
    """One row's effect on every score, in units of that score's noise, has a norm of at most 1."""
    layers = (Layer(np.zeros((classes, 1)), np.zeros(classes)),)
    rows, sigma = 600, 6
    task = job(layers, np.zeros((rows, 1), np.float32), np.arange(rows) % classes, {"noise": sigma})
    results = [evaluation_metrics(task, "all") for _ in range(150)]
    counts = np.array([result["num_samples"] for result in results])

    def weight(name, largest=None):
        """Recover a noisy sum from its reported mean, and return the weight of a row in it."""
        values = np.array([result[name] for result in results])
        return sigma / np.std(counts * (values if largest is None else 2 * values / largest - 1))

    weights = [sigma / counts.std(), weight("accuracy", 1), weight("loss", 4)]
    if classes == 2:
        weights += [weight("positive_label_share", 1), weight("mean_probability", 1)]
    else:
        weights.append(max(weight(f"class_share_{label}") for label in range(classes)))
    assert 0.8 < np.linalg.norm(weights) < 1.2
    baseline = mean_evaluation({**result, "event": 0} for result in results)["baseline_accuracy"]
    assert baseline == pytest.approx(1 / classes, abs=0.02)


@pytest.mark.parametrize(("columns", "intercept"), [(7, -1.5), (30, -2.6)])
def test_the_default_clipping_norm_is_calibrated_on_an_imbalanced_table(columns, intercept):
    """Clipping at 1 predicts less than a third of the true rate, and loses to a constant."""
    random = np.random.default_rng(0)
    x = random.normal(size=(4000, columns)).astype(np.float32)
    y = (random.logistic(size=len(x)) < intercept + x[:, :3].sum(1) * 0.7).astype(np.int64)
    tensors = init_mlp((columns, 16, 2), 0)
    layers = tuple(
        Layer(tensors[f"layers.{n}.weight"], tensors[f"layers.{n}.bias"]) for n in (0, 1)
    )
    wish = dp_calibration.PrivacyTarget(
        3, rounds=2, parameters=sum(each.size for each in tensors.values())
    )
    hyperparams = dp_calibration.calibrate(replace(wish, columns=columns), len(x)).hyperparams
    for _ in range(wish.rounds):
        task = Job(safetensors_model(layers), mount(x, y), hyperparams, input="private_model")
        layers = layers_of(parse_update(run(task).files["update"]).file)
    metrics, rate = evaluated(layers, x, y), y.mean()
    assert 0.6 < metrics["mean_probability"] / rate < 1.5
    assert metrics["loss"] < -(rate * np.log(rate) + (1 - rate) * np.log(1 - rate))
