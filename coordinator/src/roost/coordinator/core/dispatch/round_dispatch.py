"""Operations on the set of rounds: event dispatch, state publication and retention."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import Final

from roost.chassis.core import Event
from roost.chassis.effects import ClearTimer, Publish, SetTimer
from roost.chassis.pending_changes import Kind
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import Tidy
from roost.coordinator.core.events import TaskStateChanged
from roost.coordinator.core.experiment import event_handlers, published_state, timeouts
from roost.coordinator.core.experiment.start_requests import round_id_of
from roost.coordinator.core.experiment.state import Ended
from roost.coordinator.core.model import deletion, rollbacks
from roost.coordinator.core.model.versioning import active_publications
from roost.coordinator.core.round import (
    device_speeds,
    frozen_downloads,
    privacy_accounting,
    state_machine,
    transfers,
)
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.fit.state import FIT
from roost.coordinator.core.round.lifecycle import Transition
from roost.coordinator.core.round.log_events import build_end_event
from roost.coordinator.core.round.objective import experiment_of
from roost.coordinator.core.round.participants import (
    INVITED,
    PARTICIPANT,
    TRAINING,
    participant_key,
    target_round_id,
)
from roost.coordinator.core.round.reports import (
    describe_result,
    final_device_failures,
    make_outcome,
    outcome_message,
    state_message,
)
from roost.coordinator.core.round.script_notices import record_script_warnings
from roost.coordinator.core.round.secure_aggregation import SUMMED
from roost.coordinator.core.round.state import Round, UsedRoundIdRecord
from roost.coordinator.core.round.task_tracking import release_updates
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.status import publish_running_rounds
from roost.coordinator.core.submission.state import FETCHING
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.topics import ROUND_COMPLETE, ROUND_STATE
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.transfers import TransferProgress

PUBLISH_EVERY_S: Final = 0.2
PUBLISH_S_PER_PARTICIPANT: Final = 0.0002
"""Building a state message reads the participants, so larger rounds publish it less often."""
PUBLISH_TIMER: Final = "state"
LAST_PUBLICATION: Final[Kind["LastStatePublication"]] = Kind("shown")
MAX_UNTHROTTLED_PARTICIPANTS: Final = 20
_MODELS_KEPT = 3


@dataclass(frozen=True, slots=True)
class LastStatePublication:
    """When a round's state was last published, and whether it has changed since."""

    at: float
    is_stale: bool = False


def dispatch_to_round(changes: StateChanges, round_id: str, event: Event) -> None:
    """Apply an event to one round, if that round exists."""
    before = changes.get(kinds.ROUND, round_id)
    if before is not None:
        context = RoundContext(changes, before, event.at)
        transitions = state_machine.step(context, event)
        if context.round.fit != before.fit:
            _publish_fit_progress(context)
        commit_round(context, transitions)
        if (
            context.round.timing.wait_status != before.timing.wait_status
            and not context.round.status.final
        ):
            timeouts.publish_wait_status(context)


def _publish_fit_progress(context: RoundContext) -> None:
    """Store the progress of a fit of boosted trees in its experiment, and publish it."""
    changes, experiment = context.changes, experiment_of(context)
    assert experiment is not None
    experiment = replace(experiment, fit=context.round.fit)
    changes.put(kinds.EXPERIMENT, experiment.experiment_id, experiment)
    changes.emit(published_state.state_message(experiment, changes.retention.expiry_s))


def dispatch_to_running_rounds(
    changes: StateChanges, event: Event, only: RoundStatus | None = None
) -> None:
    """Apply an event to every running round, or only to those with the status `only`."""
    for round_ in running_rounds(changes):
        if only in (None, round_.status):
            dispatch_to_round(changes, round_.round_id, event)


def running_rounds(changes: StateChanges) -> list[Round]:
    """Return the unfinished rounds, oldest first."""
    return [round_ for round_ in changes.all(kinds.ROUND).values() if not round_.status.final]


