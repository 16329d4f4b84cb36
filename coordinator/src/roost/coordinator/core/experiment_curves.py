"""The curve of an experiment: numbers of each round, which stay as long as its state (EXP-015).

Of rounds themselves only the last ones are remembered, of all experiments together. The curve is
kept as it is told, in parts, so that a long one costs each round no more than a short one.
"""

from typing import Final

from roost.chassis.effects import Publish
from roost.coordinator.core import experiment_measuring
from roost.coordinator.core.changes import Changes
from roost.coordinator.core.experiment_measuring import Measuring
from roost.coordinator.core.states import CurvePart, Experiment, Outcome
from roost.protocol.round.messages import CurvePoint, ExperimentCurve, RoundComplete, RoundStatus
from roost.protocol.round.topics import CURVE_PART, CURVE_PARTS, EXPERIMENT_CURVE, curve_parts
from roost.wire.ids import DERIVED_SEPARATOR

KIND: Final = "curve"


def add(changes: Changes, experiment: Experiment, round_id: str) -> None:
    """Take the numbers of a round that ended into its experiment's curve, if they are new."""
    outcome: Outcome | None = changes.get("outcome", round_id)
    number = round_id.rpartition(DERIVED_SEPARATOR)[2].partition(".")[0]
    if outcome is None or not (number.isdecimal() and int(number)):
        return
    part = (int(number) - 1) // CURVE_PART
    topic = EXPERIMENT_CURVE.format(experiment_id=experiment.experiment_id, n=part)
    before = _points(changes, topic)
    complete = RoundComplete.model_validate_json(outcome.payload)
    after = _with(before, int(number), complete, experiment_measuring.kind_of(round_id))
    if after == before:
        return
    points = tuple(after[each] for each in sorted(after))
    curve = ExperimentCurve(experiment_id=experiment.experiment_id, points=points)
    changes.put(KIND, topic, CurvePart(curve.encode().decode()))
    _tell(changes, topic, experiment)
    if not before and part >= CURVE_PARTS:
        id_, oldest = experiment.experiment_id, part - CURVE_PARTS
        old = EXPERIMENT_CURVE.format(experiment_id=id_, n=oldest)
        changes.put(KIND, old, None)
        changes.emit(Publish(old, retain=True))


def let_expire(changes: Changes, experiment: Experiment) -> None:
    """Let the curve leave the broker with the state of its experiment, which has ended."""
    for topic in _topics(experiment):
        _tell(changes, topic, experiment)


def forget(changes: Changes, experiment: Experiment) -> None:
    """Forget the curve of an experiment that is not remembered any more."""
    for topic in _topics(experiment):
        changes.put(KIND, topic, None)


def _topics(experiment: Experiment) -> tuple[str, ...]:
    # The round after the last that completed may have failed.
    return curve_parts(experiment.experiment_id, experiment.ended + 1)


def _points(changes: Changes, topic: str) -> dict[int, CurvePoint]:
    known: CurvePart | None = changes.get(KIND, topic)
    points = ExperimentCurve.model_validate_json(known.payload).points if known else ()
    return {each.round: each for each in points}


def _with(
    points: dict[int, CurvePoint], number: int, outcome: RoundComplete, kind: Measuring | None
) -> dict[int, CurvePoint]:
    """Return points with what a round adds: its own, or how good the version of another one is."""
    known = points.get(number)
    if kind is None:
        return points if known else {**points, number: CurvePoint.of(number, outcome)}
    if known is None or outcome.outcome is not RoundStatus.COMPLETED:
        return points
    name = "test" if kind is Measuring.TEST else "evaluation"
    return {**points, number: known.model_copy(update={name: outcome.base_evaluation})}


def _tell(changes: Changes, topic: str, experiment: Experiment) -> None:
    known: CurvePart | None = changes.get(KIND, topic)
    if known is not None:
        expiry = changes.keep.expiry_s if experiment.status.final else None
        changes.emit(Publish(topic, known.payload.encode(), retain=True, expiry_s=expiry))
