"""Asynchronous aggregation (FedBuff): stale updates count in a later round.

If an experiment enables this, training is not cancelled when a round closes. The next round invites
the idle participants and takes over the stragglers.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

from roost.coordinator.core import kinds
from roost.coordinator.core.experiment.start_requests import is_own_round, round_id_of
from roost.coordinator.core.experiment.state import Experiment, Training
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.participants import (
    TRAINING,
    Participant,
    TrainingAssignment,
    participant_key,
)
from roost.coordinator.core.round.task_tracking import cancel_running_tasks, discard_unneeded_update
from roost.coordinator.core.round.update_validation import reject_held_updates
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.publish_ids import experiment_id_of


def pending_stragglers(context: RoundContext) -> Mapping[str, TrainingAssignment]:
    """Return the stragglers of a closed round whose updates may count in the next round.

    This excludes participants that are past their deadline, would be too stale or are training a
    rolled-back version. It also excludes the reserve, which the next round calls if needed.
    """
    round_ = context.round
    if not round_.stragglers.max_staleness:
        return {}
    newest = round_.outcome.worse_than if round_.needs_rollback else None
    stragglers = {}
    for proplet_id, participant in context.participants_without_update():
        training = context.assignment(proplet_id)
        is_in_time = participant.held is not None or context.at < training.deadline
        is_good = newest is None or training.version <= newest
        is_young = training.staleness < round_.stragglers.max_staleness
        is_wanted = not participant.cannot_contribute and not context.is_reserve(proplet_id)
        if is_in_time and is_good and is_young and is_wanted:
            stragglers[proplet_id] = replace(training, staleness=training.staleness + 1)
    return stragglers


def last_training_round(
    changes: StateChanges, experiment: Experiment, at: float
) -> RoundContext | None:
    """Return an experiment's last training round, even if that round failed."""
    round_ = changes.get(kinds.ROUND, round_id_of(experiment, experiment.rounds_ended))
    return RoundContext(changes, round_, at) if round_ else None


def adopt_stragglers(context: RoundContext, invited: Collection[str]) -> Mapping[str, Participant]:
    """Transfer the stragglers of earlier rounds to a new round, and return them.

    Args:
        context: The new round.
        invited: The participants that were invited to train in the new round.
    """
    changes, round_ = context.changes, context.round
    experiment = changes.get(kinds.EXPERIMENT, experiment_id_of(round_.round_id))
    if experiment is None or not isinstance(experiment.phase, Training):
        return {}
    max_staleness = experiment.request.max_staleness
    if not (max_staleness and is_own_round(experiment, round_)):
        return {}
    if experiment.rounds_ended + 1 < experiment.rounds:
        context.update_group("stragglers", max_staleness=max_staleness)
    previous = last_training_round(changes, experiment, context.at)
    if previous is None:
        return {}
    taken = {
        proplet_id: training
        for proplet_id, training in pending_stragglers(previous).items()
        if proplet_id not in invited
    }
    stragglers = {}
    for proplet_id, training in taken.items():
        key = participant_key(training.round_id, proplet_id)
        changes.put(TRAINING, key, replace(training, counts_in=round_.round_id))
        participant = previous.participant(proplet_id)
        assert participant is not None
        stragglers[proplet_id] = replace(participant, since=training.round_id)
        previous.update_participant(proplet_id, held=None)
    context.update_group(
        "stragglers", launches=tuple(sorted({straggler.round_id for straggler in taken.values()}))
    )
    cancel_stragglers(previous, taken)
    return stragglers


def cancel_stragglers(context: RoundContext, taken: Collection[str] = ()) -> None:
    """Cancel a closed round's running tasks, except stragglers carried into the next round."""
    if not context.round.stragglers.max_staleness:
        return
    cancel_running_tasks(context, taken)
    reject_held_updates(context)
    for proplet_id, _ in context.participants_without_update():
        if proplet_id not in taken:
            discard_unneeded_update(context, proplet_id)
            context.forget_task(proplet_id)
    context.update_group("stragglers", max_staleness=0)
    context.changes.put(kinds.ROUND, context.round.round_id, context.round)
