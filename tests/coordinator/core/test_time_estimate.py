"""How long an experiment says that it goes on, against how long it then does (EXP-016)."""

import random
from collections.abc import Mapping
from dataclasses import replace
from statistics import median
from typing import Any

import pytest
from roost.protocol.round.messages import Until

from .test_experiments import connected_world, deliver_starts, start_experiment

ROUNDS = 16
EQUAL_DURATIONS = dict.fromkeys("abcd", 1.0)
ONE_SLOW_DURATIONS = {**EQUAL_DURATIONS, "d": 5.0}


def told_and_true(
    speeds: Mapping[str, float], seed: int, **order: Any
) -> list[tuple[float, float]]:
    """Run an experiment; return what was said as each round began, from the third, and what was so.

    Devices vary by a tenth from round to round, and take 3 s more for the first, in which they
    fetch and compile the program.
    """
    world, rng, said = connected_world(), random.Random(seed), []
    world.announce(*speeds)
    order = {"rounds": ROUNDS, "participants": tuple(speeds), "k_of_n": len(speeds), **order}
    effects = start_experiment(world, **order)
    while starts := deliver_starts(world, effects):
        (start,) = starts
        state, began, effects = world.experiment("e"), world.now, []
        if state.rounds_completed >= 2:
            said.append((state.time_left_s, began))
        first = 0.0 if state.rounds_completed else 3.0
        times = sorted((speeds[who] * rng.uniform(0.9, 1.1), who) for who in start.participants)
        for took, who in times[: start.k_of_n]:
            world.now = began + first + took
            update = world.make_update(who, start.round_id)
            effects += world.deliver_update(replace(update, base_model_uri=start.model_uri))
    assert world.experiment("e").state == "completed"
    return [(left or 0.0, world.now - at) for left, at in said]


@pytest.mark.parametrize(
    ("speeds", "order"),
    [(EQUAL_DURATIONS, {}), (ONE_SLOW_DURATIONS, {}), (ONE_SLOW_DURATIONS, {"k_of_n": 3})],
    ids=["even", "one is five times slower", "nobody waits for it"],
)
def test_estimate_is_within_25_percent_from_round_3(
    speeds: Mapping[str, float], order: Mapping[str, Any]
) -> None:
    found = told_and_true(speeds, 1, **order)
    assert len(found) == ROUNDS - 2
    assert all(abs(told / true - 1) <= 0.25 for told, true in found), found


def test_estimate_accounts_for_an_occasionally_sampled_slow_device() -> None:
    """Regression: the median of five rounds gave either 5 s or 1 s for every round."""
    speeds = {**dict.fromkeys("abcefg", 1.0), "d": 5.0}
    found = told_and_true(speeds, 1, rounds=40, participants_per_round=2, k_of_n=2)
    assert median(abs(told / true - 1) for told, true in found) <= 0.25, found


def test_time_or_traffic_limit_shortens_the_estimate() -> None:
    """Regression: an experiment limited to one minute estimated an hour."""
    for until in (Until(seconds=60.0), Until(megabytes=0.05)):
        found = told_and_true(ONE_SLOW_DURATIONS, 1, rounds=1000, until=until)
        assert 3 < len(found) < ROUNDS
        assert all(abs(told - true) <= max(true / 4, 5.5) for told, true in found), found
