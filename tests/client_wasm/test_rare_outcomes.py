"""The guest's pooled AUC and class weights (GUEST-130, GUEST-131)."""

import json
from dataclasses import replace

import numpy as np
import pytest
from roost.client_wasm.reference import Layer
from roost.protocol.round.formats.secure_aggregation_extension import SUM_VALUES
from roost.protocol.round.formats.secure_aggregation_total import read_total
from roost.protocol.round.formats.update import parse_update, pooled_values
from roost.protocol.round.pooled_metrics import add_pooled, derive_scores
from roost.train import metrics

from tests.protocol.round.secure_mean import secure_sum

from .runner import IDS, Job, json_model, mount, run, safetensors_model

TRUE = Layer(np.array([[0, 0], [1, -0.5]], np.float32), np.array([0, -4], np.float32))
UNTRAINED = Layer(np.zeros((2, 2), np.float32), np.zeros(2, np.float32))


def sample(rows, seed=0):
    random = np.random.default_rng(seed)
    x = random.normal(size=(rows, 2)).astype(np.float32)
    return x, (random.logistic(size=rows) < logits(TRUE, x)).astype(np.int64)


def logits(layer, x):
    scores = x @ layer.weight.T + layer.bias
    return scores[:, -1] - (scores[:, 0] if scores.shape[1] == 2 else 0)


def exact_auc(parts):
    x, y = (np.concatenate(arrays) for arrays in zip(*parts, strict=True))
    scores = logits(TRUE, x)
    return (scores[y == 1, None] > scores[y == 0]).mean()


def auc(parts):
    return derive_scores("auc", "auc", add_pooled(parts))["auc"]


def evaluation(part, hyperparams, **env):
    model = safetensors_model([TRUE])
    return run(Job(model, mount(*part), hyperparams, ("evaluate",), {**IDS, **env}))


def test_the_pooled_auc_is_that_of_all_samples():
    parts = [sample(rows, rows) for rows in (20_000, 900, 1)]
    results = [evaluation(part, {"auc": True}) for part in parts]
    pooled = [pooled_values(result.files["metrics.json"])["auc"] for result in results]
    assert auc(pooled) == pytest.approx(exact_auc(parts), abs=1e-4)
    assert not any(b"roost.totals" in result.stdout for result in results)
    x, y = parts[1]
    risks = 1 / (1 + np.exp(-logits(TRUE, x).astype(float)))
    script = metrics.classification(y, y, classes=2, probabilities=risks)["auc"].values
    np.testing.assert_array_equal(pooled[1].to_array()[:, 0], script[:, 0])


@pytest.mark.parametrize(
    "model", [safetensors_model([TRUE]), json_model(Layer(TRUE.weight[1:], TRUE.bias[1:]))]
)
def test_an_update_has_a_histogram_only_on_request(model):
    job = Job(model, mount(*sample(40_000)), {"holdout": 0.5})
    asked = replace(job, hyperparams={"holdout": 0.5, "auc": True})
    plain, update = (parse_update(run(task).files["update"]) for task in (job, asked))
    assert (plain.pooled, plain.base, bytes(plain.file)) == ({}, update.base, bytes(update.file))
    assert auc([update.pooled["auc"]]) == pytest.approx(0.77, abs=0.04)


def test_a_secure_sum_carries_the_histogram_once_it_is_requested(tmp_path):
    """UPDATE-031, UPDATE-032."""
    parts = [sample(rows, rows) for rows in (3000, 900, 300)]

    def total(hyperparams):
        env = {"UPDATE_TYPE": "sum", "SUM_DEVICES": "3", "SUM_ENCODING": "wide"}
        inputs = [evaluation(part, hyperparams, **env).files["total"] for part in parts]
        return read_total(secure_sum(tmp_path, inputs, 1)).extension

    first = total({"auc": True})
    assert (first.appendix_devices, first.has_appendix) == (3, False)
    second = total({"auc": True, SUM_VALUES: first.appendix_values})
    assert auc([second.pooled["auc"]]) == pytest.approx(exact_auc(parts), abs=1e-4)


@pytest.mark.parametrize("weights", ["balanced", {"1": 20}])
@pytest.mark.parametrize("outputs", [1, 2])
@pytest.mark.parametrize("optimizer", [{"lr": 0.2}, {"optimizer": "adamw", "lr": 0.02}])
def test_weighted_classes_still_give_a_risk(weights, outputs, optimizer):
    x, y = sample(20_000)
    model = safetensors_model([Layer(UNTRAINED.weight[:outputs], UNTRAINED.bias[:outputs])])
    common = {"epochs": 30, "batch_size": 1024, "holdout": 0, **optimizer}
    plain, weighted = (
        run(Job(model, mount(x, y), common | more)).layers[0]
        for more in ({}, {"class_weight": weights})
    )
    assert not np.array_equal(plain.weight, weighted.weight)
    assert (1 / (1 + np.exp(-logits(weighted, x)))).mean() == pytest.approx(y.mean(), rel=0.1)


def test_a_device_without_events_trains_unweighted_if_classes_are_balanced():
    x, y = sample(500)
    job = Job(safetensors_model([UNTRAINED]), mount(x, 0 * y), {"holdout": 0})
    balanced = replace(job, hyperparams={"holdout": 0, "class_weight": "balanced"})
    np.testing.assert_allclose(run(balanced).layers[0].bias, run(job).layers[0].bias, rtol=1e-5)


def test_a_step_follows_the_weighted_gradient():
    x, y = sample(500)
    settings = {"lr": 1, "batch_size": 500, "holdout": 0, "class_weight": {"1": 7}}
    (trained,) = run(Job(safetensors_model([UNTRAINED]), mount(x, y), settings)).layers
    weights = np.where(y, 7, 1)
    gradient = np.average((7 / 8 - y)[:, None] * x, axis=0, weights=weights)
    np.testing.assert_allclose(trained.weight, [gradient, -gradient], atol=1e-6)


PRIVATE = {"dp_sgd": {"noise": 1, "rate": 0.1, "steps": 1, "clip": 1, "count_noise": 1}}


@pytest.mark.parametrize(
    ("hyperparams", "classes", "message"),
    [
        ({"class_weight": "auto"}, 2, 'must be "balanced" or an object'),
        ({"class_weight": {"1": 0}}, 2, "must be from 1e-6 to 1e6"),
        ({"class_weight": {"2": 3}}, 2, 'names "2", but the model has no such class'),
        ({"class_weight": "balanced", **PRIVATE}, 2, "cannot be combined"),
        ({"auc": True, **PRIVATE}, 2, "cannot be combined"),
        ({"auc": 1}, 2, "must be true or false"),
        ({"auc": True}, 3, "AUC needs a model with two classes"),
    ],
)
def test_invalid_settings_are_rejected(hyperparams, classes, message):
    model = safetensors_model([Layer(np.zeros((classes, 2)), np.zeros(classes))])
    result = run(Job(model, mount(*sample(50)), json.dumps(hyperparams)))
    assert (result.code, message in result.stderr) == (2, True), result.stderr
