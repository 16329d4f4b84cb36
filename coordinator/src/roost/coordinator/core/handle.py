"""The core's entry point, which dispatches each event to rounds, experiments and rollbacks."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final

from roost.chassis.core import (
    Connected,
    DeadLettered,
    Decision,
    Disconnected,
    Started,
    StateView,
    TimerFired,
)
from roost.chassis.effects import SetTimer, note
from roost.chassis.problems.records import OPEN_PROBLEMS, OpenProblems
from roost.coordinator.core import kinds
from roost.coordinator.core.dispatch import (
    experiment_requests,
    retained_messages,
    round_dispatch,
    round_requests,
)
from roost.coordinator.core.effects import SERVICE_EFFECTS, DropSpools, FetchUpdate
from roost.coordinator.core.events import (
    AggregationFailed,
    AggregationSucceeded,
    BaseModelRead,
    BaseModelUnavailable,
    EvaluationArrived,
    ExperimentRequested,
    ExperimentResumeRequested,
    ExperimentStopRequested,
    FleetPageRead,
    InitialModelArrived,
    InitialModelFetched,
    LostUpdatesFound,
    ModelAdoptionRequested,
    ModelIndexReceived,
    OperatorLabelsReceived,
    PreparationTaskChanged,
    PropletPresenceCleared,
    PropletPresenceReceived,
    RequestRejected,
    RollbackRequested,
    RoundRequested,
    RoundRequestInvalid,
    RoundStartsRejected,
    SecureSumFinished,
    SecureTotalArrived,
    SecureTotalManifestArrived,
    ServiceFaultReported,
    TableModelChecked,
    TableSurveyAnswered,
    TaskStateChanged,
    TelemetryReceived,
    UpdateArrived,
    UpdateFetchFinished,
    UpdateManifestArrived,
    UpdateUnreadable,
)
from roost.coordinator.core.experiment import (
    event_handlers,
    learning_curves,
    local_baselines,
    result_table,
    retention,
    storage_faults,
    table_checks,
)
from roost.coordinator.core.experiment.state import Experiment, LearningCurveChunk
from roost.coordinator.core.external_state import (
    PropletInfo,
    RejectedRoundStartRequest,
    RetentionLimits,
    TaskInfo,
)
from roost.coordinator.core.migrations import MIGRATIONS
from roost.coordinator.core.model import ancestry, deletion, early_requests, ownership, rollbacks
from roost.coordinator.core.model.state import CompletedRollback, OwnedModel, Rollback
from roost.coordinator.core.model.tensor_shapes import BaseModelShapes
from roost.coordinator.core.planning import removed_devices
from roost.coordinator.core.planning.client_sampling import MAINS
from roost.coordinator.core.planning.device_readiness import POWER, UNWRITABLE_UNTIL
from roost.coordinator.core.round import (
    admission,
    device_speeds,
    download_queue,
    frozen_downloads,
    transfers,
)
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.fit import steps as fit_steps
from roost.coordinator.core.round.fit.effects import (
    AnswerArrived,
    AnswerOffered,
    FitAdvanced,
    FitEvent,
    FitStepFailed,
    SumFailed,
    SumLaunched,
    SumTaskChanged,
)
from roost.coordinator.core.round.fit.state import FIT, SUM_REPORTS, FitRun
from roost.coordinator.core.round.participants import (
    INVITED,
    PARTICIPANT,
    TRAINING,
    InvitedParticipants,
    Participant,
    TrainingAssignment,
    participant_key,
    target_round_id,
)
from roost.coordinator.core.round.retry_limits import DEFAULT_RETRY_PAUSE_S
from roost.coordinator.core.round.secure_aggregation import SUMMED, SecureSum
from roost.coordinator.core.round.state import (
    PublishedRoundOutcome,
    Round,
    RoundStartPayload,
    UsedRoundIdRecord,
)
from roost.coordinator.core.round.task_tracking import build_cancel_request
from roost.coordinator.core.state_changes import NO_PURPOSES, StateChanges
from roost.coordinator.core.states import CoordinatorStatus, RoundBindings
from roost.coordinator.core.status import (
    STATUS,
    STATUS_TIMER,
    count_refusal,
    publish_refusals,
    publish_running_rounds,
)
from roost.coordinator.core.submission import handlers as submissions
from roost.protocol.round.fit_sums import CONTINUES
from roost.protocol.round.messages import CLIENT_HYPERPARAMS, RoundStatus
from roost.protocol.round.refusals import BLOB_UNAVAILABLE, LATE, UNKNOWN_ROUND
from roost.protocol.round.topics import FIT_START, ROUND_START
from roost.wire.purposes import PurposeCatalog
from roost.wire.refusal import SET_ASIDE

ORPHAN_TIMEOUT_S: Final = 10.0
_SUBMISSION_INPUTS: Final = (
    FleetPageRead,
    PropletPresenceReceived,
    ModelIndexReceived,
    PreparationTaskChanged,
    InitialModelFetched,
)
_STORED_KINDS: Final[Mapping[str, type[Any]]] = {
    kinds.ROUND: Round,
    INVITED: InvitedParticipants,
    PARTICIPANT: Participant,
    TRAINING: TrainingAssignment,
    SUMMED: SecureSum,
    FIT: FitRun,
    download_queue.WAITING: FetchUpdate,
    kinds.START_PAYLOAD: RoundStartPayload,
    kinds.SHAPES: BaseModelShapes,
    kinds.OUTCOME: PublishedRoundOutcome,
    kinds.USED_ROUND_ID: UsedRoundIdRecord,
    kinds.EXPERIMENT: Experiment,
    learning_curves.KIND: LearningCurveChunk,
    result_table.KIND: result_table.ResultsPart,
    local_baselines.KIND: local_baselines.RoundWork,
    kinds.ROLLBACK: Rollback,
    kinds.COMPLETED_ROLLBACK: CompletedRollback,
    ownership.KIND: OwnedModel,
    ancestry.KIND: ancestry.Ancestry,
    device_speeds.KIND: device_speeds.PublishedDeviceSpeeds,
    STATUS: CoordinatorStatus,
    removed_devices.KIND: tuple[str, ...],
    admission.KIND: RoundBindings,
    OPEN_PROBLEMS: OpenProblems,
}
_ON_DISK_ONLY: Final[frozenset[str]] = frozenset(
    {
        kinds.OUTCOME,
        kinds.USED_ROUND_ID,
        kinds.COMPLETED_ROLLBACK,
        learning_curves.KIND,
        result_table.KIND,
        local_baselines.KIND,
    }
)
_VOLATILE_KINDS: Final[frozenset[str]] = frozenset(
    {
        kinds.CONNECTION,
        kinds.MODEL_INDEX,
        kinds.OPERATOR_LABELS,
        kinds.PROPLET,
        POWER,
        kinds.FREE_DISK_MB,
        UNWRITABLE_UNTIL,
        kinds.TASK_LIMITS,
        transfers.KIND,
        kinds.TASK,
        kinds.ORPHAN_SINCE,
        kinds.CHECKED_PARTICIPANTS,
        kinds.STATUS_SINCE,
        round_dispatch.LAST_PUBLICATION,
        kinds.REJECTED_START,
        kinds.UNBOUND,
        kinds.PROPLET_COUNT,
        download_queue.FETCHING,
        kinds.FINISHED_TASKS,
        table_checks.SURVEY,
        SUM_REPORTS,
        *frozen_downloads.VOLATILE,
        *submissions.VOLATILE,
    }
)


class CoordinatorCore:
    """The coordinator's decision logic.

    Attributes:
        kinds: The kinds of persistent state and their types.
        volatile: The kinds of state that are rebuilt after a reconnect and are not stored.
        migrations: The upgrades of states that earlier releases stored.
        effects: The effect types that the adapters perform.
    """

    kinds = _STORED_KINDS
    cold = _ON_DISK_ONLY
    volatile = _VOLATILE_KINDS
    migrations = MIGRATIONS
    effects: tuple[type[Any], ...] = SERVICE_EFFECTS

    def __init__(
        self,
        keep: RetentionLimits,
        retry_pause_s: float = DEFAULT_RETRY_PAUSE_S,
        purposes: PurposeCatalog = NO_PURPOSES,
    ) -> None:
        """Initialize the core with the settings that `StateChanges` describes."""
        self._keep, self._retry_pause_s, self._purposes = keep, retry_pause_s, purposes

    def handle(self, event: Any, view: StateView) -> Decision:
        """Return the state changes and effects that result from one event."""
        changes = StateChanges(view, self._keep, self._retry_pause_s, self._purposes)
        _HANDLERS[type(event)](changes, event)
        if isinstance(event, _SUBMISSION_INPUTS):
            submissions.check_soon(changes, event.at)
        return changes.decision()


def _started(changes: StateChanges, event: Started) -> None:
    round_dispatch.clean_up_files(changes, event.at, killed=True)
    publish_running_rounds(changes)


def _connected(changes: StateChanges, event: Connected) -> None:
    admission.announce(changes)
    submissions.on_connected(changes, event.at)
    retained_messages.start_waiting_for_retained(changes, event.at)
    round_dispatch.dispatch_to_running_rounds(changes, event)


def _disconnected(changes: StateChanges, _event: Disconnected) -> None:
    changes.put(kinds.CONNECTION, "", None)
    changes.put(kinds.MODEL_INDEX, "", None)


def _index_read(changes: StateChanges, event: ModelIndexReceived) -> None:
    deleted = deletion.find_new_deletions(changes.get(kinds.MODEL_INDEX, ""), event.index)
    changes.put(kinds.MODEL_INDEX, "", event.index)
    if deleted:
        ancestry.forget_unlisted(changes, event.index)
        rollbacks.cancel_if_deleted(changes, deleted, event.at)
        round_dispatch.clean_up_files(changes, event.at, deleted=True)
    retention.on_index_read(changes, event.index)
    ownership.claim_local_models(changes, event.index)
    rollbacks.advance_rollbacks(changes, event.at)
    event_handlers.on_index_read(changes, event.at)
    round_dispatch.dispatch_to_running_rounds(changes, event)


def _proplet_seen(changes: StateChanges, event: PropletPresenceReceived) -> None:
    if not event.offline:
        removed_devices.record_return(changes, event.proplet_id)
    before = changes.get(kinds.PROPLET, event.proplet_id)
    is_away, since = event.offline or event.capabilities.asleep, before and before.unavailable_since
    info = PropletInfo(event.offline, event.capabilities, (since or event.at) if is_away else None)
    if before == info:
        return
    count: int = changes.get(kinds.PROPLET_COUNT, "") or 0
    if before is None and count >= changes.retention.proplets:
        # Ignore the newcomer, so that a flood of made-up ids cannot evict known proplets.
        changes.emit(note("proplet.ignored", "warning", "too_many", proplet=event.proplet_id))
        return
    changes.put(kinds.PROPLET, event.proplet_id, info)
    changes.put(kinds.PROPLET_COUNT, "", count + (before is None))
    if before is not None:
        if (before.offline, before.unavailable_since) != (info.offline, info.unavailable_since):
            round_dispatch.on_presence_changed(changes, event.proplet_id, event.at)
        return
    connection = changes.get(kinds.CONNECTION, "")
    if connection is not None:
        changes.put(kinds.CONNECTION, "", replace(connection, last_new_proplet_at=event.at))
    round_dispatch.dispatch_to_running_rounds(changes, event, only=RoundStatus.PREPARING)


def _proplet_relabeled(changes: StateChanges, event: OperatorLabelsReceived) -> None:
    """Record an operator's labels, which may arrive before the proplet's presence."""
    changes.put(kinds.OPERATOR_LABELS, event.proplet_id, event.labels or None)


def _fleet_page_read(changes: StateChanges, page: FleetPageRead) -> None:
    for event in page.events:
        if isinstance(event, PropletPresenceCleared):  # The broker may only have lost it.
            _forget_proplet(changes, event)
        else:
            _HANDLERS[type(event)](changes, event)
    retained_messages.on_fleet_page(changes, page.at, is_listing=page.is_listing)


def _presence_cleared(changes: StateChanges, event: PropletPresenceCleared) -> None:
    if not event.is_removal:
        _forget_proplet(changes, event)
        return
    removed_devices.record_removal(changes, event.proplet_id)
    round_dispatch.dispatch_to_running_rounds(changes, event)
    _forget_proplet(changes, event)
    event_handlers.recheck_waiting(changes, event.at)


def _forget_proplet(changes: StateChanges, event: PropletPresenceCleared) -> None:
    """Forget a proplet without a presence, or mark it offline if it is in a running round."""
    proplet_id = event.proplet_id
    running = round_dispatch.running_rounds(changes)
    if changes.get(kinds.PROPLET, proplet_id) is None:
        return
    if any(
        changes.get(PARTICIPANT, participant_key(round_.round_id, proplet_id)) is not None
        for round_ in running
    ):
        _proplet_seen(changes, PropletPresenceReceived(event.at, proplet_id, offline=True))
        return
    changes.put(kinds.PROPLET, proplet_id, None)
    changes.put(frozen_downloads.DEVICE_PARTS, proplet_id, None)
    changes.put(kinds.PROPLET_COUNT, "", changes.require(kinds.PROPLET_COUNT, "") - 1)


def _telemetry_received(changes: StateChanges, event: TelemetryReceived) -> None:
    """Record a device's power state (unless it is on mains power), free disk and transfers."""
    changes.put(POWER, event.proplet_id, None if event.power == MAINS else event.power)
    changes.put(kinds.FREE_DISK_MB, event.proplet_id, event.disk_free_mb)
    storage_faults.record_device_disk(changes, event)
    for progress in event.transfers:
        round_dispatch.on_transfer_progress(changes, event.proplet_id, progress, event.at)


