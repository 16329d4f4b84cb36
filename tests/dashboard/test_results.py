"""What is told of experiments: the headline, the result, the cost, and what was set differently."""

import random
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.client.formatting.quantities import format_rough_duration
from roost.client.state.accuracy_trend import detect_trend
from roost.client.state.read_model import ReadModel
from roost.client_wasm.images import training_images
from roost.dashboard.core.model_version_history import experiment_version_history
from roost.protocol.task.report import Usage
from roost.wire.quantities import format_size

from tests.support.model_versions import version
from tests.upgrade.test_guests import RELEASED

from .conftest import DashboardHarness
from .messages import (
    experiment,
    experiment_with_curve,
    index,
    index_with,
    model,
    open_round_state,
    round_outcome,
    round_task,
)

#: Of 142 held-out digits, how many a real experiment got right after each of its first 39 rounds.
RIGHT = (
    32, 64, 83, 97, 104, 101, 114, 121, 120, 123, 120, 124, 124, 125, 127, 130, 127, 128, 127, 128,
    128, 129, 128, 131, 130, 131, 128, 129, 130, 131, 131, 130, 131, 132, 132, 132, 131, 130, 132,
)  # fmt: skip
DIGITS = [{"accuracy": count / 142, "num_samples": 142} for count in (13, *RIGHT)]


def tones(accuracies: Sequence[float], samples: int) -> list[str]:
    """The tones that follow each other while these are measured."""
    measured = [{"accuracy": each, "num_samples": samples} for each in accuracies]
    found = (detect_trend(measured[: n + 1], "accuracy").tone for n in range(len(measured)))
    return [tone for tone, _ in groupby(found)]


def test_headline_switches_to_stopped_improving_only_once(harness: DashboardHarness) -> None:
    """Regression: it reported a plateau in rounds 7, 11, 13 and 23, then improvement."""
    said = {}
    for done in range(41):
        harness.publish(*experiment_with_curve("e", DIGITS[:done], rounds=41))
        said[done] = harness.get("experiments/e")["verdict"]
    assert harness.get("experiments/e/curve")["verdict"] == said[40]
    changes = [(next(ns), text) for text, ns in groupby(said, lambda n: said[n]["headline"])]
    assert changes == [
        (0, "Not evaluated yet"),
        (2, "Too early to tell"),
        (4, "The model is still improving"),
        (38, "The model has stopped improving"),
    ]
    on = "accuracy on 142 samples that no device trains on, after round"
    assert said[8]["detail"] == f"80.2% {on} 7. This is the best so far."
    assert said[39]["detail"] == (
        f"91.5% {on} 38. No significant gain over the result after round 24. The best was "
        "92.9% accuracy, after round 36."
    )


def test_sampling_noise_does_not_flip_the_headline() -> None:
    for seed in range(10):
        rng = random.Random(seed)
        flat = [sum(rng.random() < 0.9 for _ in range(142)) / 142 for _ in range(100)]
        assert tones([0.3, 0.6, *flat], 142) == ["early", "better", "same"]


def test_small_gain_is_significant_only_with_many_samples() -> None:
    slow = [0.5 + n / 100 for n in range(12)]
    assert tones(slow, 10_000) == ["early", "better"]
    assert tones(slow, 20) == ["early", "same"]


def test_degradation_is_reported_only_after_two_bad_versions() -> None:
    good, bad = [0.9, 0.9], [0.5, 0.5]
    assert tones([*bad, *good, 0.5, *good], 142) == ["early", "better"]
    assert tones([*bad, *good, *bad, *good], 142) == ["early", "better", "worse", "better"]


def test_completed_experiment_reports_the_best_stored_version(harness: DashboardHarness) -> None:
    harness.publish(*experiment_with_curve("e", DIGITS, "completed"), index(*range(41)))
    found = harness.get("experiments/e")
    assert found["verdict"] == {
        "tone": "done",
        "headline": "92.9% accuracy, from 9.1%",
        "detail": "Best: version 39, after round 39. Evaluated on 142 samples that no device "
        "trains on.",
    }
    assert (found["far"], found["best"]["topic"]) == ("40 rounds", model(39))
    harness.publish(index(0, 38, 40))
    found = harness.get("experiments/e")
    assert found["verdict"]["detail"].endswith(
        "no longer stored; the best stored is version 38, with 91.5% accuracy."
    )
    assert (found["best"]["version"], found["best_accuracy"]) == (38, 132 / 142)
    harness.publish(index(0))
    assert harness.get("experiments/e")["best"] is None


