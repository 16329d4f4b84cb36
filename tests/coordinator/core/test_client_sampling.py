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

from .test_evaluation_rounds import experiment, lively, play

LOW, CHARGING = PowerState(low=True), PowerState(charging=True)


def test_nobody_with_a_low_battery_is_able() -> None:
    """Not even on the charger (EXP-010)."""
    power = {"a": LOW, "b": CHARGING, "c": PowerState(low=True, charging=True)}
    assert with_sufficient_power(("a", "b", "c", "d"), power) == ["b", "d"]


def test_nobody_who_is_too_hot_is_able() -> None:
    """A device that slows down would only get hotter; one that is busy may (EXP-010)."""
    power = {"a": PowerState(hot=True), "b": PowerState(busy=True)}
    assert with_sufficient_power(("a", "b", "c"), power) == ["b", "c"]


def test_who_is_busy_comes_last_among_equals() -> None:
    """But before who had a turn, and after who is on the charger (EXP-010)."""
    busy = PowerState(busy=True)
    everybody, power = ("a", "b", "c"), {"a": busy, "b": PowerState(charging=True, busy=True)}
    assert sample_fairly(everybody, 1, {}, power, "r") == ("b",)
    assert sample_fairly(everybody, 2, {}, power, "r") == ("b", "c")
    assert sample_fairly(("a", "c"), 1, {"c": 1}, power, "r") == ("a",)


def test_who_was_invited_least_comes_first() -> None:
    """Then who is on the charger, in the order of the experiment (EXP-010)."""
    everybody = ("a", "b", "c", "d")
    turns = {"a": 2, "b": 1, "c": 1, "d": 1}
    assert sample_fairly(everybody, 1, turns, {"c": CHARGING, "a": CHARGING}, "r") == ("c",)
    assert sample_fairly(everybody, 2, {"c": 0, "a": 0, "b": 1, "d": 1}, {}, "r") == ("a", "c")


def test_the_lot_decides_among_equals() -> None:
    """So that the same ones do not always meet (EXP-010)."""
    pairs = Counter(sample_fairly(("a", "b", "c", "d"), 2, {}, {}, f"r{n}") for n in range(100))
    assert len(pairs) == 6


def invited(played: list[str]) -> list[str]:
    """Return who was invited to each round."""
    return [each.partition(" ")[2] for each in played]


def test_everybody_has_a_turn() -> None:
    """Before anybody has a second one (EXP-010)."""
    world = lively()
    more = {"participants": ("a", "b", "c"), "participants_per_round": 1, "choose": "fair"}
    turns = invited(play(world, experiment(world, rounds=6, **more), {}))
    assert sorted(turns[:3]) == sorted(turns[3:]) == ["a", "b", "c"]


def power(world: World, who: str, what: PowerState) -> None:
    """Let a device say what it runs on."""
    world.happen(TelemetryReceived(world.now, who, what))


def test_a_round_waits_for_batteries() -> None:
    """Until as many can take part as it needs (EXP-010)."""
    world = lively()
    power(world, "a", LOW)
    power(world, "b", LOW)
    assert not play(world, experiment(world, rounds=1, choose="fair"), {})
    assert "0 of 2 participants have at least 20%" in (world.experiment("e").message or "")
    world.pass_time(5.0)
    power(world, "b", PowerState())
    starts = [e for e in world.pass_time(5.0) if isinstance(e, Publish) and e.topic == START]
    assert RoundStart.decode(starts[0].payload).participants == ("b",)
    assert world.experiment("e").message is None


START = "fl/rounds/start"
