"""The guest learns: handwritten digits, with the data that scikit-learn ships."""

from __future__ import annotations

import numpy as np
import pytest
from roost.client.digits import load_digits
from roost.client_wasm import reference
from roost.client_wasm.reference import Layer

from .runner import Job, json_model, mount, random_layers, run, safetensors_model


def test_holdout_defaults_to_ten_percent_from_200_samples() -> None:
    """An explicit holdout fraction also applies to smaller datasets."""
    random = np.random.default_rng(0)
    model = safetensors_model(random_layers((3, 2), 0))

    def held(count: int, hyperparams: dict[str, float]) -> int:
        data = mount(random.random((count, 3)), random.integers(0, 2, count))
        update = run(Job(model, data, hyperparams)).update
        base: dict[str, int] = update["metrics"].get("base", {"num_samples": 0})
        assert update["num_samples"] + base["num_samples"] == count
        return base["num_samples"]

    assert [held(count, {}) for count in (1, 199, 200, 1005)] == [0, 0, 20, 100]
    assert [held(count, {"holdout": 0.1}) for count in (1, 9, 10, 199)] == [0, 0, 1, 19]
    assert held(200, {"holdout": 0}) == 0


@pytest.mark.parametrize("period", [1, 2, 5, 10, 100])
def test_holdout_covers_classes_of_sorted_and_cyclic_labels(period: int) -> None:
    count, classes = 1000, 10
    labels = np.arange(count) * classes // count if period == 1 else np.arange(count) % period
    held = labels[reference.held_out(count, 0.1)]
    assert len(np.unique(held)) >= min(10, len(np.unique(labels)))


def test_appending_data_preserves_the_holdout_split() -> None:
    """A training sample must never be used for evaluation later."""
    held = reference.held_out(1000, 0.15)
    for count in range(0, 1000, 37):
        fewer = reference.held_out(count, 0.15)
        assert fewer == held[: len(fewer)]
        assert all(index >= count - 7 for index in held[len(fewer) :])


def test_overflowing_holdout_sample_omits_base_metrics_from_the_update() -> None:
    """JSON cannot represent the non-finite loss."""
    x, y = np.ones((200, 2), "f4"), np.zeros(200, "i8")
    x[reference.held_out(200, 0.1)[3]] = 3e38
    update = run(Job(json_model(Layer(np.full((3, 2), 3.0), np.zeros(3))), mount(x, y))).update
    assert set(update["metrics"]) == {"loss", "accuracy"}
    assert update["num_samples"] == 180


def test_mlp_reaches_95_percent_accuracy_on_digits() -> None:
    digits = load_digits()
    order = np.random.default_rng(0).permutation(len(digits.y))
    x, y = (digits.x * 16).astype("u1")[order], digits.y[order]
    hyperparams = {"epochs": 20, "lr": 0.1, "batch_size": 16, "scale": 1 / 16, "momentum": 0.5}
    model = safetensors_model(random_layers((64, 32, 10), 0))
    trained = run(Job(model, mount(x[:1500], y[:1500]), hyperparams))
    test_job = Job(
        safetensors_model(trained.layers),
        mount(x[1500:], y[1500:], "test"),
        {"dataset": "test", "scale": 1 / 16},
        argv=["evaluate"],
    )
    assert trained.events[0]["accuracy"] < trained.events[-1]["accuracy"]
    assert run(test_job).events[0]["accuracy"] >= 0.95