@pytest.mark.parametrize(
    ("measured", "status", "more", "tone", "headline"),
    [
        ([{"accuracy": 0.9}, {"accuracy": 0.1}], "stopped", {}, "worse",
         "10.0% accuracy, from 90.0%"),
        ([{"loss": 2346}, {"loss": 0.271}], "stopped", {}, "done", "A loss of 0.271, from 2,350"),
        ([{"loss": n} for n in (0, 0, 9, 9)], "running", {}, "worse", "The model is getting worse"),
        ([{}, {}], "completed", {}, "done", "50.0% accuracy during training"),
        ([{}, {}], "completed", {"measuring": True}, "early", "Not evaluated yet"),
        ([], "stopped", {}, "done", "No new version"),
        ([], "failed", {}, "failed", "Failed in round 1"),
        (DIGITS[:3], "failed", {"message": "too few"}, "failed", "Failed in round 4"),
    ],
)  # fmt: skip
def test_headline_covers_regression_unevaluated_and_failed_experiments(
    harness: DashboardHarness, measured: Any, status: str, more: Any, tone: str, headline: str
) -> None:
    harness.publish(*experiment_with_curve("e", measured, status, **more), index(0, 1, 2))
    found = harness.get("experiments/e")["verdict"]
    assert (found["tone"], found["headline"]) == (tone, headline)


def test_verdict_prefers_test_set_metrics(harness: DashboardHarness) -> None:
    tests = [{"accuracy": each, "num_samples": 500} for each in (0.5, 0.8, 0.7)]
    harness.publish(*experiment_with_curve("e", DIGITS[:3], tests=tests, rounds=9))
    detail = harness.get("experiments/e")["verdict"]["detail"]
    assert detail.startswith(
        "70.0% accuracy on 500 samples of the test set, after round 3. The best"
    )
    harness.publish(*experiment_with_curve("e", DIGITS[:3], "completed", tests=tests))
    assert harness.get("experiments/e")["verdict"]["headline"] == "80.0% accuracy"


def test_remaining_time_counts_down_within_a_round(harness: DashboardHarness) -> None:
    """An overdue round does not reduce the estimate for later rounds."""
    order = {"until": {"accuracy": 0.9, "seconds": 600.0, "loss": None}}
    harness.publish(experiment("e", done=6, rounds=40, time_left_s=68.0, order=order))
    found = harness.get("experiments/e")
    assert (found["goal"], found["goal_accuracy"]) == ("90% accuracy or 600 s", 0.9)
    for passed, left in ((1.5, 66.5), (100.0, 66.0)):
        harness.time += passed
        harness.watch.resync_retained()
        found = harness.get("experiments/e")
        assert (found["time_left_s"], found["far"]) == (left, "round 7 of 40, about a minute left")
    for status, message, far in (
        ("running", "waits: all are hot", "round 7 of 10: waits: all are hot"),
        ("stopping", "stopped", "stopping after round 7 of 10"),
        ("stopped", "stopped", "stopped after 6 of 10 rounds"),
        ("completed", "its 5 s have passed", "completed after 6 of 10 rounds: its 5 s have passed"),
    ):
        harness.publish(experiment("e", status, 6, message=message))
        assert harness.get("experiments/e")["far"] == far


@given(st.floats(4, 1e7))
def test_rough_duration_is_accurate_to_a_sixth(seconds: float) -> None:
    """Rounding must not use up the estimate's 25% error margin."""
    _, count, unit = format_rough_duration(seconds).split()
    length = {"second": 1, "minute": 60, "hour": 3600, "day": 86_400}[unit.removesuffix("s")]
    assert abs((1 if count == "a" else int(count)) * length - seconds) <= seconds / 6


def test_sizes_are_formatted_with_at_least_two_digits() -> None:
    sizes = [format_size(each) for each in (999, 1000, 10_112, 3_279_360, 5 * 10**15)]
    assert sizes == ["999 bytes", "1.0 KB", "10 KB", "3.3 MB", "5000 TB"]


def test_experiment_totals_duration_traffic_and_cpu_time(harness: DashboardHarness) -> None:
    """Evicted tasks are extrapolated from the rest, so the total does not shrink."""
    harness.publish(*experiment_with_curve("e", DIGITS[:3]))
    tasks = [(f"e:{number:04d}", who) for number in (1, 2, 3) for who in "ab"]
    for round_id, who in tasks:
        harness.publish(round_task(round_id, who, "succeeded", usage=Usage(cpu_s=0.25)))
    harness.publish(round_task("e2:0001", "a", "succeeded", usage=Usage(cpu_s=9.0)))
    for round_id, who in tasks[:3]:
        (found,) = harness.get("experiments")["items"]
        assert (found["duration_s"], found["traffic"], found["cpu_s"]) == (4.5, 120_000, 1.5)
        harness.publish(round_task(round_id, who, None))


def test_version_history_is_recomputed_only_for_the_changed_experiment() -> None:
    """Regression: every round made the dashboard rescan all experiments."""
    site = ReadModel()
    for each in (*experiment_with_curve("e", DIGITS, "completed"), index(39, 40)):
        site.apply(each, 1.0)
    steps = experiment_version_history(site, "e")
    kept = site.index.models["m"].versions
    for each in (
        experiment("f"),
        round_outcome("f:0001"),
        index_with(*kept, version(41, "f:0001")),
    ):
        site.apply(each, 2.0)
    assert experiment_version_history(site, "e") is steps
    site.apply(index_with(version(40, "e:0040", evaluation={"accuracy": 0.99})), 3.0)
    assert experiment_version_history(site, "e")[-1].evaluation == {"accuracy": 0.99}
    site.apply(round_outcome("e:0040", base_model=model(39), model_topic=model(40)), 4.0)
    assert experiment_version_history(site, "e")[-1].round_id == "e:0040"