def _starts_rejected(changes: StateChanges, event: RoundStartsRejected) -> None:
    changes.put(kinds.UNBOUND, ROUND_START.template, event.unbound or None)
    changes.put(kinds.UNBOUND, CLIENT_HYPERPARAMS, event.lacks_client_hyperparams or None)
    changes.put(kinds.UNBOUND, FIT_START.template, event.lacks_fit_binding or None)
    changes.put(kinds.UNBOUND, CONTINUES, event.lacks_follow_ups or None)
    changes.put(kinds.TASK_LIMITS, "", event.limits or None)
    if event.bindings is not None and event.bindings != admission.round_bindings(changes):
        changes.put(admission.KIND, "", event.bindings)
        for round_ in round_dispatch.running_rounds(changes):
            if round_.status is RoundStatus.OPEN:  # The manager may already hold its request.
                admission.decide(changes, round_.start_sha256, accepted=True)
    refused = changes.all(kinds.REJECTED_START)
    for sha256 in [digest for digest in refused if digest not in event.reasons]:
        changes.put(kinds.REJECTED_START, sha256, None)
    for sha256, reason in event.reasons.items():
        if sha256 not in refused:
            changes.put(kinds.REJECTED_START, sha256, RejectedRoundStartRequest(reason, event.at))
    for round_ in round_dispatch.running_rounds(changes):
        if round_.start_sha256 in event.reasons:
            round_dispatch.dispatch_to_round(changes, round_.round_id, event)


