"""The best version and the notice of a classifier that predicts only the majority class."""

from dataclasses import replace

import pytest
from roost.coordinator.core.effects import Average, FetchModel
from roost.coordinator.core.events import RollbackRequested
from roost.protocol.round.messages import Rollback

from tests.coordinator.core.test_pooling import run_experiment
from tests.coordinator.world import World, version

LOSSES = [0.7, 0.10, 0.08, 0.09]


def finish(share, accuracies=None, extra=None, **fields):
    def reply(version, _):
        accuracy = accuracies[version] if accuracies else max(share, 1 - share)
        means = {"accuracy": accuracy, "loss": LOSSES[version], "positive_label_share": share}
        return means | (extra or {}), {}

    return run_experiment(reply, rounds=3, **fields).experiment("e")


def advice(state):
    return [notice.text for notice in state.notices if notice.code == "majority_class"]


@pytest.mark.parametrize("share", [0.02, 0.98])
def test_a_rare_outcome_is_ranked_by_loss(share):
    """EXP-028. One lucky row does not decide."""
    result = finish(share, [0.5, 0.99, 0.98, 0.98]).result
    assert (result.objective, result.best.round) == ("min:loss", 2)


@pytest.mark.parametrize("fields", [{"objective": "max:accuracy"}, {"until": {"target": 0.999}}])
def test_a_requested_accuracy_stays_the_objective(fields):
    result = finish(0.02, [0.5, 0.99, 0.98, 0.98], **fields).result
    assert (result.objective, result.best.round) == ("max:accuracy", 1)


def test_the_loss_breaks_ties_at_the_majority_share():
    result = finish(0.25).result
    assert (result.objective, result.best.round) == ("max:accuracy", 2)
    assert finish(0.25, [0.9] * 4).result.best.round == 3


def test_a_model_that_predicts_only_the_majority_class_gets_advice():
    """NOTICE-007."""
    (text,) = advice(finish(0.02, extra={"mean_probability": 0.02}))
    assert "only the majority class (0.98)" in text
    assert "--threshold 0.02`" in text
    (text,) = advice(finish(0.02))
    assert "configure" not in text
    assert not advice(finish(0.02, [0.99] * 4))


def test_a_configured_version_is_not_confused_with_its_cached_source():
    """MODEL-122. Both have the same tensors, but only one has the threshold."""
    world = World()
    world.connect()
    world.index()
    configured = version(1, publish_id="configure-1").model_copy(update={"sha256": "22" * 32})
    world.versions.append(configured)
    world.open(model_uri=configured.topic)
    for name in "ab":
        world.deliver_update(replace(world.make_update(name), base_model_uri=configured.topic))
    assert world.effects_of(Average)[-1].base_sha256 == configured.sha256
    world.handle(RollbackRequested(world.now, Rollback(version=1)))
    assert world.effects_of(FetchModel)[-1].sha256 == configured.sha256