def commit_round(context: RoundContext, transitions: Sequence[Transition] = ()) -> None:
    """Store a changed round, publish its state, and finalize it if it has just finished."""
    if not context.changed:
        return
    has_finished = bool(transitions) and context.round.status.final
    if has_finished:
        for proplet_id in context.invited:  # A task's state may have preceded the round's request.
            record_script_warnings(context, proplet_id, context.task(proplet_id))
        context.update_group("diagnostics", device_failures=final_device_failures(context))
    context.changes.put(kinds.ROUND, context.round.round_id, context.round)
    _publish_state(context, now=bool(transitions))
    if has_finished:
        _finish(context)


def _publish_state(context: RoundContext, *, now: bool = False) -> None:
    """Publish a round's live state, throttled for large rounds unless `now` is set."""
    changes, round_id = context.changes, context.round.round_id
    now = now or context.round.tally.invited <= MAX_UNTHROTTLED_PARTICIPANTS
    shown = changes.get(LAST_PUBLICATION, round_id)
    timer = f"{PUBLISH_TIMER}/{round_id}"
    interval_s = max(PUBLISH_EVERY_S, context.round.tally.invited * PUBLISH_S_PER_PARTICIPANT)
    if now or shown is None or context.at >= shown.at + interval_s:
        changes.put(LAST_PUBLICATION, round_id, LastStatePublication(context.at))
        changes.emit(state_message(context, changes.retention.expiry_s))
        if shown is not None and shown.is_stale:
            changes.emit(ClearTimer(timer))
    elif not shown.is_stale:
        changes.put(LAST_PUBLICATION, round_id, LastStatePublication(shown.at, is_stale=True))
        changes.emit(SetTimer(timer, shown.at + interval_s))


def publish_throttled_state(changes: StateChanges, round_id: str, at: float) -> None:
    """Publish a round's state after the throttle has delayed it."""
    round_ = changes.get(kinds.ROUND, round_id)
    if round_ is not None:
        changes.put(LAST_PUBLICATION, round_id, LastStatePublication(at))
        changes.emit(state_message(RoundContext(changes, round_, at), changes.retention.expiry_s))


def on_presence_changed(changes: StateChanges, proplet_id: str, at: float) -> None:
    """Republish the state of each round that is waiting for a proplet whose presence changed."""
    for round_ in running_rounds(changes):
        context = RoundContext(changes, round_, at)
        participant = context.participant(proplet_id)
        if (
            round_.is_collecting_updates
            and participant is not None
            and participant.accepted is None
        ):
            _publish_state(context)


def on_script_warnings(context: RoundContext, event: TaskStateChanged) -> None:
    """Store a task's new warnings, even if its round or experiment has finished."""
    record_script_warnings(context, event.participant, event.task)
    commit_round(context)
    if context.changed and context.round.status.final:
        event_handlers.add_late_notices(context.changes, context.round)


def on_transfer_progress(
    changes: StateChanges, proplet_id: str, progress: TransferProgress, at: float
) -> None:
    """Apply a device's transfer progress to the round that waits for that task's update, if any."""
    launch = progress.task_id.removesuffix(DERIVED_SEPARATOR + proplet_id)
    round_ = changes.get(kinds.ROUND, target_round_id(changes, launch, proplet_id))
    if round_ is None or round_.status is not RoundStatus.OPEN or not round_.has_large_model:
        return
    context = RoundContext(changes, round_, at)
    participant = context.participant(proplet_id)
    if participant is None or participant.accepted or participant.cannot_contribute:
        return
    transfers.record_progress(context, proplet_id, progress)
    if context.changed:
        commit_round(context)
    else:
        _publish_state(context)


