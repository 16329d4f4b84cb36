"""Decisions that depend on a model's size and type: downloads, resends and disk space."""

from dataclasses import replace

import pytest
from roost.coordinator.core.effects import CancelFetches, PublishModel, Tidy
from roost.coordinator.core.events import UpdateManifestArrived
from roost.coordinator.core.tensor_shapes import BaseModelShapes
from roost.wire.blob import Manifest

from tests.coordinator.world import TENSORS, World, version


def world_with_model_of(size: int) -> World:
    """Return a world whose base model has this many bytes."""
    world = World()
    world.versions = [version(0).model_copy(update={"size": size})]
    return world


def test_an_update_that_overflows_a_bf16_tensor_is_rejected() -> None:
    """Large values are fine in tensors of wider types (UPDATE-007)."""
    world = World()
    world.open(k=1)
    world.states.put(("shapes", "r"), BaseModelShapes(TENSORS, ("w",)))
    world.arrive("a", beyond_bf16=("w",))
    world.happen_update(replace(world.arrival("b"), beyond_bf16=("v",)))
    assert world.outcome().verdicts == {"a": "not_finite", "b": "accepted", "c": "missing"}


@pytest.mark.parametrize("is_downloading", [False, True])
def test_closing_a_round_cancels_its_downloads(is_downloading: bool) -> None:
    """They would take bandwidth from the next round (ROUND-042)."""
    world = World()
    world.open(k=1)
    if is_downloading:
        manifest = Manifest(owner="a", sha256="ab" * 32, size=1_050_000)
        world.happen(UpdateManifestArrived(world.now, "r", "a", manifest))
    world.arrive("b")
    assert list(world.of(CancelFetches)) == [CancelFetches("r")] * is_downloading


def test_a_large_model_is_not_resent_while_it_is_being_stored() -> None:
    """The first resend of 400 MB comes after 22 s (MODEL-037)."""
    world = world_with_model_of(400_000_000)
    world.open(k=1)
    world.server_away = True
    world.arrive("a")
    world.pass_time(21.0)
    assert (len(world.of(PublishModel)), world.round().message) == (1, None)
    world.pass_time(2.0)
    assert len(world.of(PublishModel)) == 2


@pytest.mark.parametrize(("size", "kept"), [(10**6, 3), (900 * 10**6, 2), (4 * 10**9, 1)])
def test_files_of_finished_rounds_fit_the_disk_budget(size: int, kept: int) -> None:
    """The oldest go first, and the last round's always stay (ROUND-025)."""
    world = world_with_model_of(size)
    world.open("r1", k=1)
    for round_id in ("r1", "r2", "r3"):
        if round_id != "r1":
            world.order(round_id, k=1)
        world.happen_update(replace(world.arrival("a", round_id), size=size))
    tidy = world.of(Tidy)[-1]
    assert tidy.rounds == ("r3", "r2", "r1")[:kept]
    assert len(tidy.models) == kept
