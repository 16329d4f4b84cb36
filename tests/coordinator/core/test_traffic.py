"""The bytes that travel for a round, as its outcome tells them."""

from dataclasses import replace

from roost.coordinator.core.events import PropletPresenceReceived
from roost.protocol.round.topics import quantized_topic

from tests.coordinator.world import BASE, World

from .test_fedbuff import Async

MODEL = 1000  # bytes of each version in the world's index


def lively() -> World:
    """Return a world that is connected and knows a, b, c and version 0."""
    world = World()
    world.connect()
    world.see("a", "b", "c")
    world.index()
    return world


def test_traffic_counts_a_model_download_for_every_online_participant() -> None:
    world = lively()
    world.happen(PropletPresenceReceived(world.now, "c", offline=True))
    world.order("r", ("a", "b", "c"), 1)
    world.happen_update(replace(world.arrival("a"), size=300))
    assert world.outcome("r").traffic == 2 * MODEL + 300


def test_quantized_model_counts_a_quarter_of_the_bytes() -> None:
    world = lively()
    world.order("r", ("a",), 1, model_uri=quantized_topic(BASE), update_type="I8")
    world.happen_update(replace(world.arrival("a"), size=300))
    assert world.outcome("r").traffic == MODEL // 4 + 300


def test_round_that_never_opened_has_no_traffic() -> None:
    world = lively()
    world.order("r", ("a", "nobody"), 3)
    assert world.outcome("r").traffic == 0


def test_straggler_model_download_is_not_counted_twice() -> None:
    run = Async()
    run.arrive("a", 1, size=10)
    run.arrive("b", 1, size=20)
    assert run.world.outcome("e:0001").traffic == 4 * MODEL + 30
    assert run.next_round() == ("a", "b")
    run.arrive("c", 1, size=40)
    run.arrive("a", 2, size=80)
    assert run.world.outcome("e:0002").traffic == 2 * MODEL + 120
