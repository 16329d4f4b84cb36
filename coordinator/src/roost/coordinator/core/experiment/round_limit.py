"""Advice for an experiment that reaches its round limit while it still improves (NOTICE-009)."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from roost.coordinator.core.experiment import result_table
from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.experiment.state import Ended, Experiment
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.messages import ExperimentStatus
from roost.protocol.round.notices import INFO, Notice, NoticeCode
from roost.protocol.round.objective import metric_of, sign_of
from roost.protocol.round.significance import standardized_gain

_MIN_WINDOW: Final = 2
"""The fewest rounds over which a gain is measured. The first round never counts."""
_MIN_GAIN: Final = 1.0
"""In standard errors. That is conservative, because the versions share their samples."""
_MIN_FALL, _STEEP_FALL = 0.05, 0.15
"""The relative falls of a loss that never and always count, whatever the number of samples."""
_ACCURACY, _LOSS = "max:accuracy", "min:loss"

_Curve = Mapping[int, Mapping[str, float]]
"""The metrics of the version that each round produced."""


def update_advice(changes: StateChanges, experiment: Experiment) -> Experiment:
    """Add the notice `still_improving` if it applies, and remove it once training resumes."""
    diagnostics = experiment.diagnostics
    others = tuple(n for n in diagnostics.notices if n.code != NoticeCode.STILL_IMPROVING)
    experiment = replace(experiment, diagnostics=replace(diagnostics, notices=others))
    gain = _describe_recent_gain(changes, experiment) if is_cut_short(experiment) else None
    if gain is None:
        return experiment
    rounds = experiment.completed
    text = (
        f"the model was still improving when it reached the limit of {rounds} rounds: {gain}. To "
        f"train it further, run `roost experiment resume {experiment.experiment_id} "
        f"--rounds {2 * rounds}`"
    )
    return add_notices(experiment, [Notice.of(NoticeCode.STILL_IMPROVING, text, level=INFO)])


def is_cut_short(experiment: Experiment) -> bool:
    """Return whether only the round limit ended an experiment.

    A stopping criterion leaves a message. More private rounds would need a larger epsilon.
    """
    return (
        isinstance(experiment.phase, Ended)
        and experiment.status is ExperimentStatus.COMPLETED
        and experiment.message is None
        and experiment.schedule is None
        and experiment.privacy is None
    )


def _describe_recent_gain(changes: StateChanges, experiment: Experiment) -> str | None:
    """Describe the gain in the last third of the rounds; None unless it is clear and continuing."""
    best, last = experiment.results.best, experiment.rounds_ended
    if best is None or best.is_sample:  # Each sample of devices has different data.
        return None
    curve = {
        record.round: {**record.metrics, NUM_SAMPLES: record.samples or 0}
        for record in result_table.read_scores(changes, experiment)
        if record.device is None and record.split is best.split
    }
    final, objective = curve.get(last, {}), best.objective
    is_by_loss = objective == _ACCURACY and "loss" in final  # An accuracy moves in coarse steps.
    measure = _LOSS if is_by_loss else objective
    name = metric_of(measure)
    curve = {
        number: metrics
        for number, metrics in curve.items()
        if {name, metric_of(objective)} <= metrics.keys()
        and metrics[NUM_SAMPLES] == final.get(NUM_SAMPLES)
    }
    window = max(_MIN_WINDOW, last // 3)
    first = max((number for number in curve if number <= last - window), default=0)
    if not (first and last in curve and _is_improving(curve, first, last, measure)):
        return None
    before = curve[first]
    if is_by_loss and (
        final["accuracy"] >= 1 or standardized_gain(before, final, objective) <= -_MIN_GAIN
    ):
        return None
    return (
        f"its held-out {name} went from {before[name]:.4g} to {final[name]:.4g} in the last "
        f"{last - first}"
    )


def _is_improving(curve: _Curve, first: int, last: int, measure: str) -> bool:
    """Return whether the last version is the best, by a clear gain that has not levelled off."""
    name, sign = metric_of(measure), sign_of(measure)
    values = {number: sign * metrics[name] for number, metrics in curve.items()}
    gain = values[last] - values[first]
    middle = max(number for number in values if first <= number <= (first + last) / 2)
    is_clear = standardized_gain(curve[first], curve[last], measure) >= _MIN_GAIN
    if sign < 0:
        is_clear = gain > (_MIN_FALL if is_clear else _STEEP_FALL) * abs(values[first])
    is_continuing = values[last] - values[middle] >= gain / 4
    return is_clear and is_continuing and values[last] == max(values.values())
