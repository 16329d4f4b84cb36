"""From the average to the outcome; on the coordinator's core."""

from dataclasses import replace
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.coordinator.core.effects import Average, DropOutgoing, PublishModel, Tidy
from roost.coordinator.core.events import AggregationSucceeded, ModelIndexReceived
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.model.state import OwnedModel
from roost.protocol.round.formats.model_label import ModelLabel
from roost.protocol.round.messages import ModelIndex, RoundStatus
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import BASE, DIGEST, World, version


def published(effects: list[Any], topic: str) -> list[Publish]:
    """Return what was published on a topic."""
    return [each for each in effects if isinstance(each, Publish) and each.topic == topic]


def test_round_with_quorum_aggregates_publishes_and_completes() -> None:
    """Two of three updates yield a version and a full outcome (ROUND-015, ROUND-031, ROUND-030)."""
    world = World()
    world.open(k=2)
    assert world.state().state is RoundStatus.OPEN
    world.send_update("c")
    assert (world.state().updates, world.state().missing) == (1, ("a", "b"))
    world.send_update("a")
    (average,) = world.effects_of(Average)
    assert [world.spools[each.spool] for each in average.updates] == ["a", "c"]
    assert average.base_digest == DIGEST
    (sent,) = world.effects_of(PublishModel)
    assert (sent.version, sent.parent, sent.publish_id, sent.name) == (1, 0, "r", "global_model")
    outcome = world.outcome()
    assert outcome.outcome is RoundStatus.COMPLETED
    assert (outcome.model_version, outcome.model_topic) == (1, "fl/models/global_model_v1")
    assert outcome.model_digest == world.versions[1].digest
    assert (outcome.updates, outcome.samples, outcome.base_model) == (2, 20, BASE)
    assert outcome.verdicts == {"a": "accepted", "b": "missing", "c": "accepted"}
    assert list(outcome.verdicts) == ["a", "b", "c"]
    assert "round.completed" in world.notes()
    assert DropOutgoing("r") in world.effects


def test_metrics_are_sample_weighted_over_the_reporting_devices() -> None:
    """Each metric is averaged only over the updates that contain it (ROUND-021)."""
    world = World()
    world.open(k=2)
    one, two = world.make_update("a"), world.make_update("b")
    world.deliver_update(replace(one, num_samples=10, metrics={"loss": 1.0, "own": 5.0}))
    world.deliver_update(replace(two, num_samples=30, metrics={"loss": 2.0}))
    assert world.outcome().metrics == {"loss": 1.75, "own": 5.0}


def test_only_the_256_most_heavily_weighted_metrics_are_published() -> None:
    """A round holds at most 256 metrics, and a model label 64 (ROUND-021)."""
    world = World()
    world.open(k=2)
    one, two = world.make_update("a"), world.make_update("b")
    ours = {f"ours{number:02d}": 1.0 for number in range(256)}
    theirs = {f"theirs{number:02d}": 1.0 for number in range(255)} | {"ours00": 2.0}
    world.deliver_update(replace(one, num_samples=10, metrics=ours))
    world.deliver_update(replace(two, num_samples=30, metrics=theirs))
    kept = {"ours00": 1.75} | dict.fromkeys(list(theirs)[:255], 1.0)
    assert world.outcome().metrics == kept
    (sent,) = world.effects_of(PublishModel)
    assert ModelLabel(metrics=dict(sent.metrics)).metrics == dict(sorted(kept.items())[:64])


def test_completion_waits_for_a_matching_index_on_the_current_connection() -> None:
    """An index with another digest, or a mere reconnect, does not complete a round (ROUND-031)."""
    world = World(server_away=True)
    world.open(k=1)
    world.send_update("a")
    assert world.round().status is RoundStatus.PUBLISHING
    (sent,) = world.effects_of(PublishModel)
    world.versions.append(version(1, "ff" * 32, "r"))
    world.index()
    assert world.round().status is RoundStatus.PUBLISHING
    world.versions[1] = version(1, sent.digest, "r")
    world.disconnect()
    world.advance_time(1.0)
    assert world.round().status is RoundStatus.PUBLISHING
    world.connect()
    assert world.round().status is RoundStatus.PUBLISHING
    world.index()
    assert world.outcome().outcome is RoundStatus.COMPLETED


def test_round_completes_after_a_day_long_model_server_outage() -> None:
    """Regression: the backoff delay overflowed after a thousand retries (MODEL-037)."""
    world = World(server_away=True)
    world.open(k=1)
    world.send_update("a")
    world.advance_time(86_400.0)
    world.server_away = False
    world.advance_time(30.0)
    assert world.outcome().outcome is RoundStatus.COMPLETED


def test_model_is_resent_with_backoff_until_indexed() -> None:
    """The pause doubles up to 30 s, and the state names the missing model server (MODEL-037)."""
    world = World(server_away=True)
    world.open(k=1)
    world.send_update("a")
    begin, times = world.now, []
    for _ in range(200):
        count = len(world.effects_of(PublishModel))
        world.advance_time(1.0)
        times += [world.now - begin] * (len(world.effects_of(PublishModel)) - count)
    assert times == [2, 6, 14, 30, 60, 90, 120, 150, 180]
    assert {each.version for each in world.effects_of(PublishModel)} == {1}
    assert world.state().state is RoundStatus.PUBLISHING
    assert "model server" in (world.state().message or "")
    world.server_away = False
    world.serve(world.effects_of(PublishModel)[-1])
    assert (world.outcome().model_version, world.outcome().message) == (1, None)


