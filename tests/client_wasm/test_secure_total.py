"""What the guest hands in to a private sum is its usual update, multiplied by its share."""

from __future__ import annotations

import numpy as np
import pytest
import safetensors.numpy
from roost.protocol.round.formats.secure_aggregation_total import read_total, total_to_deltas
from roost.protocol.round.formats.tensorfile import read_layout
from roost.protocol.round.majority_baseline import BASELINE, with_baseline
from roost.train.updates.secure_aggregation import SecureAggregationInput

from tests.protocol.round.secure_mean import encode, mean_changes, secure_sum

from .runner import IDS, Job, json_model, mount, random_layers, run, safetensors_model

X = np.random.default_rng(0).standard_normal((40, 3)).astype("f4")
Y = np.arange(40) % 2
SUM = {**IDS, "UPDATE_TYPE": "sum", "MAX_SAMPLES": "100"}
HOW = {"epochs": 2, "lr": 0.1, "seed": 1, "holdout": 0.5}


def test_secure_sum_input_decodes_to_the_plain_update() -> None:
    """With more than ten layers, lexicographic and numeric name order differ (UPDATE-015)."""
    model = safetensors_model(random_layers((3, *[4] * 11, 2), 1))
    plain, summed = (run(Job(model, mount(X, Y), HOW, env=env)) for env in (IDS, SUM))
    assert list(summed.files) == ["total"]
    content = summed.files["total"]
    found, told = read_total(content), plain.update
    assert found.share == np.float32(told["num_samples"] / 100)
    assert found.metrics == pytest.approx({k: told["metrics"][k] for k in ("loss", "accuracy")})
    base = told["metrics"]["base"]
    assert found.base_share == np.float32(base["num_samples"] / 100)
    assert found.evaluation == pytest.approx({k: base[k] for k in ("loss", "accuracy")})
    update = b"".join(total_to_deltas(content, found.share, read_layout(model).entries))
    before, after = safetensors.numpy.load(model), safetensors.numpy.load(told["update"])
    changes = safetensors.numpy.load(update)
    for name, change in changes.items():
        np.testing.assert_allclose(before[name] + change, after[name], atol=1e-6)


def test_json_model_deltas_are_encoded_as_bias_then_weights() -> None:
    model = json_model(random_layers((3, 1), 2)[0])
    plain, summed = (run(Job(model, mount(X, Y), HOW, env=env)) for env in (IDS, SUM))
    content = np.frombuffer(summed.files["total"], "<f4")
    before, after = run(Job(model, mount(X, Y), {**HOW, "lr": 1e-30})).update, plain.update
    changes = [after["update"]["b"] - before["update"]["b"]]
    changes += list(np.subtract(after["update"]["w"], before["update"]["w"]))
    np.testing.assert_allclose(content[10:] / content[0], changes, atol=1e-6)


def test_evaluation_submits_only_metrics_and_prints_nothing() -> None:
    model = safetensors_model(random_layers((3, 2), 1))
    told = run(Job(model, mount(X, Y), HOW, ("evaluate", "all"), SUM))
    found = read_total(told.files["total"])
    assert (found.share, found.base_share, found.parameters) == (0, np.float32(0.4), 0)
    assert (list(told.files), told.stdout) == (["total"], b"")
    assert set(found.evaluation) == {"loss", "accuracy"}


@pytest.mark.parametrize(("devices", "lr"), [(3, 0.1), (3, 1e-5), (300, 300.0)])
def test_the_guest_and_a_script_add_up_to_the_plain_update(devices, lr, tmp_path):
    """A huge learning rate gives a loss above 16 and changes above 1 (UPDATE-020, UPDATE-021)."""
    model, how = safetensors_model(random_layers((3, 5, 2), 1)), {**HOW, "lr": lr}
    env = {**IDS, "STEPS": "3"}
    plain = run(Job(model, mount(X, Y), how, env=env)).update
    env |= {"UPDATE_TYPE": "sum", "SUM_DEVICES": str(devices)}
    part = run(Job(model, mount(X, Y), how, env=env)).files["total"]
    before, after = safetensors.numpy.load(model), safetensors.numpy.load(plain["update"])
    metrics, evaluation = plain["metrics"], plain["metrics"].pop("base")
    result = SecureAggregationInput(plain["num_samples"], metrics, evaluation, before, after)
    script = encode(tmp_path, result, devices)
    assert len(part) == len(script)
    total = secure_sum(tmp_path, [part, part, script], devices // 3)
    found = read_total(total)
    assert found.share == devices * plain["num_samples"]
    assert found.metrics == pytest.approx(metrics)
    assert {**found.evaluation, "num_samples": found.base_share / devices} == pytest.approx(
        evaluation
    )
    assert found.extension == read_total(secure_sum(tmp_path, [script], devices)).extension
    assert read_total(part).metrics == pytest.approx(metrics)
    for name, change in mean_changes(total, before).items():
        expected = after[name].astype("f8") - before[name]
        assert np.abs(change - expected).max() <= 1e-5 * np.abs(expected).max()


@pytest.mark.parametrize("classes", [2, 3, 16, 32])
def test_label_shares_cover_devices_with_and_without_held_out_samples(classes, tmp_path):
    """A metric that only the small device reported would be readable in the total."""
    model = safetensors_model(random_layers((3, classes), 1))
    env = {**IDS, "UPDATE_TYPE": "sum", "SUM_DEVICES": "3"}
    parts = []
    for rows, label in ((1000, 0), (300, 0), (30, classes - 1)):
        data = mount(np.zeros((rows, 3), "f4"), np.full(rows, label))
        parts.append(run(Job(model, data, env=env)).files["total"])
    total = read_total(secure_sum(tmp_path, parts))
    assert all(set(read_total(part).metrics) == set(total.metrics) for part in parts)
    assert {"loss", "accuracy"} <= set(total.metrics) & set(total.evaluation)
    # With many classes, the baseline is the mean of each device's own.
    expected = 1170 / 1200 if classes <= 16 else 1
    assert with_baseline(total.metrics)[BASELINE] == pytest.approx(expected)
