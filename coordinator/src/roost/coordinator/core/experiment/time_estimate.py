"""Estimation of an experiment's remaining time from the durations of its recent rounds."""

import math
from dataclasses import replace
from statistics import fmean, median_low
from typing import Final

from roost.coordinator.core.experiment.state import Experiment, Timing
from roost.protocol.round.messages import ExperimentStart, ExperimentStatus, Until
from roost.protocol.round.planning import evaluation_rounds

_MEDIAN_WINDOW: Final = 5
"""Window for uniform rounds: short enough to track slowdowns, long enough to ignore an outlier."""
_MEAN_WINDOW: Final = 50
"""Window for rounds that vary by design, where the slow ones are representative too."""


def record_round_duration(after: Experiment, at: float) -> Experiment:
    """Record a round's duration, measured from the end of the previous round."""
    timing = after.timing
    durations = (*timing.durations, at - (timing.round_ended_at or timing.started_at))
    return replace(after, timing=Timing(timing.started_at, at, durations[-_MEAN_WINDOW:]))


def time_left_s(experiment: Experiment) -> float | None:
    """Estimate the seconds until the experiment finishes, or return None if that is unknown."""
    if experiment.status is not ExperimentStatus.RUNNING or not experiment.timing.durations:
        return None
    order = experiment.request
    round_s = _typical_round_s(experiment, order)
    return round(round_s * _rounds_left(experiment, order.until or Until(), round_s), 1)


def _typical_round_s(experiment: Experiment, request: ExperimentStart) -> float:
    """Return the typical round duration in seconds.

    Use the mean if client sampling or evaluation rounds make durations vary, otherwise the median.
    """
    durations = experiment.timing.durations
    if request.participants_per_round is None and not evaluation_rounds.has_evaluation_rounds(
        request
    ):
        return median_low(durations[-_MEDIAN_WINDOW:])
    # Skip the first round: devices fetch and compile the program, and no evaluation precedes it.
    return fmean(durations[1:] if 1 < len(durations) == experiment.completed else durations)


def _rounds_left(experiment: Experiment, until: Until, round_s: float) -> int:
    """Estimate how many more rounds an experiment will run before it stops.

    Only the time and traffic criteria can be predicted.
    """
    left: list[float] = [experiment.rounds - experiment.rounds_ended]
    if until.seconds is not None and round_s > 0:
        left.append(
            (experiment.timing.started_at + until.seconds - experiment.timing.round_ended_at)
            / round_s
        )
    if until.megabytes is not None and experiment.traffic:
        left.append(experiment.completed * (until.megabytes * 1e6 / experiment.traffic - 1))
    return math.ceil(max(0, min(left)))