def test_model_is_not_published_without_a_current_index() -> None:
    """The version number comes from the current connection's index (MODEL-037)."""
    world = World()
    world.open(k=1)
    world.answers = False
    world.send_update("a")
    world.disconnect()
    world.handle(AggregationSucceeded(world.now, "r", "ab" * 32))
    assert world.round().status is RoundStatus.PUBLISHING
    assert not world.effects_of(PublishModel)
    world.advance_time(40.0)
    assert not world.effects_of(PublishModel)
    world.connect()
    world.handle(ModelIndexReceived(world.now, ModelIndex()))
    assert not world.effects_of(PublishModel), "an index without the model has no next number"
    world.index()
    assert [each.version for each in world.effects_of(PublishModel)] == [1]


def test_task_events_before_the_index_do_not_delay_the_model_resend() -> None:
    """After a reconnect, the model is sent again at its original time (MODEL-037)."""
    world = World(server_away=True)
    world.open(k=1)
    world.send_update("a")
    world.disconnect()
    world.connect()
    world.task("a", TaskStatus.SUCCEEDED)
    world.index()
    assert len(world.effects_of(PublishModel)) == 1
    world.advance_time(2.0)
    assert len(world.effects_of(PublishModel)) == 2


def test_overdue_model_resend_happens_when_the_index_arrives() -> None:
    """A resend that fell due while disconnected follows the next index at once (MODEL-037)."""
    world = World(server_away=True)
    world.open(k=1)
    world.send_update("a")
    world.disconnect()
    world.advance_time(20.0)
    assert len(world.effects_of(PublishModel)) == 1
    world.connect()
    world.index()
    assert [each.version for each in world.effects_of(PublishModel)] == [1, 1]


def test_taken_version_number_is_replaced_by_the_next() -> None:
    """Versions stay monotonic, and one round makes one version (MODEL-037)."""
    world = World(server_away=True)
    world.open(k=1)
    world.send_update("a")
    world.versions.append(version(1, "cd" * 32, "somebody"))
    world.index()
    assert [each.version for each in world.effects_of(PublishModel)] == [1, 2]
    world.server_away = False
    world.serve(world.effects_of(PublishModel)[-1])
    assert (world.outcome().model_version, len(world.versions)) == (2, 3)


def test_concurrent_rounds_publish_distinct_version_numbers() -> None:
    """Two rounds on one base get versions 1 and 2 before either is indexed (ROUND-035)."""
    world = World(server_away=True)
    world.open("r", k=1)
    world.start_round("s", ("a", "b"), 1)
    world.send_update("a", "r")
    world.send_update("b", "s")
    one, two = world.effects_of(PublishModel)
    assert (one.version, two.version) == (1, 2)
    assert one.parent == two.parent == 0
    world.server_away = False
    world.serve(one)
    world.serve(two)
    assert [world.outcome(each).model_version for each in "rs"] == [1, 2]


def test_models_are_not_cleaned_up_while_another_round_aggregates() -> None:
    world = World()
    world.open("r", k=1)
    world.start_round("s", ("a", "b"), 1)
    world.answers = False
    world.send_update("b", "s")
    world.answers = True
    world.send_update("a", "r")
    assert world.round("r").status is RoundStatus.COMPLETED
    assert world.effects_of(Tidy)[-1].models is None
    world.handle(AggregationSucceeded(world.now, "s", "ab" * 32))
    models = world.effects_of(Tidy)[-1].models
    assert models is not None
    assert "ab" * 32 in models


def test_round_state_expires_only_after_the_round_finishes() -> None:
    """Retained messages get an expiry only once the round has ended (ROUND-034)."""
    world = World(keep=RetentionLimits(expiry_s=77.0))
    made = world.open(k=1)
    assert {each.expiry_s for each in published(made, "fl/rounds/r/state")} == {None}
    made = world.send_update("a")
    assert published(made, "fl/rounds/r/state")[-1].expiry_s == 77.0
    assert published(made, "fl/rounds/r/complete")[-1].expiry_s == 77.0


def test_coordinator_state_lists_only_open_rounds() -> None:
    world = World()
    assert world.status().open_rounds == ()
    world.open(k=1)
    assert world.status().open_rounds == ("r",)
    world.send_update("a")
    assert world.status().open_rounds == ()


def test_outcome_duration_is_capped_at_a_week() -> None:
    """An outcome with a longer duration could not be published."""
    world = World(server_away=True)
    world.open(k=1)
    world.send_update("a")
    world.now += 700_000.0
    world.server_away = False
    world.serve(world.effects_of(PublishModel)[0])
    assert world.outcome().duration_s == 604_800.0


@pytest.mark.parametrize("old", ["initial", "r-7"])
def test_round_id_that_already_produced_a_version_fails_as_reused(old: str) -> None:
    """A publish_id can become only one version (MODEL-031, ROUND-003)."""
    world = World()
    world.versions.append(version(1, "cd" * 32, "r-7"))
    world.connect()
    world.announce("a")
    world.index()
    world.states.put(("lineage", "global_model"), OwnedModel(1))
    world.start_round(old, "a", k=1)
    world.send_update("a", old)
    world.advance_time(100.0)
    assert world.outcome(old).reason == "round_reused"
    assert f"'{old}' already produced fl/models/global_model_v" in str(world.outcome(old).message)


def test_unpublishable_model_does_not_block_other_rounds() -> None:
    """The model file may be lost, so its version number is eventually released (ROUND-035)."""
    world = World(server_away=True)
    world.open("lost", k=1)
    world.send_update("a", "lost")
    world.start_round("good", k=1)
    world.send_update("a", "good")
    for _ in range(40):
        for sent in world.effects_of(PublishModel):
            if sent.publish_id == "good":
                world.serve(sent)
        world.advance_time(3.0)
    assert world.outcome("good").model_version == 1
    assert world.round("lost").publication.version == 2
