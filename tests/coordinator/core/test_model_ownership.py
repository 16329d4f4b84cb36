"""Whose versions they are: a coordinator whose state is gone asks before it goes on."""

from dataclasses import replace
from typing import Any

import pytest
from roost.chassis.core import DeadLettered
from roost.chassis.effects import Publish
from roost.coordinator.core.effects import PublishModel
from roost.coordinator.core.events import (
    ExperimentRequested,
    ModelAdoptionRequested,
    RollbackRequested,
)
from roost.coordinator.core.external_state import RetentionLimits
from roost.protocol.round.messages import (
    Adopt,
    ExperimentStart,
    ExperimentStatus,
    ModelIndex,
    ModelLine,
    Rollback,
    RoundStart,
    RoundStatus,
)

from tests.coordinator.world import IMAGE, World, sha, version

VERSION_7_TOPIC = "fl/models/global_model_v7"


def world_without_state() -> World:
    """Return a new coordinator's world, in which the index knows versions 0 to 7."""
    world = World()
    world.versions += [version(each, f"{each:02d}" * 32, f"r-{each}") for each in range(1, 8)]
    world.connect()
    world.announce("a", "b", "c")
    world.index()
    return world


def adopt(world: World, number: int = 7, name: str = "global_model") -> list[Any]:
    """Request that training continue from a version."""
    return world.handle(ModelAdoptionRequested(world.now, Adopt(name=name, version=number)))


def test_round_fails_with_unknown_lineage_after_coordinator_state_loss() -> None:
    """No version of an unknown model trains, and the error suggests adopting it (MODEL-045)."""
    world = world_without_state()
    assert world.status().unadopted == ("global_model",)
    world.start_round(model_uri=VERSION_7_TOPIC)
    outcome = world.outcome()
    assert (outcome.outcome, outcome.reason) == (RoundStatus.FAILED, "unknown_lineage")
    assert outcome.message == (
        "global_model is at version 7, produced by rounds unknown to this coordinator: its "
        "state was lost, or the model belongs to another coordinator. Continue from it with `roost "
        "model "
        "adopt NAME`, or create a new model with `roost model init --model NEW`."
    )
    assert outcome.verdicts == dict.fromkeys("abc", "not_asked")
    world.start_round("old", model_uri="fl/models/global_model_v0")
    assert world.outcome("old").reason == "unknown_lineage", "an old version is no way round it"
    assert not world.effects_of(PublishModel)


def test_reusing_an_old_round_id_does_not_adopt_the_model() -> None:
    """A round with the id of the model's last round fails, as do later rounds (MODEL-045)."""
    world = world_without_state()
    world.start_round("r-7", model_uri="fl/models/global_model_v6")
    assert world.outcome("r-7").reason == "unknown_lineage"
    world.index()
    assert world.status().unadopted == ("global_model",)
    world.start_round("new", model_uri=VERSION_7_TOPIC)
    assert world.outcome("new").reason == "unknown_lineage"


def test_lineage_check_waits_for_the_first_index() -> None:
    """A round on an unknown model fails only once the first index has arrived (MODEL-045)."""
    world = world_without_state()
    early = World(versions=world.versions)
    early.start_round(model_uri=VERSION_7_TOPIC)
    early.connect()
    early.announce("a", "b", "c")
    assert early.round().status is RoundStatus.PREPARING
    early.index()
    assert early.outcome().reason == "unknown_lineage"


def test_adopted_model_continues_from_its_latest_version() -> None:
    """After adoption a round adds the next version; a second adoption is harmless (MODEL-046)."""
    world = world_without_state()
    before = world.versions[7]
    assert "model.adopted" in world.notes(adopt(world))
    assert world.status().unadopted == ()
    world.start_round(model_uri=VERSION_7_TOPIC, k=1)
    world.deliver_update(replace(world.make_update("a"), base_model_uri=VERSION_7_TOPIC))
    assert (world.outcome().model_version, world.versions[8].publish_id) == (8, "r")
    assert world.versions[7] == before
    assert world.notes(adopt(world, 8)) == ["model.known"]


@pytest.mark.parametrize(
    ("number", "name", "says"),
    [
        (6, "global_model", "its latest version is 7"),
        (8, "global_model", "its latest version is 7"),
        (7, "nobodys", "no such model"),
    ],
)
def test_only_the_latest_indexed_version_can_be_adopted(number: int, name: str, says: str) -> None:
    """The requester must have seen the version being adopted (MODEL-046)."""
    world = world_without_state()
    adopt(world, number, name)
    assert world.status().refusals == {"unknown_version": 1}
    assert says in (world.status().last_refusal or "")
    assert world.status().unadopted == ("global_model",)