def _finish(context: RoundContext) -> None:
    changes, round_id = context.changes, context.round.round_id
    outcome = make_outcome(
        context, device_speeds.update_speeds(context), frozen_downloads.record_downloads(context)
    )
    changes.put(kinds.OUTCOME, round_id, outcome)
    changes.emit(
        outcome_message(round_id, outcome, changes.retention.expiry_s), build_end_event(context)
    )
    changes.put(kinds.START_PAYLOAD, round_id, None)
    changes.put(kinds.SHAPES, round_id, None)
    changes.put(kinds.CHECKED_PARTICIPANTS, round_id, None)
    changes.put(kinds.STATUS_SINCE, round_id, None)
    transfers.forget_transfers(context)
    done = [
        proplet_id
        for proplet_id, participant in context.participants()
        if participant.accepted or not context.round.stragglers.max_staleness
    ]
    release_updates(context, done)
    for proplet_id in done:
        context.forget_task(proplet_id)
    privacy_accounting.carry_over_spend(changes, context.round)
    if context.round.needs_rollback:
        rollbacks.roll_back_round(changes, context.round, context.at)
    event_handlers.on_round_ended(changes, context.round, context.at)
    publish_running_rounds(changes)
    _evict_old_rounds(changes)
    clean_up_files(changes, context.at)


def _ended(changes: StateChanges) -> list[Round]:
    """Return the finished rounds, most recent first."""
    ended = [round_ for round_ in changes.all(kinds.ROUND).values() if round_.status.final]
    ended.reverse()
    return sorted(ended, key=lambda round_: round_.outcome.ended_at or 0.0, reverse=True)


def _evict_old_rounds(changes: StateChanges) -> None:
    """Evict old finished rounds from the coordinator's state to stay within retention limits.

    Their participants go first, then all but a record of their id and result. An experiment that
    has not ended keeps its last training round, from which it plans its evaluations.
    """
    in_use = {
        round_id_of(experiment, experiment.rounds_ended)
        for experiment in changes.all(kinds.EXPERIMENT).values()
        if not isinstance(experiment.phase, Ended)
    }
    ended = [finished for finished in _ended(changes) if not finished.stragglers.max_staleness]
    trained = [finished for finished in ended if not finished.is_evaluation]
    for round_ in (
        *trained[min(changes.retention.spools, changes.retention.rounds) :],
        *(finished for finished in ended if finished.is_evaluation),
    ):
        if round_.round_id not in in_use:
            _evict_participants(changes, round_.round_id)
    for round_ in ended[changes.retention.rounds :]:
        if (round_id := round_.round_id) in in_use:
            continue
        event_handlers.archive_round_metrics(changes, round_id)
        forget_round(changes, round_id)
        if not round_.is_id_free:
            record = UsedRoundIdRecord(round_.start_sha256, describe_result(round_))
            changes.put(kinds.USED_ROUND_ID, round_id, record)


def forget_round(changes: StateChanges, round_id: str) -> None:
    """Delete a finished round's state and its retained messages."""
    _evict_participants(changes, round_id)
    changes.put(kinds.ROUND, round_id, None)
    changes.put(kinds.OUTCOME, round_id, None)
    changes.put(FIT, round_id, None)
    changes.emit(ClearTimer(f"{PUBLISH_TIMER}/{round_id}"))
    for topic in (ROUND_STATE, ROUND_COMPLETE):
        changes.emit(Publish(topic.format(round_id=round_id), retain=True))


def _evict_participants(changes: StateChanges, round_id: str) -> None:
    invited = changes.get(INVITED, round_id)
    for proplet_id in invited.participants if invited else ():
        changes.put(PARTICIPANT, participant_key(round_id, proplet_id), None)
    changes.put(INVITED, round_id, None)
    changes.put(SUMMED, round_id, None)


