"""The requests to start, stop and resume experiments, as far as they also change rounds."""

import hashlib

from roost.coordinator.core import kinds
from roost.coordinator.core.dispatch import round_requests
from roost.coordinator.core.dispatch.round_dispatch import commit_round, forget_round
from roost.coordinator.core.events import (
    ExperimentRequested,
    ExperimentResumeRequested,
    ExperimentStopRequested,
    RoundRequested,
)
from roost.coordinator.core.experiment import (
    event_handlers,
    learning_curves,
    result_table,
    resumption,
)
from roost.coordinator.core.experiment.start_requests import (
    awaits_fit,
    build_start_payload,
    is_own_round,
)
from roost.coordinator.core.experiment.state import Ended
from roost.coordinator.core.round import admission, state_machine
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.submission import handlers as submissions
from roost.protocol.round.messages import ExperimentStatus, RoundStart
from roost.protocol.round.publish_ids import experiment_id_of
from roost.wire.requester import name_of


def on_experiment_requested(changes: StateChanges, event: ExperimentRequested) -> None:
    """Start an experiment, replacing its user's earlier try if that never opened a round."""
    _forget_rejected_try(changes, event)
    submissions.on_start_requested(changes, event)


def on_stop_requested(changes: StateChanges, event: ExperimentStopRequested) -> None:
    """Stop an experiment and, if asked to stop now, cancel its current round."""
    submissions.on_stop_requested(changes, event)
    _cancel_round_if_requested(changes, event.experiment_id, event.at)


def on_resume_requested(changes: StateChanges, event: ExperimentResumeRequested) -> None:
    """Resume an experiment through its plan, unless the request is refused."""
    if (resumed := resumption.accept_resume(changes, event)) is not None:
        submissions.resume(changes, resumed, event.at)


def on_round_requested(changes: StateChanges, event: RoundRequested) -> None:
    """Start a round. It is cancelled if its experiment was stopped while the request was sent."""
    round_requests.on_round_requested(changes, event)
    _cancel_round_if_requested(changes, experiment_id_of(event.start.round_id), event.at)


def on_timer_fired(changes: StateChanges, experiment_id: str, at: float) -> None:
    """Start an experiment's fit if that is due, and otherwise let it repeat its request."""
    experiment = changes.get(kinds.EXPERIMENT, experiment_id)
    round_id = (experiment and experiment.current_round) or ""
    is_used = changes.get(kinds.ROUND, round_id) or changes.get(kinds.USED_ROUND_ID, round_id)
    if experiment is None or is_used or not awaits_fit(experiment):
        event_handlers.on_timer_fired(changes, experiment_id, at)
        return
    payload = build_start_payload(experiment)
    start, sha256 = RoundStart.decode(payload), hashlib.sha256(payload).hexdigest()
    on_round_requested(
        changes,
        RoundRequested(at, start, payload.decode(), sha256, experiment.requester, is_fit=True),
    )


def _cancel_round_if_requested(changes: StateChanges, experiment_id: str, at: float) -> None:
    experiment = changes.get(kinds.EXPERIMENT, experiment_id)
    if experiment is None or not experiment.is_cancelling or isinstance(experiment.phase, Ended):
        return
    round_ = changes.get(kinds.ROUND, experiment.current_round or "")
    if round_ is not None and is_own_round(experiment, round_):
        context = RoundContext(changes, round_, at)
        commit_round(context, state_machine.cancel(context))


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
