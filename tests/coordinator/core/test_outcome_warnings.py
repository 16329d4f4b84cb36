"""Rounds that ruin the model: they say so, and how to go back; on the coordinator's core."""

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.coordinator.core.effects import PublishModel
from roost.coordinator.core.round.training_warnings import (
    ACCURACY_DROP_THRESHOLD,
    describe_degradation,
)
from roost.protocol.round.messages import OnWorse
from roost.wire.json import MAX_DEPTH

from tests.coordinator.world import World, version

from .test_experiments import deliver_starts, start_experiment

GOOD_METRICS, BAD_METRICS = {"accuracy": 0.99, "loss": 0.03}, {"accuracy": 0.2, "loss": 4e10}


def run(
    world: World, round_id: str, trained: Any, base: Any = None, who: str = "a", **more: Any
) -> list[Any]:
    """Let a round on the newest version end with one update of 500 samples."""
    base_uri = world.versions[-1].topic
    world.start_round(round_id, ("a", "b"), 1, model_uri=base_uri, **more)
    return finish(world, round_id, trained, base, who)


def finish(
    world: World, round_id: str, trained: Any, base: Any = None, who: str = "a"
) -> list[Any]:
    """Let the update of a running round arrive."""
    measured = {**base, "num_samples": 50} if base else {}
    update = world.make_update(who, round_id)
    said = {"num_samples": 500, "metrics": trained, "evaluation": measured}
    return world.deliver_update(
        replace(update, base_model_uri=world.round(round_id).model_uri, **said)
    )


def connected_world() -> World:
    """Return a world that is connected and knows a, b and version 0."""
    world = World()
    world.connect()
    world.announce("a", "b")
    world.index()
    return world


def test_degraded_training_is_reported_with_the_rollback_version() -> None:
    """The outcome names the last good version, but nothing is rolled back unasked (ROUND-060)."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS, {"accuracy": 0.1, "loss": 2.3})
    assert (world.outcome("r1").worse_than, world.outcome("r1").message) == (None, None)
    run(world, "r2", BAD_METRICS, GOOD_METRICS)
    outcome = world.outcome("r2")
    assert (outcome.model_version, outcome.worse_than) == (2, 1)
    assert outcome.message == (
        "training results are much worse than before: accuracy from 0.99 to 0.2, loss from 0.03 to "
        "4e+10. Run `roost model rollback 1` to restore fl/models/global_model_v1"
    )
    assert len(world.versions) == 3, "nobody asked to go back"
    run(world, "r3", {"accuracy": 0.05, "loss": 50.0}, BAD_METRICS)
    assert world.outcome("r3").worse_than == 1, "not 2, which is ruined itself"


@pytest.mark.parametrize(("device", "is_named"), [("a", False), ("b", True)])
def test_a_device_that_missed_the_earlier_round_is_named(device: str, is_named: bool) -> None:
    """Its data may have ruined the model or only be harder, so the warning stays (ROUND-060)."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS)
    run(world, "r2", BAD_METRICS, who=device)
    outcome = world.outcome("r2")
    assert outcome.worse_than == 1
    assert (f"earlier results do not include {device}," in (outcome.message or "")) == is_named


def test_a_new_device_is_named_after_a_rollback() -> None:
    """A rollback has the training metrics of the version that it restores (ROUND-060)."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS)
    for round_id in ("r2", "r3", "r4"):
        run(world, round_id, BAD_METRICS, who="b", on_worse=OnWorse.ROLL_BACK)
        assert "earlier results do not include b," in (world.outcome(round_id).message or "")


def test_no_device_is_called_new_if_it_measured_the_baseline() -> None:
    """Without earlier training metrics, the baseline is this round's evaluation (ROUND-060)."""
    world = connected_world()
    run(world, "r1", {})
    run(world, "r2", BAD_METRICS, GOOD_METRICS, who="b")
    assert world.outcome("r2").worse_than == 1
    assert "earlier results" not in (world.outcome("r2").message or "")


def test_an_earlier_outcome_beyond_the_limits_for_input_is_still_read() -> None:
    """Release 0.2.0 stored outcomes that quoted hyperparameters of any accepted depth."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS)
    stored = world.states.get("outcome", "r1")
    nested = json.loads("[" * MAX_DEPTH + "]" * MAX_DEPTH)
    payload = json.dumps({**json.loads(stored.payload), "order": {"hyperparams": nested}})
    world.states.put(("outcome", "r1"), replace(stored, payload=payload))
    run(world, "r2", BAD_METRICS, who="b")
    assert "earlier results do not include b," in (world.outcome("r2").message or "")


def test_warning_names_the_device_with_outlying_loss() -> None:
    """For example, one device records grams while the others record kilograms (ROUND-060)."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS)
    world.start_round("r2", ("a", "b"), 2, model_uri=world.versions[-1].topic)
    finish(world, "r2", GOOD_METRICS)
    finish(world, "r2", BAD_METRICS, who="b")
    assert "4e+10 on b, against a median of 0.03" in (world.outcome("r2").message or "")