def _task_changed(changes: StateChanges, event: TaskStateChanged) -> None:
    round_id, task = event.round_id, replace(event.task, at=event.at)
    key = participant_key(round_id, event.participant)
    round_id = target_round_id(changes, round_id, event.participant)
    round_ = changes.get(kinds.ROUND, round_id)
    if round_ is not None:
        if _is_tracked(changes, round_, event.participant):
            changes.put(kinds.TASK, key, task)
        round_dispatch.on_script_warnings(RoundContext(changes, round_, event.at), event)
        round_dispatch.dispatch_to_round(changes, round_id, event)
    elif changes.get(kinds.USED_ROUND_ID, round_id) is not None:
        if not task.status.final:
            changes.emit(build_cancel_request(task, "round closed"))
    else:
        changes.put(kinds.TASK, key, task)
        if changes.get(kinds.ORPHAN_SINCE, round_id) is None:
            changes.put(kinds.ORPHAN_SINCE, round_id, event.at)
            changes.emit(SetTimer(f"stray/{round_id}", event.at + ORPHAN_TIMEOUT_S))


def _is_tracked(changes: StateChanges, round_: Round, proplet_id: str) -> bool:
    """Return whether a round still tracks the state of a participant's task."""
    participant = changes.get(PARTICIPANT, participant_key(round_.round_id, proplet_id))
    if participant is None or not round_.status.final:
        return participant is not None
    return round_.stragglers.max_staleness > 0 and participant.accepted is None


