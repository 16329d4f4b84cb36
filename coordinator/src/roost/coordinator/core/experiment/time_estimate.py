"""Estimation of an experiment's remaining time from the durations of its recent rounds."""

import math
from dataclasses import replace
from statistics import fmean, median_low
from typing import Final

from roost.coordinator.core.states import Experiment
from roost.protocol.round import evaluation_rounds
from roost.protocol.round.messages import ExperimentStart, ExperimentStatus, Until

_MEDIAN_WINDOW: Final = 5
"""Window for uniform rounds: short enough to track slowdowns, long enough to ignore an outlier."""
_MEAN_WINDOW: Final = 50
"""Window for rounds that vary by design, where the slow ones are representative too."""


def record_round_duration(after: Experiment, at: float) -> Experiment:
    """Record a round's duration, measured from the end of the previous round."""
    began_at = after.round_ended_at or after.started_at
    return replace(after, round_ended_at=at, lasted=(*after.lasted, at - began_at)[-_MEAN_WINDOW:])


def time_left_s(experiment: Experiment) -> float | None:
    """Estimate the seconds until the experiment finishes, or return None if that is unknown."""
    if experiment.status is not ExperimentStatus.RUNNING or not experiment.lasted:
        return None
    order = ExperimentStart.decode(experiment.order.encode())
    round_s = _typical_round_s(experiment, order)
    return round(round_s * _rounds_left(experiment, order.until or Until(), round_s), 1)


def _typical_round_s(experiment: Experiment, request: ExperimentStart) -> float:
    """Return the typical round duration in seconds.

    Use the mean if client sampling or evaluation rounds make durations vary, otherwise the median.
    """
    lasted = experiment.lasted
    if request.participants_per_round is None and not evaluation_rounds.has_evaluation_rounds(
        request
    ):
        return median_low(lasted[-_MEDIAN_WINDOW:])
    # Skip the first round: devices fetch and compile the program, and no evaluation precedes it.
    return fmean(lasted[1:] if 1 < len(lasted) == experiment.completed else lasted)


def _rounds_left(experiment: Experiment, until: Until, round_s: float) -> int:
    """Estimate how many more rounds an experiment will run before it stops.

    Only the time and traffic criteria can be predicted.
    """
    left: list[float] = [experiment.rounds - experiment.rounds_ended]
    if until.seconds is not None and round_s > 0:
        left.append((experiment.started_at + until.seconds - experiment.round_ended_at) / round_s)
    if until.megabytes is not None and experiment.traffic:
        left.append(experiment.completed * (until.megabytes * 1e6 / experiment.traffic - 1))
    return math.ceil(max(0, min(left)))
