"""The coordinator's part in retaining chunks for released devices, and in deleting models."""

import pytest
from roost.coordinator.core.effects import DropOutgoing, PublishModel, Tidy
from roost.coordinator.core.events import PropletPresenceReceived, RollbackRequested
from roost.coordinator.core.external_state import PropletCapabilities
from roost.protocol.round.messages import ModelAction, ModelIndex, ModelRequestOutcome, Rollback

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import BASE, World, version

QUANTIZED_TOPIC = "fl/models/I8/global_model_v0"


def fleet(released: str, size: int = 2_000_000) -> World:
    """Return a world with devices a, b, c and x, of which `released` cannot request models."""
    world = Fleet()
    world.versions = [world.versions[0].model_copy(update={"size": size})]
    world.connect()
    for name in "abcx":
        capabilities = PropletCapabilities(needs_retained_chunks=name in released)
        world.handle(PropletPresenceReceived(world.now, name, capabilities=capabilities))
    world.index()
    world.advance_time(2.0)
    return world


@pytest.mark.parametrize(
    ("released", "size", "model_uri", "expected"),
    [
        ("x", 2_000_000, BASE, ()),
        ("b", 2_000_000, BASE, (BASE,)),
        ("b", 8_000_000, QUANTIZED_TOPIC, (QUANTIZED_TOPIC,)),
        ("b", 1_000_000, BASE, ()),
    ],
)
def test_round_retains_the_model_for_devices_that_cannot_request_it(
    released: str, size: int, model_uri: str, expected: tuple[str, ...]
) -> None:
    """Only invited devices count, and only models that are not inline (MODEL-062)."""
    world = fleet(released, size)
    world.start_round(model_uri=model_uri, update_type="I8")
    assert world.state().retain_models == expected


def test_model_is_retained_for_a_reserve_only_once_invited() -> None:
    """A reserve without `transfer` needs the model retained only once it is called (MODEL-062)."""
    world = fleet("x")
    world.start_round("r", "abc", 3, reserve=("x",))
    assert world.state().retain_models == ()
    world.advance_time(31.0)
    assert world.state().retain_models == (BASE,)


def test_a_deletion_frees_the_files_of_the_models_rounds() -> None:
    """It happens once per deletion, and not for rejected or other requests (MODEL-073)."""
    world = fleet("")
    world.start_round()
    world.send_update("a")
    world.send_update("b")
    assert world.effects_of(Tidy)[-1].rounds == ("r",)

    def report(action: ModelAction, versions: int) -> list[Tidy]:
        outcome = ModelRequestOutcome(request_id="q", action=action, name="m", versions=versions)
        effects = world.deliver_index(ModelIndex(requests=(outcome,)))
        return [effect for effect in effects if isinstance(effect, Tidy)]

    assert report(ModelAction.RETAIN, 1) == report(ModelAction.DELETE, 0) == []
    (tidy,) = report(ModelAction.DELETE, 2)
    assert (tidy.rounds, tidy.models, tidy.states) == ((), (), ())
    assert report(ModelAction.DELETE, 2) == []


def roll_back_trained_model(world: World) -> None:
    """Give the model a version 1, and request a rollback to version 0 without an id."""
    world.versions = [version(0), version(1, "ab" * 32, "trained")]
    world.index()
    world.handle(RollbackRequested(world.now, Rollback(version=0)))


@pytest.mark.parametrize("is_reused", [False, True])
def test_deleting_a_model_cancels_its_rollback(*, is_reused: bool) -> None:
    """The old tensors must not become version 1 of a new model with that name (MODEL-073)."""
    world = fleet("")
    world.server_away = True
    roll_back_trained_model(world)
    (sent,) = world.effects_of(PublishModel)
    world.versions = [version(0, "cd" * 32)] * is_reused
    outcome = ModelRequestOutcome(request_id="q", action="delete", name="global_model", versions=2)
    other = outcome.model_copy(update={"name": "other"})
    assert world.states.all("rollback")
    world.deliver_index(world.current_index().model_copy(update={"requests": (other, outcome)}))
    world.versions = [version(0, "cd" * 32)]
    world.index()
    world.advance_time(60.0)
    assert world.effects_of(PublishModel) == [sent]
    assert DropOutgoing(sent.publish_id) in world.effects_of(DropOutgoing)
    assert "it was deleted" in str(world.status().last_refusal)


def test_deleting_another_version_does_not_cancel_a_rollback() -> None:
    """The version to restore is still listed (MODEL-073)."""
    world = fleet("")
    world.server_away = True
    roll_back_trained_model(world)
    outcome = ModelRequestOutcome(request_id="q", action="delete", name="global_model", versions=1)
    world.deliver_index(world.current_index().model_copy(update={"requests": (outcome,)}))
    assert world.states.all("rollback")


def test_a_new_model_can_repeat_the_rollback_of_a_deleted_one() -> None:
    """Automatic rollbacks have no id, and the one derived for them recurs (MODEL-040)."""
    world = fleet("")
    for _ in range(2):
        roll_back_trained_model(world)
        assert [entry.digest for entry in world.versions[2:]] == [version(0).digest]


def test_the_strategy_state_of_a_latest_version_is_exempt_from_the_size_limit() -> None:
    """Another model's rounds must not reset the momentum of a waiting experiment (ROUND-071)."""
    world = fleet("")
    outcome = ModelRequestOutcome(request_id="q", action="delete", name="other", versions=1)
    world.deliver_index(world.current_index().model_copy(update={"requests": (outcome,)}))
    assert world.effects_of(Tidy)[-1].latest == (world.versions[-1].digest,)


def deletion_index(world: World) -> ModelIndex:
    """Return the current index, with the outcome of a deletion."""
    outcome = ModelRequestOutcome(request_id="q", action="delete", name="global_model", versions=1)
    return world.current_index().model_copy(update={"requests": (outcome,)})


@pytest.mark.parametrize("is_reused", [False, True])
@pytest.mark.parametrize(("senders", "status"), [("", "open"), ("ab", "publishing")])
def test_a_round_fails_if_its_base_model_was_deleted(
    senders: str, status: str, *, is_reused: bool
) -> None:
    """The model server may delete a model before it knows of a new round (MODEL-073)."""
    world = fleet("")
    world.server_away = True
    world.start_round()
    for sender in senders:
        world.send_update(sender)
    assert world.state().state == status
    sent = world.effects_of(PublishModel)
    world.versions = [version(0, "cd" * 32)] * is_reused
    world.deliver_index(deletion_index(world))
    assert world.outcome().reason == "unknown_model"
    assert f"{BASE} was deleted" in str(world.outcome().message)
    assert "publish/r" not in world.timers
    assert (DropOutgoing("r") in world.effects_of(DropOutgoing)) == bool(senders)
    world.versions = [version(0, "cd" * 32)]
    world.index()
    world.advance_time(60.0)
    assert world.effects_of(PublishModel) == sent


def test_a_round_survives_other_deletions_and_an_index_without_its_model() -> None:
    """A model server that lost its state may get it back (MODEL-073)."""
    world = fleet("")
    world.start_round()
    world.deliver_index(deletion_index(world))
    world.deliver_index(ModelIndex())
    assert world.state().state == "open"


def test_a_round_survives_the_deletion_of_another_model() -> None:
    world = fleet("")
    world.start_round()
    other = ModelRequestOutcome(request_id="q", action=ModelAction.DELETE, name="m", versions=1)
    world.deliver_index(ModelIndex(requests=(other,)))
    assert world.state().state == "open"