def clean_up_files(
    changes: StateChanges, at: float, *, killed: bool = False, deleted: bool = False
) -> None:
    """Delete the spooled updates, cached models and strategy states that are no longer needed.

    An aggregating round's model may already be on disk under a digest that the core does not know
    yet. In that case models are left until the next cleanup, at the latest when that round ends.

    Args:
        changes: The current state.
        at: Cutoff in epoch seconds. Newer files are retained.
        killed: Whether a process may have been killed between spooling and recording an update.
        deleted: Whether an operator has deleted versions, whose rounds then keep no files.
    """
    ended, open_ = (
        [round_ for round_ in _ended(changes) if not round_.is_evaluation],
        running_rounds(changes),
    )
    open_ += [round_ for round_ in ended if round_.stragglers.max_staleness]
    if deleted:
        ended = deletion.rounds_with_listed_model(ended, changes.require(kinds.MODEL_INDEX, ""))
    models = [round_.base.digest for round_ in open_ if round_.base]
    models += [training.digest for training in changes.all(TRAINING).values()]
    models += [publication.digest for publication in active_publications(changes)]
    waiting = (run.submission for run in changes.all(kinds.EXPERIMENT).values() if run.submission)
    models += [step.creation.digest for step in waiting if step.creation and step.creation.digest]
    published = _newest_that_fit(changes, ended[:_MODELS_KEPT], _model_bytes)
    models += [round_.publication.digest for round_ in published if round_.publication]
    kept = (*open_, *_newest_that_fit(changes, ended[: changes.retention.spools], _update_bytes))
    rounds = [
        round_id for round_ in kept for round_id in (round_.round_id, *round_.stragglers.launches)
    ]
    rounds += [spool.partition("/")[0] for spool in _fit_spools(changes)]
    unknown = any(round_.status is RoundStatus.AGGREGATING for round_ in open_)
    unknown = unknown or bool(changes.all(FETCHING))
    files = None if unknown else tuple(dict.fromkeys(models))
    spools = _spools_to_retain(changes) if killed else None
    states = _strategy_states_to_retain(changes, ended, files, deleted=deleted)
    lines = changes.require(kinds.MODEL_INDEX, "").models.values() if states else ()
    latest = tuple(version.digest for line in lines for version in line.versions[-1:])
    changes.emit(Tidy(tuple(dict.fromkeys(rounds)), files, at, spools, states, latest))


def _newest_that_fit(
    changes: StateChanges, ended: Sequence[Round], size: Callable[[RoundContext], int]
) -> Sequence[Round]:
    """Return the first rounds whose files fit the disk budget together, and at least one."""
    totals = accumulate(size(RoundContext(changes, round_, 0.0)) for round_ in ended)
    return ended[: max(1, sum(total <= changes.retention.max_bytes for total in totals))]


def _model_bytes(context: RoundContext) -> int:
    return context.round.base.size if context.round.base else 0


def _update_bytes(context: RoundContext) -> int:
    return sum(update.size or _model_bytes(context) for update in context.accepted_updates())


def _strategy_states_to_retain(
    changes: StateChanges, ended: Sequence[Round], models: tuple[str, ...] | None, *, deleted: bool
) -> tuple[str, ...] | None:
    """Return the digests of the models that a round may start from, to retain their strategy state.

    None retains all states. It is returned if the models are unknown, or if the latest round
    specified no strategy and no version was deleted.
    """
    index = changes.get(kinds.MODEL_INDEX, "")
    if models is None or index is None or not (deleted or (ended and ended[0].policy.averaging)):
        return None
    listed = (version.digest for line in index.models.values() for version in line.versions)
    return tuple(dict.fromkeys((*models, *listed)))


def _spools_to_retain(changes: StateChanges) -> tuple[str, ...]:
    """Return the spool files of all updates that are accepted or still await validation."""
    updates = [
        update
        for participant in changes.all(PARTICIPANT).values()
        for update in (participant.accepted, participant.held)
        if update is not None
    ]
    spools = (update.spool for update in (*updates, *changes.all(SUMMED).values()))
    return *spools, *_fit_spools(changes)


def _fit_spools(changes: StateChanges) -> list[str]:
    """Return the spool files of the fits that are running or can be resumed."""
    return [spool for run in changes.all(FIT).values() for spool in run.spools]