def test_pushed_classifier_degraded_by_its_first_round_is_flagged() -> None:
    """It has no training metrics, so its evaluation is the baseline (ROUND-060)."""
    world = connected_world()
    run(world, "r1", BAD_METRICS, GOOD_METRICS)
    assert world.outcome("r1").worse_than == 0


def test_pushed_regression_model_degraded_by_its_first_round_is_flagged() -> None:
    """Its first round warns, and the next evaluation confirms the damage (ROUND-060)."""
    world = connected_world()
    run(world, "r1", {"loss": 4e10}, {"loss": 0.03})
    assert "far worse than the base model's held-out" in (world.outcome("r1").message or "")
    run(world, "r2", {"loss": 4e10}, {"loss": 4e10})
    assert world.outcome("r2").worse_than == 0


def test_a_training_loss_above_the_held_out_loss_rolls_nothing_back() -> None:
    """Outliers in the training rows kept an improving model at version 0 (ROUND-060)."""
    world = connected_world()
    for number, held_out in enumerate((1.222, 0.369, 0.341)):
        run(world, f"r{number}", {"loss": 443.3}, {"loss": held_out}, on_worse=OnWorse.ROLL_BACK)
        assert world.outcome(f"r{number}").worse_than is None
    assert len(world.versions) == 4


def test_degraded_aggregate_is_reported_by_the_next_round() -> None:
    """A bad evaluation of the base model warns, and a recovery ends the warning (ROUND-060)."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS, {"accuracy": 0.1})
    run(world, "r2", GOOD_METRICS, GOOD_METRICS)
    assert world.outcome("r2").worse_than is None
    run(world, "r3", GOOD_METRICS, BAD_METRICS)
    outcome = world.outcome("r3")
    assert outcome.worse_than == 1
    assert "base model fl/models/global_model_v2 is much worse" in (outcome.message or "")
    run(world, "r4", GOOD_METRICS, GOOD_METRICS)
    assert world.outcome("r4").worse_than is None, "it got better by itself"


@pytest.mark.parametrize("was_evaluated", [True, False])
def test_changed_data_does_not_roll_back_one_version_after_another(was_evaluated: bool) -> None:
    """Every version is bad on the new data, so an older one is no remedy (ROUND-060)."""
    world = connected_world()
    for number in (1, 2, 3):
        run(world, f"r{number}", GOOD_METRICS, GOOD_METRICS)
    # An evaluation on more samples replaces the recorded one, as when the data has grown.
    number, samples = (3, 50) if was_evaluated else (2, 10)
    update = {"evaluation": {**GOOD_METRICS, "num_samples": samples}}
    world.versions[number] = world.versions[number].model_copy(update=update)
    world.index()
    base = 3
    for round_id in ("r4", "r5", "r6"):
        world.start_round(round_id, ("a", "b"), 1, model_uri=world.versions[base].topic)
        finish(world, round_id, BAD_METRICS, BAD_METRICS)
        base = world.outcome(round_id).worse_than
        assert base == (3 if was_evaluated else 2)


def test_rollback_advice_is_conditional_if_the_base_model_now_scores_much_worse() -> None:
    """On the new data, a rollback would restore an even worse model (ROUND-060)."""
    world = connected_world()
    run(world, "r1", {"loss": 0.01})
    run(world, "r2", {"loss": 0.24}, {"loss": 1.0})
    assert world.outcome("r2").message == (
        "training results are much worse than before: loss from 0.01 to 0.24. The base model "
        "also scores much worse (loss from 0.01 to 1), so the data may have changed. Only if the "
        "new data is faulty, run `roost model rollback 1` to restore fl/models/global_model_v1"
    )


def test_divergence_of_an_overfitted_model_is_not_blamed_on_the_data() -> None:
    """The base model is far better than the new one on the present data (ROUND-060)."""
    world = connected_world()
    run(world, "r1", {"loss": 0.01})
    run(world, "r2", {"loss": 500.0}, {"loss": 0.3})
    assert "to 500. Run `roost model rollback 1`" in world.outcome("r2").message


def test_evaluations_from_different_devices_are_not_compared() -> None:
    """Regression: client sampling caused a false warning every few rounds (ROUND-060)."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS, {"accuracy": 0.1})
    run(world, "r2", GOOD_METRICS, GOOD_METRICS)
    run(world, "r3", GOOD_METRICS, BAD_METRICS, who="b")
    assert world.outcome("r3").worse_than is None


