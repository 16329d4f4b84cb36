"""The bytes that travel for a round, as its outcome tells them."""

from dataclasses import replace

from roost.coordinator.core.events import BaseModelRead, PropletPresenceReceived
from roost.coordinator.core.external_state import PropletCapabilities
from roost.protocol.round.formats.frozen_ranges import FrozenPart
from roost.protocol.round.topics import quantized_topic

from tests.coordinator.world import BASE, SHAPES, TENSORS, World

from .test_fedbuff import AsyncExperiment

MODEL_BYTES = 1000  # bytes of each version in the world's index


def connected_world() -> World:
    """Return a world that is connected and knows a, b, c and version 0."""
    world = World()
    world.connect()
    world.announce("a", "b", "c")
    world.index()
    return world


def test_traffic_counts_a_model_download_for_every_online_participant() -> None:
    world = connected_world()
    world.handle(PropletPresenceReceived(world.now, "c", offline=True))
    world.start_round("r", ("a", "b", "c"), 1)
    world.deliver_update(replace(world.make_update("a"), size=300))
    assert world.outcome("r").traffic == 2 * MODEL_BYTES + 300


def test_quantized_model_counts_a_quarter_of_the_bytes() -> None:
    world = connected_world()
    world.start_round("r", ("a",), 1, model_uri=quantized_topic(BASE), update_type="I8")
    world.deliver_update(replace(world.make_update("a"), size=300))
    assert world.outcome("r").traffic == MODEL_BYTES // 4 + 300


def test_round_that_never_opened_has_no_traffic() -> None:
    world = connected_world()
    world.start_round("r", ("a", "nobody"), 3)
    assert world.outcome("r").traffic == 0


def test_straggler_model_download_is_not_counted_twice() -> None:
    run = AsyncExperiment()
    run.send_update("a", 1, size=10)
    run.send_update("b", 1, size=20)
    assert run.world.outcome("e:0001").traffic == 4 * MODEL_BYTES + 30
    assert run.next_round() == ("a", "b")
    run.send_update("c", 1, size=40)
    run.send_update("a", 2, size=80)
    assert run.world.outcome("e:0002").traffic == 2 * MODEL_BYTES + 120


def test_frozen_part_counts_as_cached_once_a_device_has_used_it() -> None:
    """A frozen part is cached per device and digest, unless it is too large (MODEL-066).

    Device c runs a release without the cache.
    """
    world = connected_world()
    world.hold_base = True
    for name in "ab":
        capabilities = PropletCapabilities(caches_stable_parts=True)
        world.handle(
            PropletPresenceReceived(world.now, name, offline=False, capabilities=capabilities)
        )
    backbone, other, huge = FrozenPart(900, "x"), FrozenPart(900, "y"), FrozenPart(2**30, "z")
    steps = [
        (None, "ab", None),
        (backbone, "ac", 0),
        (backbone, "ab", 900),
        (other, "ab", 0),
        (backbone, "ab", 1800),
        (huge, "ab", 0),
        (huge, "ab", 0),
    ]
    for number, (part, senders, cached) in enumerate(steps):
        round_id = f"r{number}"
        world.start_round(round_id, ("a", "b", "c"), 2)
        world.handle(BaseModelRead(world.now, round_id, SHAPES, TENSORS, frozen_part=part))
        for name in senders:
            world.send_update(name, round_id)
        assert world.outcome(round_id).cached_traffic == cached
