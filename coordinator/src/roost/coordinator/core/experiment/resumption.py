"""Resumption of an experiment that has failed, stopped or completed (EXP-081 ff.).

It keeps its record, and continues from its own last version. Strategy state and privacy spend
belong to that version, so they carry over.
"""

from dataclasses import replace

from roost.chassis.effects import note
from roost.coordinator.core import kinds
from roost.coordinator.core.aggregation.strategy_loader import strategy_class
from roost.coordinator.core.errors import ResumeError
from roost.coordinator.core.events import ExperimentResumeRequested
from roost.coordinator.core.experiment import early_stopping, promotion, resumed_privacy
from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.experiment.published_state import published_status, state_message
from roost.coordinator.core.experiment.resumed_devices import change_devices
from roost.coordinator.core.experiment.start_requests import round_id_of
from roost.coordinator.core.experiment.state import Ended, Experiment, Patience, Timing
from roost.coordinator.core.planning.device_readiness import FleetSnapshot
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.status import count_refusal
from roost.protocol.round.messages import (
    ExperimentResume,
    ExperimentStart,
    ExperimentStatus,
    ModelIndex,
    ModelVersion,
    ResumeOutcome,
    Until,
    UpdateType,
)
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.planning.request_validation import find_experiment_error
from roost.protocol.round.planning.resume import (
    NEVER_STARTED,
    describe_busy_model,
    describe_missing_version,
    find_total_error,
)
from roost.protocol.round.planning.resumed_base import find_restored_version, returns_to_production
from roost.protocol.round.promotion import PromotionOutcome
from roost.protocol.round.protection import find_protection_error
from roost.protocol.round.refusals import NOT_RESUMABLE
from roost.protocol.round.topics import model_name
from roost.wire.notes import INFO, WARNING
from roost.wire.refusal import RejectedError
from roost.wire.requester import name_of, require_owner


def accept_resume(changes: StateChanges, event: ExperimentResumeRequested) -> Experiment | None:
    """Return the experiment to resume, or publish why that is impossible and return None."""
    name, request_id, at = event.experiment_id, event.request.request_id, event.at
    known = changes.get(kinds.EXPERIMENT, name)
    if known is None:
        count_refusal(changes, at, NOT_RESUMABLE, f"cannot resume unknown experiment '{name}'")
        return None
    try:
        require_owner(event.requester, name_of(known.requester), f"resume experiment '{name}'")
    except RejectedError as error:
        count_refusal(changes, at, error.refusal, error.detail)
        return None
    if request_id and known.last_resume and known.last_resume.request_id == request_id:
        changes.emit(note("experiment.repeated", experiment_id=name, became=str(known.status)))
        changes.emit(state_message(known, changes.retention.expiry_s))
        return None
    try:
        resumed = _resume(changes, known, event.request, at)
    except ResumeError as error:
        problem = f"cannot resume experiment '{name}': {error}"
        # Not the coordinator's last refusal: a command that started it would take that as its own.
        changes.emit(note("order.refused", "warning", NOT_RESUMABLE.name, why=problem))
        refused = replace(known, last_resume=ResumeOutcome(request_id=request_id, problem=problem))
        changes.put(kinds.EXPERIMENT, name, refused)
        changes.emit(state_message(refused, changes.retention.expiry_s))
        return None
    resumed = replace(resumed, last_resume=ResumeOutcome(request_id=request_id))
    changes.emit(note("experiment.resumed", experiment_id=name, rounds=resumed.rounds))
    return resumed


def _resume(
    changes: StateChanges, ended: Experiment, options: ExperimentResume, at: float
) -> Experiment:
    """Return the experiment as it is before its next round.

    Raises:
        ResumeError: If it cannot continue.
    """
    _require_idle_model(changes, ended)
    index = changes.get(kinds.MODEL_INDEX, "")
    if index is None:
        raise ResumeError("the model server has not listed its models; check that it is running")
    declared = ended.request.rounds
    total = options.rounds or declared
    if problem := find_total_error(ended.request, ended.completed, total):
        raise ResumeError(problem)
    remaining = total - ended.completed
    experiment = _skip_used_round_ids(changes, _choose_base(changes, ended, index))
    experiment = change_devices(experiment, options, FleetSnapshot.of(changes))
    plan = resumed_privacy.plan_rounds(
        changes,
        experiment,
        _require_version(index, experiment.restored_uri or experiment.model_uri),
        remaining,
        options.epsilon,
        is_extended=total > declared,
        earlier=ended.request,
    )
    experiment = replace(experiment, rounds=experiment.rounds_ended + plan.rounds)
    request, notices = _drop_met_criteria(ended, experiment.request)
    request = request.model_copy(update={"rounds": total, "hyperparams": plan.hyperparams})
    planned = request.model_copy(update={"rounds": experiment.rounds})
    base = experiment.restored_uri or experiment.model_uri
    problem = find_experiment_error(planned, strategy_class)
    if problem := problem or find_protection_error(index, request, base, ended.requester):
        raise ResumeError(problem)
    resumed_privacy.carry_spend(changes, experiment, plan)
    notices += [*plan.notices, *_describe(ended, experiment)]
    has_history = bool(request.strategy and strategy_class(request.strategy).addresses_clients)
    clients = (experiment.devices.clients or {}) if has_history else None
    return replace(
        add_notices(experiment, notices),
        payload=experiment.payload if request == experiment.request else request.encode().decode(),
        is_stopping=False,
        is_cancelling=False,
        message=None,
        schedule=None,
        timing=Timing(at, at, experiment.timing.durations),
        devices=replace(experiment.devices, clients=clients),
        patience=Patience(),
        results=replace(experiment.results, ended_at=None),
    )


