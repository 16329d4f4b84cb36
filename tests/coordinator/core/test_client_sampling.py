"""Whom an experiment invites so that everybody has a turn and no device suffers."""

from collections import Counter

from roost.chassis.effects import Publish
from roost.coordinator.core.events import TelemetryReceived
from roost.coordinator.core.planning.client_sampling import (
    PowerState,
    sample_fairly,
    with_sufficient_power,
)
from roost.protocol.round.messages import RoundStart

from tests.coordinator.world import World

from .test_evaluation_rounds import connected_world, run_rounds, start_experiment

LOW_BATTERY, CHARGING = PowerState(low=True), PowerState(charging=True)


def test_low_battery_device_is_ineligible_even_while_charging() -> None:
    """Only a reported low battery excludes a device; an unknown power state does not (EXP-010)."""
    power = {"a": LOW_BATTERY, "b": CHARGING, "c": PowerState(low=True, charging=True)}
    assert with_sufficient_power(("a", "b", "c", "d"), power) == ["b", "d"]


def test_hot_device_is_ineligible_but_busy_device_is_eligible() -> None:
    """A throttled device would only get hotter (EXP-010)."""
    power = {"a": PowerState(hot=True), "b": PowerState(busy=True)}
    assert with_sufficient_power(("a", "b", "c"), power) == ["b", "c"]


def test_busy_device_is_sampled_last_among_equals() -> None:
    """Invitation count and charging state take precedence over load (EXP-010)."""
    busy = PowerState(busy=True)
    everybody, power = ("a", "b", "c"), {"a": busy, "b": PowerState(charging=True, busy=True)}
    assert sample_fairly(everybody, 1, {}, power, "r") == ("b",)
    assert sample_fairly(everybody, 2, {}, power, "r") == ("b", "c")
    assert sample_fairly(("a", "c"), 1, {"c": 1}, power, "r") == ("a",)


def test_least_invited_then_charging_devices_are_sampled_first() -> None:
    """The number of earlier invitations decides first, and charging breaks a tie (EXP-010)."""
    everybody = ("a", "b", "c", "d")
    turns = {"a": 2, "b": 1, "c": 1, "d": 1}
    assert sample_fairly(everybody, 1, turns, {"c": CHARGING, "a": CHARGING}, "r") == ("c",)
    assert sample_fairly(everybody, 2, {"c": 0, "a": 0, "b": 1, "d": 1}, {}, "r") == ("a", "c")


def test_ties_are_broken_randomly() -> None:
    """Otherwise the same devices would always be sampled together (EXP-010)."""
    pairs = Counter(sample_fairly(("a", "b", "c", "d"), 2, {}, {}, f"r{n}") for n in range(100))
    assert len(pairs) == 6


def invited(played: list[str]) -> list[str]:
    """Return who was invited to each round."""
    return [each.partition(" ")[2] for each in played]


def test_fair_sampling_invites_every_device_before_repeating() -> None:
    """With three devices and one per round, every three rounds cover all devices (EXP-010)."""
    world = connected_world()
    more = {"participants": ("a", "b", "c"), "participants_per_round": 1, "choose": "fair"}
    turns = invited(run_rounds(world, start_experiment(world, rounds=6, **more), {}))
    assert sorted(turns[:3]) == sorted(turns[3:]) == ["a", "b", "c"]


def power(world: World, who: str, what: PowerState) -> None:
    """Let a device say what it runs on."""
    world.handle(TelemetryReceived(world.now, who, what))


def test_round_waits_until_enough_devices_have_battery_charge() -> None:
    """The experiment reports the wait, then invites the first device that recovers (EXP-010)."""
    world = connected_world()
    power(world, "a", LOW_BATTERY)
    power(world, "b", LOW_BATTERY)
    assert not run_rounds(world, start_experiment(world, rounds=1, choose="fair"), {})
    assert "0 of 2 participants have at least 20%" in (world.experiment("e").message or "")
    world.advance_time(5.0)
    power(world, "b", PowerState())
    starts = [
        e for e in world.advance_time(5.0) if isinstance(e, Publish) and e.topic == START_TOPIC
    ]
    assert RoundStart.decode(starts[0].payload).participants == ("b",)
    assert world.experiment("e").message is None


START_TOPIC = "fl/rounds/start"
