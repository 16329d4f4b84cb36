"""Decisions that depend on a model's size and type: downloads, resends and disk space."""

from dataclasses import replace

import pytest
from roost.coordinator.core.effects import CancelFetches, FetchUpdate, PublishModel, Tidy
from roost.coordinator.core.events import UpdateFetchFinished, UpdateManifestArrived
from roost.coordinator.core.model.tensor_shapes import BaseModelShapes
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
    world.send_update("a", beyond_bf16=("w",))
    world.deliver_update(replace(world.make_update("b"), beyond_bf16=("v",)))
    assert world.outcome().verdicts == {"a": "not_finite", "b": "accepted", "c": "missing"}


@pytest.mark.parametrize("is_downloading", [False, True])
def test_closing_a_round_cancels_its_downloads(is_downloading: bool) -> None:
    """The downloads would take bandwidth from the next round (ROUND-042)."""
    world = World()
    world.open(k=1)
    if is_downloading:
        manifest = Manifest(owner="a", sha256="ab" * 32, size=1_050_000)
        world.handle(UpdateManifestArrived(world.now, "r", "a", manifest))
    world.send_update("b")
    assert list(world.effects_of(CancelFetches)) == [CancelFetches("r")] * is_downloading


def test_a_large_model_is_not_resent_while_it_is_being_stored() -> None:
    """The first resend of 400 MB comes after 22 s (MODEL-037)."""
    world = world_with_model_of(400_000_000)
    world.open(k=1)
    world.server_away = True
    world.send_update("a")
    world.advance_time(21.0)
    assert (len(world.effects_of(PublishModel)), world.round().outcome.message) == (1, None)
    world.advance_time(2.0)
    assert len(world.effects_of(PublishModel)) == 2


@pytest.mark.parametrize(("size", "kept"), [(10**6, 3), (900 * 10**6, 2), (4 * 10**9, 1)])
def test_files_of_finished_rounds_fit_the_disk_budget(size: int, kept: int) -> None:
    """The oldest files are deleted first, and the last round's files are always retained.

    ROUND-025.
    """
    world = world_with_model_of(size)
    world.open("r1", k=1)
    for round_id in ("r1", "r2", "r3"):
        if round_id != "r1":
            world.start_round(round_id, k=1)
        world.deliver_update(replace(world.make_update("a", round_id), size=size))
    tidy = world.effects_of(Tidy)[-1]
    assert tidy.rounds == ("r3", "r2", "r1")[:kept]
    assert len(tidy.models) == kept


def offer(world: World, round_id: str, sender: str, *, on_demand: bool = True) -> None:
    """Let the manifest of an update of 100 MB arrive."""
    manifest = Manifest(
        owner=sender, sha256="ab" * 32, size=10**8, on_demand=on_demand, retained=not on_demand
    )
    world.handle(UpdateManifestArrived(world.now, round_id, sender, manifest))


def test_on_demand_downloads_have_their_own_limits() -> None:
    """Eight run per round and sixteen in all, next to two from the broker (ROUND-042)."""
    world, senders = world_with_model_of(10**8), "abcdefghij"
    world.open("r1", senders, k=10)
    for round_id in ("r2", "r3"):
        world.start_round(round_id, senders, k=10)
    for round_id in ("r1", "r2", "r3"):
        for sender in senders[:9]:
            offer(world, round_id, sender)
    offer(world, "r3", "j", on_demand=False)
    assert [fetch.round_id for fetch in world.effects_of(FetchUpdate)] == [
        *["r1"] * 8,
        *["r2"] * 8,
        "r3",
    ]
    world.handle(UpdateFetchFinished(world.now, world.effects_of(FetchUpdate)[8]))
    assert [(fetch.round_id, fetch.sender) for fetch in world.effects_of(FetchUpdate)[17:]] == [
        ("r2", "i")
    ]


def test_a_slow_on_demand_download_is_not_started_again() -> None:
    """100 MB may take more than an hour (ROUND-042)."""
    world = world_with_model_of(10**8)
    world.open(timeout_s=7200.0)
    offer(world, "r", "a")
    world.advance_time(3600.0)
    offer(world, "r", "a")
    assert len(world.effects_of(FetchUpdate)) == 1
