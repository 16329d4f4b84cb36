"""Learning curves: per-round metrics, retained as long as the experiment's state (EXP-015).

Only the most recent rounds across all experiments are retained in full. A curve is stored as it is
published, in parts, so the cost per round does not grow with its length.
"""

from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.pending_changes import Kind
from roost.coordinator.core import kinds
from roost.coordinator.core.experiment.state import Experiment, LearningCurveChunk
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import CurvePoint, ExperimentCurve, RoundComplete, RoundStatus
from roost.protocol.round.planning import evaluation_rounds
from roost.protocol.round.planning.evaluation_rounds import EvaluationKind
from roost.protocol.round.topics import (
    EXPERIMENT_CURVE,
    MAX_CURVE_PARTS,
    ROUNDS_PER_CURVE_PART,
    curve_topics,
)
from roost.wire.ids import DERIVED_SEPARATOR

KIND: Final[Kind[LearningCurveChunk]] = Kind("curve")


def add_round(changes: StateChanges, experiment: Experiment, round_id: str) -> None:
    """Add a finished round's metrics to its experiment's curve, unless they are already in it."""
    outcome = changes.get(kinds.OUTCOME, round_id)
    number = round_id.rpartition(DERIVED_SEPARATOR)[2].partition(".")[0]
    if evaluation_rounds.is_local_baseline(round_id) or evaluation_rounds.is_promotion_round(
        round_id
    ):
        return
    if outcome is None or not (number.isdecimal() and int(number)):
        return
    part = (int(number) - 1) // ROUNDS_PER_CURVE_PART
    topic = EXPERIMENT_CURVE.format(experiment_id=experiment.experiment_id, n=part)
    before = _points(changes, topic)
    complete = RoundComplete.model_validate_json(outcome.payload)
    after = _with_outcome(
        before, int(number), complete, evaluation_rounds.evaluation_kind_of(round_id)
    )
    if after == before:
        return
    points = tuple(after[round_number] for round_number in sorted(after))
    curve = ExperimentCurve(experiment_id=experiment.experiment_id, points=points)
    changes.put(KIND, topic, LearningCurveChunk(curve.encode().decode()))
    _publish_part(changes, topic, experiment)
    if not before and part >= MAX_CURVE_PARTS:
        experiment_id, oldest = experiment.experiment_id, part - MAX_CURVE_PARTS
        oldest_topic = EXPERIMENT_CURVE.format(experiment_id=experiment_id, n=oldest)
        changes.put(KIND, oldest_topic, None)
        changes.emit(Publish(oldest_topic, retain=True))


def republish_with_expiry(changes: StateChanges, experiment: Experiment) -> None:
    """Republish a finished experiment's curve so that it expires with the experiment's state."""
    for topic in _topics(experiment):
        _publish_part(changes, topic, experiment)


def delete_curve(changes: StateChanges, experiment: Experiment) -> None:
    """Delete the stored curve of an evicted experiment."""
    for topic in _topics(experiment):
        changes.put(KIND, topic, None)


def _topics(experiment: Experiment) -> tuple[str, ...]:
    # Include one more round, since the round after the last completed one may have failed.
    return curve_topics(experiment.experiment_id, experiment.rounds_ended + 1)


def _points(changes: StateChanges, topic: str) -> dict[int, CurvePoint]:
    part = changes.get(KIND, topic)
    points = ExperimentCurve.model_validate_json(part.payload).points if part else ()
    return {point.round: point for point in points}


def _with_outcome(
    points: dict[int, CurvePoint], number: int, outcome: RoundComplete, kind: EvaluationKind | None
) -> dict[int, CurvePoint]:
    """Return a learning curve's points with a training or evaluation round's results added."""
    existing = points.get(number)
    if kind is None:
        return points if existing else {**points, number: CurvePoint.of(number, outcome)}
    if existing is None or outcome.outcome is not RoundStatus.COMPLETED:
        return points
    name = "test" if kind is EvaluationKind.TEST else "evaluation"
    return {**points, number: existing.model_copy(update={name: outcome.base_evaluation})}


def _publish_part(changes: StateChanges, topic: str, experiment: Experiment) -> None:
    part = changes.get(KIND, topic)
    if part is not None:
        expires = experiment.status.final and not experiment.results.has_versions
        expiry = changes.retention.expiry_s if expires else None
        changes.emit(Publish(topic, part.payload.encode(), retain=True, expiry_s=expiry))
