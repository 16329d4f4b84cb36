"""Label shares do not reveal how many people a rare class has (GUEST-140)."""

import numpy as np
import pytest
from roost.client_wasm.reference import Layer

from .runner import Job, mount, npy, run, safetensors_model


def report(sizes, people=None):
    """Return the evaluation and the training metrics of a model that always predicts class 0."""
    y = np.repeat(np.arange(len(sizes)), sizes)
    files = mount(np.zeros((len(y), 1), "f4"), y)
    if people is not None:
        files["train/subjects.npy"] = npy(np.asarray(people, "u4"))
    model = safetensors_model([Layer(np.zeros((len(sizes), 1)), 9 * np.eye(len(sizes))[0])])
    [evaluated] = run(Job(model, files, argv=["evaluate"])).events
    return evaluated, run(Job(model, files)).update["metrics"]


@pytest.mark.parametrize(("events", "shown"), [(0, 0), (1, 2.5), (4, 2.5), (5, 5)])
def test_one_to_four_events_give_the_same_share_and_accuracy(events, shown):
    for metrics in report([100 - events, events]):
        assert metrics["positive_label_share"] == shown / 100
        assert metrics["accuracy"] == (100 - shown) / 100


@pytest.mark.parametrize(
    ("sizes", "shown"),
    [
        ([89, 10, 1, 0], [87.5, 10, 2.5, 0]),
        ([83, 10, 4, 3], [83, 10, 3.5, 3.5]),
        ([95, 1, 1, 1, 1, 1], [94, *[1.2] * 5]),
        ([1, 3, 0], [2, 2, 0]),
    ],
)
def test_rare_classes_share_their_total_equally(sizes, shown):
    for metrics in report(sizes):
        shares = [metrics[f"class_share_{k}"] for k in range(len(sizes))]
        assert shares == pytest.approx(np.divide(shown, sum(sizes)))


def test_a_class_is_rare_by_its_people_not_by_its_rows():
    evaluated, _ = report([90, 10], people=np.arange(100) // 10)
    assert evaluated["positive_label_share"] == 0.25


def test_a_few_people_with_many_rows_keep_their_baseline_and_accuracy():
    """Regression: three people's rows, 95% of one class, reported both as 0.5."""
    for metrics in report([285, 15], people=np.arange(300) // 100):
        assert (metrics["positive_label_share"], metrics["accuracy"]) == (0.05, 0.95)


def test_accuracy_is_exact_if_every_class_is_rare():
    for metrics in report([4, 1]):
        assert (metrics["positive_label_share"], metrics["accuracy"]) == (0.5, 0.8)
