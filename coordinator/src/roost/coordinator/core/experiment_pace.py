"""How long an experiment goes on, by how long its last rounds took."""

import math
from dataclasses import replace
from statistics import fmean, median_low
from typing import Final

from roost.coordinator.core import experiment_measuring
from roost.coordinator.core.states import Experiment
from roost.protocol.round.messages import ExperimentStart, ExperimentStatus, Until

_LAST: Final = 5
"""Rounds that count where all are alike: devices may slow down, and one slow round says little."""
_KEPT: Final = 50
"""Rounds that count where some take longer by order: the slow ones belong to what is to come."""


def counted(after: Experiment, at: float) -> Experiment:
    """Note how long a round took, with all that was between it and the one before."""
    began_at = after.round_ended_at or after.started_at
    return replace(after, round_ended_at=at, lasted=(*after.lasted, at - began_at)[-_KEPT:])


def time_left_s(experiment: Experiment) -> float | None:
    """Return about how long its other rounds take; None: nobody can know."""
    if experiment.status is not ExperimentStatus.RUNNING or not experiment.lasted:
        return None
    order = ExperimentStart.decode(experiment.order.encode())
    each_s = _usual_s(experiment, order)
    return round(each_s * _rounds_left(experiment, order.until or Until(), each_s), 1)


def _usual_s(experiment: Experiment, order: ExperimentStart) -> float:
    """Rounds are unlike where a slow device is drawn for some, or measuring follows some."""
    lasted = experiment.lasted
    if order.participants_per_round is None and not experiment_measuring.is_planned(order):
        return median_low(lasted[-_LAST:])
    # In the first one devices fetch and compile the program, and nothing was measured before it.
    return fmean(lasted[1:] if 1 < len(lasted) == experiment.completed else lasted)


def _rounds_left(experiment: Experiment, until: Until, each_s: float) -> int:
    """Of all goals only time and bytes can be foreseen."""
    left: list[float] = [experiment.rounds - experiment.ended]
    if until.seconds is not None and each_s > 0:
        left.append((experiment.started_at + until.seconds - experiment.round_ended_at) / each_s)
    if until.megabytes is not None and experiment.traffic:
        left.append(experiment.completed * (until.megabytes * 1e6 / experiment.traffic - 1))
    return math.ceil(max(0, min(left)))