def test_adoption_is_rejected_without_a_current_index() -> None:
    """A disconnected coordinator cannot adopt a model, and names the missing index (MODEL-046)."""
    world = world_without_state()
    world.disconnect()
    adopt(world)
    assert "index has not arrived" in (world.status().last_refusal or "")


def test_requests_wait_for_the_index_after_a_connect() -> None:
    """Regression: a request that overtook the index was rejected as `unknown_version`.

    MODEL-047.
    """
    world = world_without_state()
    world.disconnect()
    world.connect()
    adopt(world)
    world.handle(RollbackRequested(world.now + 0.01, Rollback(version=3)))
    world.restart()
    world.advance_time(1)
    world.connect()
    world.index()
    notes = world.notes(world.advance_time(10))
    assert {"model.adopted", "rollback.started"} <= {*notes}
    assert not world.status().refusals


def test_a_request_is_rejected_if_no_index_arrives() -> None:
    """The wait ends once the retained messages should have arrived (MODEL-047)."""
    world = world_without_state()
    world.disconnect()
    world.connect()
    adopt(world)
    assert not world.status().refusals
    world.advance_time(10)
    assert "index has not arrived" in (world.status().last_refusal or "")


def test_new_model_needs_no_adoption() -> None:
    """A model at version 0 trains, even while another model awaits adoption (MODEL-045)."""
    world = world_without_state()
    lines = dict(world.current_index().models)
    lines["anew"] = ModelLine(latest=0, versions=(version(0, name="anew"),))
    world.deliver_index(ModelIndex(models=lines))
    assert world.status().unadopted == ("global_model",)
    world.start_round(model_uri="fl/models/anew_v0", k=1)
    assert world.round().status is RoundStatus.OPEN


def test_model_seen_at_version_0_needs_no_adoption_for_later_versions() -> None:
    """A version that a user adds to a known model can be trained at once (MODEL-045)."""
    world = World()
    world.connect()
    world.announce("a", "b", "c")
    world.index()
    world.versions.append(version(1, "cd" * 32, "by-hand"))
    world.index()
    world.start_round(model_uri="fl/models/global_model_v1")
    assert world.round().status is RoundStatus.OPEN


@pytest.mark.parametrize("rounds", [1, 100])
def test_model_trained_by_this_coordinator_needs_no_lineage_record(rounds: int) -> None:
    """State from earlier releases has rounds or round ids, but no lineage records (MODEL-045)."""
    world = World(keep=RetentionLimits(rounds=rounds))
    world.open("r-1", k=1)
    world.send_update("a", "r-1")
    world.start_round("r-2", k=1)
    world.send_update("a", "r-2")
    world.states.put(("lineage", "global_model"), None)
    world.index()
    world.start_round("s", model_uri="fl/models/global_model_v2")
    assert world.round("s").status is RoundStatus.OPEN


def test_a_rollback_of_an_unknown_lineage_is_refused() -> None:
    """A rollback would assign a new version number (MODEL-045)."""
    world = world_without_state()
    world.handle(RollbackRequested(world.now, Rollback(version=3)))
    assert world.status().refusals == {"unknown_lineage": 1}
    assert not world.effects_of(PublishModel)
    adopt(world)
    world.handle(RollbackRequested(world.now, Rollback(version=3)))
    assert world.versions[8].digest == world.versions[3].digest


def test_an_experiment_on_an_unknown_lineage_fails_with_its_first_round() -> None:
    """The experiment's message repeats the round's `unknown_lineage` error (MODEL-045)."""
    world = world_without_state()
    order = ExperimentStart(
        experiment_id="e",
        rounds=2,
        model_uri=VERSION_7_TOPIC,
        task_wasm_image=IMAGE,
        participants=("a",),
        k_of_n=1,
    )
    payload = order.encode().decode()
    made = world.handle(ExperimentRequested(world.now, order, payload, sha(payload)))
    (start,) = [
        each for each in made if isinstance(each, Publish) and each.topic == "fl/rounds/start"
    ]
    world.submit_start(RoundStart.decode(start.payload))
    assert world.experiment("e").state is ExperimentStatus.FAILED
    why = world.outcome("e:0001").message
    assert world.experiment("e").message == f"round e:0001: failed, unknown_lineage: {why}"


def test_dead_lettered_message_is_reported_in_the_coordinator_state() -> None:
    """A message that crashed its handler is counted and described as a bug (WIRE-030)."""
    world = World()
    world.handle(DeadLettered(world.now, "topic=fml/updates: KeyError()"))
    assert world.status().refusals == {"set_aside": 1}
    assert "set_aside (106): topic=fml/updates: KeyError(). This is a bug" in str(
        world.status().last_refusal
    )
