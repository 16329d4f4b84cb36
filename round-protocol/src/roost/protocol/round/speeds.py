"""How fast devices are, and how many steps fit a round's time (``work_s``).

The coordinator plans the rounds of an experiment with this, and a client a single round.
"""

import hashlib
import json
import math
import re
from collections.abc import Iterable, Mapping
from statistics import median_high
from typing import Final

from roost.protocol.round.messages import (
    MAX_STEPS,
    EvaluationStart,
    ExperimentStart,
    RoundStart,
    Speed,
)

FIRST_STEPS: Final = 10
"""For a device of which nothing is known: few, since a step may take it seconds."""
MOST_SCALE: Final = 2.0
_AFTER_CUT_OFF: Final = 8
_FAR_APART: Final = 1.5
_MOST_OFF: Final = 2.0
_SHORTEST_S: Final = 0.001
_NEARLY_ONE: Final = 1.1
_AS_FAST: Final = frozenset({"epochs", "lr", "momentum", "seed", "weight_decay"})
"""Hyperparameters that leave a step as long as it is."""


def name_of(order: RoundStart | ExperimentStart) -> str:
    """Return what names the speeds for an order: its program, its model, how large a step is."""
    model = re.sub(r"_v[0-9]+$", "", order.model_uri.rpartition("/")[2])
    settings = {name: each for name, each in order.hyperparams.items() if name not in _AS_FAST}
    text = json.dumps([order.task_wasm_image, settings], sort_keys=True)
    return f"{model[:40]}-{hashlib.sha256(text.encode()).hexdigest()[:12]}"


def judged(before: Speed | None, steps: int, seconds: float, *, finished: bool = True) -> Speed:
    """Return what is known of a device after one more task."""
    seconds = max(_SHORTEST_S, round(seconds, 3))
    fewest, shortest = (before.fewest_steps, before.shortest_s) if before else (steps, seconds)
    if finished:
        fewest, shortest = min(fewest, steps), min(shortest, seconds)
    return Speed(
        steps=steps, seconds=seconds, finished=finished, fewest_steps=fewest, shortest_s=shortest
    )


def steps_in(speed: Speed | None, work_s: float) -> int:
    """Return how many steps a device takes in so many seconds.

    The rule of three counts the fixed costs of a task as those of its steps, and so gets to the
    right number in several rounds only. The line from the smallest task to the last one tells them
    apart; it may be far off, as after a first task that compiled its program.
    """
    if speed is None:
        return FIRST_STEPS
    steps = plain = speed.steps * work_s / speed.seconds
    if not speed.finished:
        steps = min(plain, speed.steps) / _AFTER_CUT_OFF
    elif speed.steps >= _FAR_APART * speed.fewest_steps:
        more_s = max(_SHORTEST_S, speed.seconds - speed.shortest_s)
        line = speed.steps + (work_s - speed.seconds) * (speed.steps - speed.fewest_steps) / more_s
        steps = min(max(line, plain / _MOST_OFF), plain * _MOST_OFF)
    # Rounded down, a device with large fixed costs would never get more than it had.
    whole = math.ceil(steps) if speed.steps < steps < FIRST_STEPS else round(steps)
    return min(max(1, whole), MAX_STEPS)


def steps_for(
    participants: Iterable[str], speeds: Mapping[str, Speed], work_s: float
) -> dict[str, int]:
    """Return the steps that fit a round's time, by participant."""
    return {who: steps_in(speeds.get(who), work_s) for who in participants}


def update_scales(steps: Mapping[str, int], strategy: str | None) -> dict[str, float] | None:
    """Return by what those with few steps multiply their updates; None: nobody does.

    Else the model leans to the data of the fast devices. FedNova multiplies by the whole ratio of
    the steps, but training moves less and less with each step, and with momentum that diverges.
    """
    if not steps or strategy == "fednova":
        return None
    usual = median_high(steps.values())
    scales = {who: min(MOST_SCALE, math.sqrt(usual / own)) for who, own in steps.items()}
    return {who: round(each, 2) for who, each in scales.items() if each >= _NEARLY_ONE} or None


def work_problem(order: RoundStart | ExperimentStart) -> str | None:
    """Say why participants cannot be given steps as an order wants it, or None."""
    steps = order.steps if isinstance(order, RoundStart) else None
    if isinstance(order, EvaluationStart) or (order.work_s is None and not steps):
        return None
    if order.work_s is not None and order.work_s >= min(order.timeout_s, order.guest_s):
        return (
            f"work of {order.work_s:g} s (--work) does not fit into "
            f"{min(order.timeout_s, order.guest_s):g} s: give the round and its guests more time, "
            "best several times as much"
        )
    if isinstance(order, RoundStart) and not steps:
        return (
            "work_s gives no steps by itself: order the round with `--work`, the client library or "
            "the API, which choose `steps` for it, or start an experiment"
        )
    return None