def _cancel_orphan_tasks(changes: StateChanges, round_id: str, at: float) -> None:
    """Cancel and forget the tasks of a round that this coordinator does not know."""
    is_known = changes.get(kinds.ROUND, round_id) is not None
    connection = changes.get(kinds.CONNECTION, "")
    due = (at if connection is None else connection.connected_at) + ORPHAN_TIMEOUT_S
    if due > at and not is_known:
        # The start request may have been lost in a disconnect, so allow time for a resend.
        changes.emit(SetTimer(f"stray/{round_id}", due))
        return
    changes.put(kinds.ORPHAN_SINCE, round_id, None)
    for key, task in _tasks_of(changes, round_id).items():
        if changes.get(PARTICIPANT, key) is not None:
            continue
        changes.put(kinds.TASK, key, None)
        if not (is_known or task.status.final):
            changes.emit(build_cancel_request(task, "unknown round"))
            changes.emit(note("task.cancelled", "warning", "unknown_round", task_id=task.task_id))


def _tasks_of(changes: StateChanges, round_id: str) -> dict[str, TaskInfo]:
    prefix = participant_key(round_id, "")
    return {key: task for key, task in changes.all(kinds.TASK).items() if key.startswith(prefix)}


def _update(
    changes: StateChanges,
    event: UpdateArrived | EvaluationArrived | UpdateManifestArrived | UpdateUnreadable,
) -> None:
    sender = event.arrival.sender if isinstance(event, UpdateArrived) else event.sender
    round_id = target_round_id(changes, event.round_id, sender)
    if (round_ := changes.get(kinds.ROUND, round_id)) is not None and not round_.policy.is_fit:
        round_dispatch.dispatch_to_round(changes, round_id, event)
        return
    past = changes.get(kinds.USED_ROUND_ID, event.round_id)
    refusal = UNKNOWN_ROUND if past is None else LATE
    detail = f"update for round '{event.round_id}'"
    count_refusal(changes, event.at, refusal, detail + (f", which {past.outcome}" if past else ""))
    if isinstance(event, UpdateArrived):
        changes.emit(DropSpools((event.arrival.spool,)))