def test_experiment_list_shows_settings_that_differ_from_the_majority(
    harness: DashboardHarness,
) -> None:
    usual = {
        "rounds": 10, "participants": ["pi-10", "pi-9"], "k_of_n": 2, "timeout_s": 300.0,
        "model_uri": model(0), "task_wasm_image": f"blob:operator/{'a' * 64}",
        "hyperparams": {"lr": 0.1, "dataset": "train"}, "strategy": None,
    }  # fmt: skip

    def differing(**orders: Mapping[str, Any]) -> dict[str, Any]:
        for name, more in orders.items():
            harness.publish(experiment(name, order={**usual, **more}))
        return {
            each["experiment_id"]: each["differs"] for each in harness.get("experiments")["items"]
        }

    assert differing(a={}) == {"a": {}}
    assert harness.get("experiments/a")["settings"] == {
        "Learning rate": "0.1",
        "Devices": "pi-9, pi-10",
        "Updates needed": "all",
        "Began with": "m v0",
    }
    assert differing(b={"hyperparams": {"lr": 0.01}}) == {
        "a": {"Learning rate": "0.1"},
        "b": {"Learning rate": "0.01"},
    }
    odd = {
        "hyperparams": {"weight_decay": [1] * 99, "devices": 1, "dp_sgd": {"epsilon": 3}},
        "k_of_n": 1, "update_type": "sum", "until": {"accuracy": 0.99},
        "task_wasm_image": f"blob:operator/{'b' * 64}",
    }  # fmt: skip
    harness.publish(experiment("too-long"))
    found = differing(c={}, d={}, odd=odd)
    assert found["a"] == found["too-long"] == {}
    assert len(found["odd"].pop("Weight decay")) == 120
    assert found["odd"] == {
        "Differential privacy": "epsilon 3",
        "Updates needed": "1",
        "Program": "uploaded program bbbbbbbb",
        "Updates travel as": "secure aggregation",
        "Ends at accuracy": "99%",
        "hyperparams.devices": "1",
        "Learning rate": "not set",
    }


def test_the_program_of_an_experiment_is_named_without_its_fallbacks(
    harness: DashboardHarness,
) -> None:
    images = {"a": " ".join(training_images()), "b": f"program:{'c' * 64}", "c": "program:train"}
    for name, image in images.items():
        harness.publish(experiment(name, order={"task_wasm_image": image}))
    assert sorted(item["differs"]["Program"] for item in harness.get("experiments")["items"]) == [
        "program:train",
        "project cccccccccccc",
        "the built-in trainer",
    ]


def test_every_release_of_the_guest_is_named_as_built_in(harness: DashboardHarness) -> None:
    for number, image in enumerate([" ".join(training_images()), *RELEASED.values()]):
        harness.publish(experiment(f"e{number}", order={"task_wasm_image": image}))
    programs = [item["settings"]["Program"] for item in harness.get("experiments")["items"]]
    assert all(program.startswith("the built-in trainer") for program in programs)


def test_model_curve_breaks_where_training_restarted(harness: DashboardHarness) -> None:
    """Regression: a line fell from 93% to 10% between unrelated versions."""
    harness.publish(index(0, 1))
    bases = {1: 0, 2: 1, 3: 2, 4: 0, 5: 4, 6: 5}
    for made, base in bases.items():
        numbers = {"accuracy": {1: 0.5, 2: 0.93}.get(base, 0.1), "num_samples": 142}
        fields = {"base_model": model(base), "base_evaluation": numbers}
        harness.publish(round_outcome(f"r{made}", model_topic=model(made), **fields))
    found = harness.get("models/m/curve")
    assert (found["rounds"], found["breaks"]) == ([1, 2, 3, 4, 5, 6], [3])
    assert found["verdict"]["headline"] == "93.0% accuracy, from 10.0%"
    assert harness.get("models/m/curve", points=3)["breaks"] == [2]
    harness.publish(open_round_state("r7", model_uri=model(6)))
    assert harness.get("models/m/curve")["verdict"]["headline"] == "Too early to tell"


def test_an_earlier_release_of_the_built_in_guest_is_a_difference(
    harness: DashboardHarness,
) -> None:
    old = RELEASED["30ccddfa"]
    for name, image in {
        "a": " ".join(training_images()),
        "b": " ".join(training_images()),
        "c": old,
    }.items():
        harness.publish(experiment(name, order={"task_wasm_image": image}))
    items = harness.get("experiments")["items"]
    for field in ("settings", "differs"):
        assert [item[field]["Program"] for item in items if "Program" in item[field]] == [
            "the built-in trainer of an earlier release (53a08cc8)"
        ]