def test_on_worse_rollback_restores_the_good_version() -> None:
    """The last good version is published again, and the next round has no warning (ROUND-061)."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS)
    run(world, "r2", BAD_METRICS, on_worse=OnWorse.ROLL_BACK)
    assert "Rolling back to fl/models/global_model_v1" in (world.outcome("r2").message or "")
    assert [each.digest for each in world.versions[1:]] == [
        world.versions[1].digest,
        world.versions[2].digest,
        world.versions[1].digest,
    ]
    run(world, "r3", GOOD_METRICS, on_worse=OnWorse.ROLL_BACK)
    assert world.outcome("r3").worse_than is None


def test_experiment_continues_from_the_good_version_after_a_rollback() -> None:
    """The round after a degraded one trains the good version, then its own result (ROUND-061)."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS)
    order = {"model_uri": world.versions[-1].topic, "on_worse": OnWorse.ROLL_BACK}
    (first,) = deliver_starts(world, start_experiment(world, **order))
    (second,) = deliver_starts(world, finish(world, first.round_id, BAD_METRICS))
    assert second.model_uri == "fl/models/global_model_v1"
    (third,) = deliver_starts(world, finish(world, second.round_id, GOOD_METRICS))
    assert third.model_uri == world.round(second.round_id).outcome.model_topic


def test_newer_version_from_another_publisher_is_not_rolled_back() -> None:
    """A degraded round only warns if another version has been published since (ROUND-061)."""
    world = connected_world()
    run(world, "r1", GOOD_METRICS)
    world.server_away = True
    run(world, "r2", BAD_METRICS, on_worse=OnWorse.ROLL_BACK)
    (sent,) = [each for each in world.effects_of(PublishModel) if each.publish_id == "r2"]
    world.versions += [version(2, sent.digest, "r2"), version(3, "cc" * 32, "other")]
    world.index()
    assert world.outcome("r2").worse_than == 1
    assert not [
        each for each in world.effects_of(PublishModel) if each.publish_id.startswith("rollback")
    ]


def test_a_base_that_is_not_listed_any_more_is_not_compared() -> None:
    """There is no version to roll back to."""
    world = connected_world()
    world.server_away = True
    run(world, "r1", BAD_METRICS, GOOD_METRICS)
    (sent,) = world.effects_of(PublishModel)
    world.versions = [version(1, sent.digest, "r1")]
    world.index()
    assert (world.outcome("r1").model_version, world.outcome("r1").worse_than) == (1, None)


@pytest.mark.parametrize(
    ("before", "now", "count", "is_worse"),
    [
        ({"accuracy": 0.99}, {"accuracy": 0.2}, 300, True),
        ({"accuracy": 99.0}, {"accuracy": 20.0}, 300, True),
        ({"accuracy": 0.25}, {"accuracy": 0.01}, 300, True),
        ({"accuracy": 0.85}, {"accuracy": 0.6}, 300, False),
        ({"accuracy": 1.0}, {"accuracy": 0.5}, 6, False),
        ({"accuracy": 0.9, "loss": 0.1}, {"accuracy": 0.9, "loss": 5.0}, 300, False),
        ({"accuracy": 0.9, "loss": 0.1}, {"accuracy": 0.9, "loss": 11.0}, 300, True),
        ({"accuracy": 0.04, "loss": 2.5}, {"accuracy": 0.18, "loss": 4e10}, 300, True),
        ({"loss": 0.1}, {"loss": 5.0}, 300, True),
        ({"loss": 0.1}, {"loss": 0.5}, 300, False),
        ({"loss": -3.0}, {"loss": 5.0}, 300, False),
        ({"mae": 0.1}, {"mae": 5.0}, 300, False),
        ({}, {"accuracy": 0.1}, 300, False),
    ],
)
def test_degradation_is_a_significant_accuracy_drop_or_tenfold_loss(
    before: Any, now: Any, count: int, is_worse: bool
) -> None:
    """Accuracy must halve or drop by 0.3; loss covers models with no accuracy to lose.

    ROUND-060.
    """
    assert (describe_degradation(before, now, count) is not None) == is_worse


@given(st.floats(), st.floats(), st.integers(0, 10**9))
def test_accuracy_on_any_scale_is_flagged_only_for_a_large_drop(
    before: float, now: float, count: int
) -> None:
    said = describe_degradation({"accuracy": before}, {"accuracy": now}, count)
    assert said is None or not now >= before - min(ACCURACY_DROP_THRESHOLD, before / 2)


def test_no_device_is_called_new_if_the_earlier_outcome_is_gone() -> None:
    world = connected_world()
    world.versions.append(
        version(1, "ab" * 32, "pruned").model_copy(update={"metrics": GOOD_METRICS})
    )
    world.index()
    run(world, "r2", BAD_METRICS, who="b")
    assert world.outcome("r2").worse_than == 1
    assert "earlier results" not in (world.outcome("r2").message or "")