def _total(changes: StateChanges, event: SecureTotalArrived | SecureTotalManifestArrived) -> None:
    """Pass a secure aggregation total to its round, or discard it if the round no longer waits."""
    if _awaits_total(changes, event.round_id):
        round_dispatch.dispatch_to_round(changes, event.round_id, event)
    elif isinstance(event, SecureTotalArrived):
        changes.emit(DropSpools((event.total.spool,)))


def _sum_ended(changes: StateChanges, event: SecureSumFinished) -> None:
    if _awaits_total(changes, event.round_id):
        round_dispatch.dispatch_to_round(changes, event.round_id, event)
    elif event.problem is not None:
        _fit_event(changes, SumFailed(event.at, event.round_id, event.problem))


def _awaits_total(changes: StateChanges, round_id: str) -> bool:
    """Return whether a round waits for the secure sum of its updates."""
    if (round_ := changes.get(kinds.ROUND, round_id)) is None or round_.policy.is_fit:
        return False
    return round_.policy.is_summed and round_.is_collecting_updates


def _fit_event(changes: StateChanges, event: FitEvent) -> None:
    if (round_id := fit_steps.find_round_id(changes, event)) is None:
        fit_steps.ignore(changes, event)
    else:
        round_dispatch.dispatch_to_round(changes, round_id, event)


def _unreadable(changes: StateChanges, event: UpdateUnreadable) -> None:
    _update(changes, event)
    if event.refusal is BLOB_UNAVAILABLE:
        download_queue.check_for_lost_updates(changes)


def _lost_updates_found(changes: StateChanges, event: LostUpdatesFound) -> None:
    """Request a resend of all large updates that the broker lost, in one batch per round."""
    lost = [offer for offer in event.offers if download_queue.dequeue(changes, offer)]
    for offer in lost:
        detail = "the broker lost the update while it was queued for download"
        unreadable = UpdateUnreadable(
            event.at, offer.round_id, offer.sender, BLOB_UNAVAILABLE, detail
        )
        round_dispatch.dispatch_to_round(
            changes, target_round_id(changes, offer.round_id, offer.sender), unreadable
        )
    for round_id in dict.fromkeys(
        target_round_id(changes, offer.round_id, offer.sender) for offer in lost
    ):
        round_dispatch.dispatch_to_round(
            changes, round_id, TimerFired(event.at, f"check/{round_id}")
        )


