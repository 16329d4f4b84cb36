"""The training history that each version's label carries, as a device reads it (MODEL-089)."""

from dataclasses import replace
from typing import Any

import pytest
from roost.coordinator.adapters.model_publisher import _label
from roost.coordinator.core.effects import PublishModel
from roost.coordinator.core.events import RollbackRequested
from roost.coordinator.core.model import ancestry
from roost.protocol.round.formats.model import ModelFormat
from roost.protocol.round.formats.model_label import with_label
from roost.protocol.round.messages import Rollback
from roost.train.weights.ancestry import Ancestry

from tests.coordinator.core.test_experiments import (
    connected_world,
    deliver_starts,
    start_experiment,
)
from tests.coordinator.world import World


def published(effects: list[Any]) -> Ancestry:
    """Return the ancestry of the version that these effects publish."""
    effect = next(effect for effect in effects if isinstance(effect, PublishModel))
    return Ancestry.read(with_label(ModelFormat.SAFETENSORS, {}, _label(effect)), effect.version)


def train(world: World, round_id: str, version: int, fastest: str = "a") -> Ancestry:
    """Complete a round in which only one of two updates counts."""
    uri = f"fl/models/global_model_v{version}"
    world.start_round(round_id, "ab", 1, model_uri=uri)
    return published(
        world.deliver_update(replace(world.make_update(fastest, round_id), base_model_uri=uri))
    )


def test_rounds_are_counted_from_version_0_through_restarts_and_rollbacks() -> None:
    """Version numbers only grow."""
    world = connected_world()
    rounds = [("e:0001", 0), ("e:0002", 1), ("f:0001", 0), ("f:0002", 3), ("g", 2)]
    assert [train(world, *round_).rounds for round_ in rounds] == [1, 2, 1, 2, 3]
    assert published(world.handle(RollbackRequested(world.now, Rollback(version=3)))).rounds == 1
    last = train(world, "h", 6)
    assert (last.rounds, last.root, last.runs) == (2, "f:0001", (("f:0001", 1), ("h", 1)))


def test_a_straggler_is_listed_until_one_of_its_updates_counts() -> None:
    """It may be sampled again many rounds later."""
    world, stamp = connected_world(), Ancestry().stamp("e:0001")
    train(world, "e:0001", 0)
    second = train(world, "e:0002", 1)
    assert [second.includes(stamp, device) for device in "ab"] == [True, False]
    assert len(train(world, "e:0003", 2, "b").uncounted) == 1


def test_records_are_deleted_with_their_versions() -> None:
    world = connected_world()
    train(world, "e:0001", 0)
    world.versions[1] = world.versions[1].model_copy(update={"topic": "fl/models/other_v1"})
    train(world, "f:0001", 0)
    assert list(world.states.all(ancestry.KIND)) == ["fl/models/global_model_v2"]


def test_a_long_history_is_bounded_and_still_includes_its_first_round() -> None:
    """Client state does not expire."""
    history = ancestry.Ancestry()
    for number in range(1000):
        history = history.extended(f"r{number}", "a", [("b", f"r{number}")])
    assert len(history.encode()) < 11_000
    read = Ancestry.read({"roost_ancestry": history.encode()}, 1000)
    assert read.includes(Ancestry().stamp("r0"), "a")
    assert not read.includes(Ancestry().stamp("other"), "a")


@pytest.mark.parametrize("options", [{}, {"max_staleness": 1}])
def test_fresh_experiments_with_one_seed_sample_the_same_devices(options: dict[str, Any]) -> None:
    """The seed alone decides the sample; without a seed, the experiment's id does (EXP-007)."""

    def sample(experiment_id: str, **hyperparams: int) -> tuple[str, ...]:
        world, devices = connected_world(), tuple("abcdefghijkl")
        world.announce(*devices)
        effects = start_experiment(
            world,
            experiment_id=experiment_id,
            participants=devices,
            participants_per_round=4,
            hyperparams=hyperparams,
            **options,
        )
        return deliver_starts(world, effects)[0].participants

    assert sample("e", seed=1) == sample("f", seed=1) != sample("e", seed=2)
    assert sample("e") != sample("f")