def _require_idle_model(changes: StateChanges, experiment: Experiment) -> None:
    """Check that an experiment has ended after it began, and that no other trains its model."""
    name, model = experiment.experiment_id, model_name(experiment.model_uri)
    if not published_status(experiment).final:
        raise ResumeError(f"it has not ended; follow it with `roost experiment watch {name}`")
    if not isinstance(experiment.phase, Ended):
        raise ResumeError(
            "its last version is still being evaluated; wait, or cancel that with "
            f"`roost experiment stop {name} --now`"
        )
    if experiment.current_round is None:
        raise ResumeError(NEVER_STARTED)
    for other in changes.all(kinds.EXPERIMENT).values():
        if model_name(other.model_uri) == model and not published_status(other).final:
            raise ResumeError(describe_busy_model(other.experiment_id, model))


def _skip_used_round_ids(changes: StateChanges, experiment: Experiment) -> Experiment:
    """Count the round that ended an experiment as failed, so that the next one has a new id."""
    while True:
        round_id = round_id_of(experiment, experiment.rounds_ended + 1)
        stored = changes.get(kinds.ROUND, round_id), changes.get(kinds.USED_ROUND_ID, round_id)
        if stored == (None, None):
            return experiment
        experiment = replace(
            experiment, failed=experiment.failed + 1, replaced=experiment.replaced + 1
        )


def _choose_base(changes: StateChanges, experiment: Experiment, index: ModelIndex) -> Experiment:
    """Choose the version that the experiment would train next if it had never ended."""
    name, requester = experiment.experiment_id, experiment.requester
    if restored := find_restored_version(index, experiment.model_uri, name, requester):
        return replace(experiment, restored_uri=restored)
    decision, is_scheduled = experiment.promotion.decision, experiment.schedule is not None
    if returns_to_production(decision, experiment.rounds_ended, is_scheduled=is_scheduled):
        return promotion.continue_from_incumbent(changes, experiment)
    return experiment


def _require_version(index: ModelIndex, topic: str) -> ModelVersion:
    if (version := index.find(topic)) is None:
        raise ResumeError(describe_missing_version(topic))
    return version


def _drop_met_criteria(
    ended: Experiment, request: ExperimentStart
) -> tuple[ExperimentStart, list[Notice]]:
    """Return the request without the stopping criteria that would end it after one round."""
    met = early_stopping.find_lasting_criteria(ended)
    if request.until is None or not met:
        return request, []
    until = request.until.model_copy(update=dict.fromkeys(met))
    text = f"the stopping criterion on {' and '.join(met)} was already met, and no longer applies"
    request = request.model_copy(update={"until": None if until == Until() else until})
    return request, [Notice.of(NoticeCode.RESUMED, text, level=INFO)]


def _describe(ended: Experiment, resumed: Experiment) -> list[Notice]:
    """Return the notices that record a resumption, including why the experiment had ended."""
    base, done = resumed.restored_uri or resumed.model_uri, ended.completed
    text = f"resumed from {base} after {done} completed round{'s' * (done != 1)}"
    cause = f"; it had failed: {ended.message}" if ended.status is ExperimentStatus.FAILED else ""
    notices = [Notice.of(NoticeCode.RESUMED, text + cause, level=INFO)]
    decision = ended.promotion.decision
    if decision and decision.candidate == base and decision.outcome != PromotionOutcome.PROMOTED:
        text = (
            f"{base} was not promoted; `roost experiment start` continues from production instead"
        )
        notices.append(Notice.of(NoticeCode.RESUMED, text, level=WARNING))
    request = resumed.request
    is_refit = find_model_type(request.architecture).is_fitted and request.cron is not None
    is_changed = ended.devices.needed or (request.participants, request.among) != (
        ended.request.participants,
        ended.request.among,
    )
    if (
        request.update_type is UpdateType.SUM
        and is_changed
        and (is_refit or base != ended.model_uri)
    ):
        text = (
            "an earlier round may have summed the same data over other devices, so the difference "
            "could reveal the data of the devices that changed"
        )
        notices.append(Notice.of(NoticeCode.RESUMED, text, level=WARNING))
    if ended.request.local_baselines:
        text = "local baselines are not repeated, so they do not cover the resumed rounds"
        notices.append(Notice.of(NoticeCode.RESUMED, text, level=WARNING))
    return notices