def _base_model_fetched(changes: StateChanges, event: BaseModelRead | BaseModelUnavailable) -> None:
    if changes.get(kinds.ROLLBACK, event.for_id) is not None:
        rollbacks.on_model_fetched(changes, event)
    else:
        round_dispatch.dispatch_to_round(changes, event.for_id, event)


def _aggregated(changes: StateChanges, event: AggregationSucceeded | AggregationFailed) -> None:
    round_dispatch.dispatch_to_round(changes, event.round_id, event)


def _timer_fired(changes: StateChanges, event: TimerFired) -> None:
    kind, _, id_ = event.key.partition("/")
    if kind == "stray":
        _cancel_orphan_tasks(changes, id_, event.at)
    elif kind == retained_messages.TIMER:
        retained_messages.check_retained_complete(changes, event)
    elif kind == early_requests.TIMER:
        early_requests.on_timer_fired(changes, event)
    elif kind == submissions.TIMER:
        submissions.check(changes, event.at)
    elif kind == STATUS_TIMER:
        publish_refusals(changes, event.at)
    elif kind == round_dispatch.PUBLISH_TIMER:
        round_dispatch.publish_throttled_state(changes, id_, event.at)
    elif kind == "experiment":
        experiment_requests.on_timer_fired(changes, id_, event.at)
    elif changes.get(kinds.ROLLBACK, id_) is not None:
        rollbacks.on_timer_fired(changes, id_, event.at)
    else:
        round_dispatch.dispatch_to_round(changes, id_, event)


def _request_rejected(changes: StateChanges, event: RequestRejected) -> None:
    count_refusal(changes, event.at, event.refusal, event.detail)


def _set_aside(changes: StateChanges, event: DeadLettered) -> None:
    count_refusal(changes, event.at, SET_ASIDE, event.text)


_HANDLERS: Final[Mapping[type[Any], Callable[[StateChanges, Any], None]]] = {
    Started: _started,
    Connected: _connected,
    Disconnected: _disconnected,
    TimerFired: _timer_fired,
    ModelIndexReceived: _index_read,
    PropletPresenceReceived: _proplet_seen,
    FleetPageRead: _fleet_page_read,
    PropletPresenceCleared: _presence_cleared,
    OperatorLabelsReceived: _proplet_relabeled,
    TelemetryReceived: _telemetry_received,
    ServiceFaultReported: storage_faults.record_service_fault,
    RoundStartsRejected: _starts_rejected,
    TaskStateChanged: _task_changed,
    UpdateArrived: _update,
    EvaluationArrived: _update,
    UpdateManifestArrived: _update,
    SecureTotalArrived: _total,
    SecureTotalManifestArrived: _total,
    SecureSumFinished: _sum_ended,
    UpdateUnreadable: _unreadable,
    FitAdvanced: _fit_event,
    FitStepFailed: _fit_event,
    SumLaunched: _fit_event,
    SumFailed: _fit_event,
    SumTaskChanged: _fit_event,
    AnswerOffered: _fit_event,
    AnswerArrived: _fit_event,
    UpdateFetchFinished: download_queue.on_fetch_finished,
    LostUpdatesFound: _lost_updates_found,
    BaseModelRead: _base_model_fetched,
    BaseModelUnavailable: _base_model_fetched,
    AggregationSucceeded: _aggregated,
    AggregationFailed: _aggregated,
    RoundRequested: experiment_requests.on_round_requested,
    RoundRequestInvalid: round_requests.on_invalid_request,
    RequestRejected: _request_rejected,
    DeadLettered: _set_aside,
    RollbackRequested: early_requests.on_requested,
    ModelAdoptionRequested: early_requests.on_requested,
    ExperimentRequested: experiment_requests.on_experiment_requested,
    ExperimentStopRequested: experiment_requests.on_stop_requested,
    ExperimentResumeRequested: experiment_requests.on_resume_requested,
    PreparationTaskChanged: submissions.on_task_changed,
    InitialModelArrived: submissions.on_model_arrived,
    InitialModelFetched: submissions.on_model_fetched,
    TableModelChecked: event_handlers.on_table_checked,
    TableSurveyAnswered: event_handlers.on_table_checked,
}
