"""Experiment start requests. An experiment that failed before any round opened frees its id."""

from roost.coordinator.core import kinds
from roost.coordinator.core.dispatch.round_dispatch import forget_round
from roost.coordinator.core.events import ExperimentRequested
from roost.coordinator.core.experiment import learning_curves, result_table
from roost.coordinator.core.experiment.start_requests import experiment_id_of
from roost.coordinator.core.round import admission
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.submission import handlers as submissions
from roost.protocol.round.messages import ExperimentStatus
from roost.wire.requester import name_of


def on_experiment_requested(changes: StateChanges, event: ExperimentRequested) -> None:
    """Start an experiment, replacing its user's earlier try if that never opened a round."""
    _forget_rejected_try(changes, event)
    submissions.on_start_requested(changes, event)


def _forget_rejected_try(changes: StateChanges, event: ExperimentRequested) -> None:
    """Delete the experiment with a request's id, and its rounds, if the id is free (EXP-065)."""
    name = event.request.experiment_id
    known = changes.get(kinds.EXPERIMENT, name)
    # Clients make each submission unique, so only a resend repeats its bytes.
    may_be_resent = event.is_redelivery or event.preparation is not None
    if (
        known is None
        or known.status is not ExperimentStatus.FAILED
        or known.rounds_ended
        or name_of(known.requester) != name_of(event.requester)
        or (may_be_resent and known.origin.sha256 == event.sha256)
        or changes.get(kinds.USED_ROUND_ID, known.current_round or "") is not None
    ):
        return
    rounds = [
        round_
        for round_ in changes.all(kinds.ROUND).values()
        if experiment_id_of(round_.round_id) == name
    ]
    # A manager that does not wait for decisions launches tasks even if their round never opens.
    is_held = bool(admission.round_bindings(changes).confirmed_topics)
    if not all(is_held and round_.status.final and round_.base is None for round_ in rounds):
        return
    for round_ in rounds:
        forget_round(changes, round_.round_id)
    changes.put(kinds.EXPERIMENT, name, None)
    learning_curves.delete_curve(changes, known)
    result_table.delete(changes, known)
