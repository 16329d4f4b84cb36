"""Failed experiments, which are open problems until someone responds to them (EXP-095 ff.)."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from roost.chassis.pending_changes import TypedChanges
from roost.coordinator.core import kinds
from roost.coordinator.core.experiment.state import Experiment
from roost.protocol.round import refusals
from roost.protocol.round.messages import ExperimentStatus, ModelIndex
from roost.protocol.round.topics import model_name
from roost.wire.requester import analyst_name

FAILED_FOR_S: Final = 7 * 86_400.0
"""How long a failed experiment remains a problem if nobody responds to it."""
_ROUND_REFUSALS: Final = (
    refusals.UNREACHABLE_QUORUM,
    refusals.TIMED_OUT,
    refusals.NOT_LAUNCHED,
    refusals.NO_SUM,
    refusals.FIT_FAILED,
)
"""The refusals whose own remedy says how to continue, and would compete with the problem's."""


class OpenFailure(NamedTuple):
    """A failed experiment that needs attention.

    Attributes:
        experiment: The experiment.
        age_s: The seconds since it failed.
        is_unproven: Whether that depends on the model index, which has not arrived yet.
    """

    experiment: Experiment
    age_s: float
    is_unproven: bool


def list_open_failures(state: TypedChanges, at: float) -> Iterator[OpenFailure]:
    """Yield each failed experiment that needs attention."""
    index = state.get(kinds.MODEL_INDEX, "")
    for experiment in state.all(kinds.EXPERIMENT).values():
        # Stored: 0.4.0
        ended_at = experiment.results.ended_at  # Earlier releases did not store it.
        if not experiment.is_dismissible or ended_at is None:
            continue
        age_s = state.clock_steps.wall_time(at) - ended_at
        if age_s >= FAILED_FOR_S:
            continue
        followers = _list_followers(state, experiment)
        if not any(_supersedes(other, experiment, index) for other in followers):
            yield OpenFailure(experiment, age_s, is_unproven=index is None and bool(followers))


def explain_end(state: TypedChanges, experiment: Experiment) -> str:
    """Return why an experiment's failure no longer needs attention."""
    if experiment.status is not ExperimentStatus.FAILED:
        return "it was resumed"
    if not experiment.is_dismissible:
        return "the failure was dismissed"
    index = state.get(kinds.MODEL_INDEX, "")
    for other in _list_followers(state, experiment):
        if _supersedes(other, experiment, index):
            return f"experiment {other.experiment_id} has replaced it"
    return "nobody responded to the failure for a week"


def _list_followers(state: TypedChanges, failed: Experiment) -> list[Experiment]:
    experiments = state.all(kinds.EXPERIMENT).values()
    return [other for other in experiments if not other.is_rejected and _follows(other, failed)]


def _supersedes(follower: Experiment, failed: Experiment, index: ModelIndex | None) -> bool:
    """Return whether a later experiment is known to replace a failed one.

    An analyst's proposals do not replace the work of an administrator or an operator, whose
    experiments ignore proposals (MODEL-107).
    """
    if analyst_name(follower.requester) is None or analyst_name(failed.requester) is not None:
        return True
    if index is None:
        return False
    if follower.status.final and follower.completed and (last := index.find(follower.model_uri)):
        return last.proposed_by is None  # The protection may have changed since.
    line = index.models.get(model_name(follower.model_uri))
    return not (line and line.protected)


def _follows(other: Experiment, failed: Experiment) -> bool:
    """Return whether an experiment was started or resumed on a failed one's model, after it."""
    if other.timing.started_at <= failed.timing.started_at:
        return False
    return model_name(other.model_uri) == model_name(failed.model_uri) != ""


def describe_cause(experiment: Experiment) -> str:
    """Return why an experiment failed, without the advice to start another round."""
    cause = experiment.message or ""
    for refusal in _ROUND_REFUSALS:
        cause = cause.replace(refusal.cure.removesuffix("."), "")
    return cause.replace(". .", ".").rstrip(" .:")


def suggest_remedy(experiment: Experiment) -> str:
    """Return the one way to continue after a failure, and the command that dismisses it."""
    name = experiment.experiment_id
    dismissal = f"To dismiss this problem, run `roost experiment stop {name}`"
    if experiment.devices.needed:  # The cause has the command, with the remaining devices.
        return dismissal
    if experiment.current_round is None:
        return f"After a fix, start it again. {dismissal}"
    return f"After a fix, continue with `roost experiment resume {name}`. {dismissal}"
