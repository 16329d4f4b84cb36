"""Event handlers for experiments: start and stop requests, timers and retained states."""

from dataclasses import replace

from roost.chassis.effects import SetTimer, note
from roost.coordinator.core import kinds
from roost.coordinator.core.aggregation.strategy_loader import strategy_class
from roost.coordinator.core.events import (
    ExperimentRequested,
    ExperimentStopRequested,
    TableModelChecked,
    TableSurveyAnswered,
)
from roost.coordinator.core.experiment import (
    conclusion,
    consent_requests,
    fedbuff,
    learning_curves,
    lifecycle,
    local_baselines,
    phases,
    promotion,
    result_table,
    retention,
    round_limit,
    storage_faults,
    table_checks,
)
from roost.coordinator.core.experiment.client_strategies import plan_clients, record_client_results
from roost.coordinator.core.experiment.differencing import record_unmasked_sum
from roost.coordinator.core.experiment.next_round import request_next_round
from roost.coordinator.core.experiment.notices import add_notices, record_round_notices
from roost.coordinator.core.experiment.published_state import (
    find_model_conflict,
    published_status,
    state_message,
)
from roost.coordinator.core.experiment.results import initial_results, record_round
from roost.coordinator.core.experiment.start_requests import (
    ExperimentChange,
    publish_round_start,
    timer_key,
)
from roost.coordinator.core.experiment.state import (
    Baselines,
    Comparing,
    DeviceHistory,
    Diagnostics,
    Ended,
    Experiment,
    Origin,
    Preparing,
    Timing,
    Training,
    Waiting,
)
from roost.coordinator.core.experiment.sum_encoding import (
    record_appendix_support,
    record_wide_support,
)
from roost.coordinator.core.experiment.training_steps import assign_steps
from roost.coordinator.core.experiment.unread_settings import record_setting_reads, watch_settings
from roost.coordinator.core.model.request_checks import find_model_error
from roost.coordinator.core.planning import client_sampling
from roost.coordinator.core.planning.device_readiness import FleetSnapshot
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.privacy_accounting import did_all_participants_refuse
from roost.coordinator.core.round.reports import (
    base_evaluation,
    mean_metrics,
    starting_model_evaluation,
)
from roost.coordinator.core.round.state import Round
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.status import count_refusal, publish_running_rounds
from roost.coordinator.core.submission.state import Submission
from roost.protocol.round.messages import ModelIndex, RoundStatus
from roost.protocol.round.planning.request_validation import find_experiment_error
from roost.protocol.round.protection import find_protection_error
from roost.protocol.round.publish_ids import experiment_id_of
from roost.protocol.round.refusals import BAD_EXPERIMENT
from roost.protocol.round.submission import without_epsilon
from roost.protocol.round.topics import unquantized_topic
from roost.wire.refusal import RejectedError
from roost.wire.requester import name_of, require_owner


def on_start_requested(changes: StateChanges, event: ExperimentRequested) -> None:
    """Start an experiment, unless its id is already in use or its request cannot be carried out."""
    order = event.request
    existing = changes.get(kinds.EXPERIMENT, order.experiment_id)
    if existing is not None:
        _handle_duplicate(changes, existing, event)
        return
    model_uri, preparation = unquantized_topic(order.model_uri), event.preparation
    experiment = Experiment(
        order.experiment_id,
        event.payload,
        Origin(event.sha256, None, event.ignored_fields, _publish_id_of(changes, model_uri)),
        order.rounds,
        model_uri,
        event.requester,
        timing=Timing(event.at),
        diagnostics=Diagnostics(order.notices),
        results=initial_results(order),
    )
    if ignored := event.ignored_fields:
        changes.emit(
            note(
                "request.fields_ignored",
                "warning",
                experiment_id=order.experiment_id,
                fields=ignored,
            )
        )
    problem = find_experiment_error(
        without_epsilon(order) if preparation else order, strategy_class
    ) or find_model_error(changes, order)
    index = changes.get(kinds.MODEL_INDEX, "") or ModelIndex()
    problem = problem or find_protection_error(index, order, model_uri, event.requester)
    if problem is not None:
        detail = f"experiment '{order.experiment_id}': {problem}"
        count_refusal(changes, event.at, BAD_EXPERIMENT, detail)
        transition = conclusion.fail(experiment, problem)
    elif (
        conflict := find_model_conflict(experiment, changes.all(kinds.EXPERIMENT).values())
    ) is not None:
        transition = conclusion.fail(experiment, conflict)
    elif preparation is not None:
        submission = Submission.of(preparation, order)
        waiting = replace(
            phases.enter(experiment, Preparing(submission)),
            origin=replace(experiment.origin, fingerprint=preparation.fingerprint),
            message=_describe_first_wait(submission),
        )
        transition = waiting, (note("experiment.submitted", experiment_id=order.experiment_id),)
    else:
        transition = begin(changes, experiment, event.at)
    apply_change(changes, transition, event.at)


def _describe_first_wait(submission: Submission) -> str:
    if project := submission.waiting.project:
        return f"waiting for devices to receive project {project}"
    if submission.preparation.consent_timeout_s is not None:
        return "waiting for devices to receive the request for their owners' consent"
    return "waiting for the initial model"


def begin(changes: StateChanges, experiment: Experiment, at: float) -> ExperimentChange:
    """Request the first round of an experiment whose request is complete."""
    order = experiment.request
    # An experiment that continues a model must not repeat the samples of the previous one.
    is_fresh = order.model_uri.endswith("_v0")
    addresses_clients = bool(order.strategy and strategy_class(order.strategy).addresses_clients)
    started = replace(
        experiment,
        origin=replace(experiment.origin, continues=_publish_id_of(changes, experiment.model_uri)),
        timing=Timing(at),
        devices=DeviceHistory(
            sampling_seed=client_sampling.seed_of(order.hyperparams) if is_fresh else None,
            clients={} if addresses_clients else None,
        ),
        results=initial_results(order),
    )
    changes.emit(note("experiment.started", experiment_id=order.experiment_id))
    return request_next_round(watch_settings(started), at, FleetSnapshot.of(changes))


def _publish_id_of(changes: StateChanges, model_uri: str) -> str | None:
    """Return a version's publish id, or None if it is the model's first version or is unlisted."""
    index = changes.get(kinds.MODEL_INDEX, "")
    version = index.find(model_uri) if index else None
    return version.publish_id if version is not None and version.version else None


def _handle_duplicate(changes: StateChanges, known: Experiment, event: ExperimentRequested) -> None:
    progress = f"{known.status} after {known.completed} of {known.rounds} rounds"
    fingerprint = event.preparation.fingerprint if event.preparation else None
    is_resubmitted = known.origin.fingerprint is not None and (
        fingerprint == known.origin.fingerprint or event.payload == known.payload
    )
    if known.origin.sha256 != event.sha256 and not is_resubmitted:
        detail = (
            f"experiment '{known.experiment_id}' already exists with a different request: "
            f"{progress}"
        )
        count_refusal(changes, event.at, BAD_EXPERIMENT, detail)
        return
    changes.emit(note("experiment.repeated", experiment_id=known.experiment_id, became=progress))
    changes.emit(state_message(known, changes.retention.expiry_s))


def on_stop_requested(changes: StateChanges, event: ExperimentStopRequested) -> None:
    """Make an experiment stop, after its current round has ended, or dismiss its failure."""
    experiment = changes.get(kinds.EXPERIMENT, event.experiment_id)
    if experiment is None:
        count_refusal(
            changes,
            event.at,
            BAD_EXPERIMENT,
            f"cannot stop unknown experiment '{event.experiment_id}'",
        )
        return
    can_stop = _awaits_a_round(experiment) if event.now else not published_status(experiment).final
    if not (can_stop or experiment.is_dismissible):
        return
    action = f"stop experiment '{event.experiment_id}'"
    try:
        require_owner(event.requester, name_of(experiment.requester), action)
    except RejectedError as error:
        count_refusal(changes, event.at, error.refusal, error.detail)
        return
    if experiment.is_dismissible:
        experiment = replace(experiment, failure="dismissed")
    if can_stop:
        apply_change(changes, lifecycle.stop(experiment, event.reason, now=event.now), event.at)
    else:  # Its end time stays the same.
        changes.put(kinds.EXPERIMENT, experiment.experiment_id, experiment)
        changes.emit(state_message(experiment, changes.retention.expiry_s))


def on_round_ended(changes: StateChanges, round_: Round, at: float) -> None:
    """Advance the experiment whose current round just finished, if there is one."""
    experiment = changes.get(kinds.EXPERIMENT, experiment_id_of(round_.round_id))
    if experiment and _awaits_a_round(experiment) and experiment.current_round == round_.round_id:
        experiment = phases.leave_table_check(experiment)  # Another request has used the id.
        experiment = record_round_notices(experiment, RoundContext(changes, round_, at))
        if isinstance(experiment.phase, Baselines):
            step = RoundContext(changes, round_, at)
            change = local_baselines.advance(record_round_notices(experiment, step), step)
            apply_change(changes, change, at)
            return
        if isinstance(experiment.phase, Comparing):
            apply_change(
                changes, promotion.advance(experiment, RoundContext(changes, round_, at)), at
            )
            return
        context, before = (
            RoundContext(changes, round_, at),
            fedbuff.last_training_round(changes, experiment, at),
        )
        if round_.is_evaluation:
            measured, trained = base_evaluation(context), before
        else:
            measured, trained = starting_model_evaluation(context) or mean_metrics(context), context
        last = conclusion.summarize_training(
            trained if round_.status is RoundStatus.COMPLETED else before
        )
        if round_.policy.dp_sgd is not None and did_all_participants_refuse(context):
            last = conclusion.NO_TRAINING  # An unrequested evaluation would spend their budgets.
        learning_curves.add_round(changes, experiment, round_.round_id)
        outcome = changes.require(kinds.OUTCOME, round_.round_id)
        traffic, privacy = (
            experiment.traffic + outcome.traffic,
            round_.accounting.spent or experiment.privacy,
        )
        experiment = replace(experiment, traffic=traffic, privacy=privacy)
        experiment = local_baselines.record_work(experiment, context)
        experiment = record_setting_reads(experiment, context)
        experiment = result_table.add_round(experiment, context)
        experiment = record_round(experiment, context, measured)
        experiment = record_wide_support(record_client_results(experiment, context), context)
        experiment = record_unmasked_sum(record_appendix_support(experiment, context), context)
        experiment, fleet = _with_stragglers(experiment, trained), FleetSnapshot.of(changes)
        causes = storage_faults.find_causes(context)
        if causes and lifecycle.can_repeat_round(experiment, round_):
            change = lifecycle.repeat_round(experiment, round_, causes, at, fleet)
        else:
            change = lifecycle.advance_after_round(experiment, round_, at, measured, fleet, last)
        apply_change(changes, change, at)


def add_late_notices(changes: StateChanges, round_: Round) -> None:
    """Add the notices that a finished round has since received to its experiment, if it has one."""
    before = changes.get(kinds.EXPERIMENT, experiment_id_of(round_.round_id))
    if before is None or name_of(before.requester) != name_of(round_.origin.requester):
        return
    after = add_notices(before, round_.diagnostics.notices)
    if after.diagnostics.notices != before.diagnostics.notices:
        changes.put(kinds.EXPERIMENT, after.experiment_id, after)
        changes.emit(state_message(after, changes.retention.expiry_s))


# Stored: 0.1.0
def archive_round_metrics(changes: StateChanges, round_id: str) -> None:
    """Add a round's metrics to its experiment's curve before the round is evicted.

    They are already in the curve, unless an earlier release of the coordinator ran the round.
    """
    experiment = changes.get(kinds.EXPERIMENT, experiment_id_of(round_id))
    if experiment is not None:
        learning_curves.add_round(changes, experiment, round_id)


def _awaits_a_round(experiment: Experiment) -> bool:
    """Return whether the experiment is still running or its final version is being evaluated."""
    return not isinstance(experiment.phase, Ended)


def _with_stragglers(experiment: Experiment, context: RoundContext | None) -> Experiment:
    """Record the last training round's stragglers and the model versions they train from."""
    if context is None or not experiment.request.max_staleness:
        return experiment
    awaited = fedbuff.pending_stragglers(context)
    in_use = sorted({training.model_uri for training in awaited.values()})
    devices = replace(experiment.devices, stragglers=tuple(awaited), straggler_models=tuple(in_use))
    return replace(experiment, devices=devices)


def on_timer_fired(changes: StateChanges, experiment_id: str, at: float) -> None:
    """Resend the current round's start request if it was lost, or recheck a waiting experiment."""
    experiment = changes.get(kinds.EXPERIMENT, experiment_id)
    if experiment is None or not _awaits_a_round(experiment) or experiment.current_round is None:
        return
    if experiment.submission is not None:  # Its current round ended before it was resumed.
        return
    round_ = changes.get(kinds.ROUND, experiment.current_round)
    past = changes.get(kinds.USED_ROUND_ID, experiment.current_round)
    if promotion.awaits_model_server(experiment):
        apply_change(changes, promotion.retry_request(changes, experiment, at), at)
    elif past is not None and isinstance(experiment.phase, Baselines):
        apply_change(changes, local_baselines.finish(changes, experiment), at)
    elif past is not None:
        # The id belongs to an evicted round and cannot be started again, so retrying is pointless.
        apply_change(changes, lifecycle.fail_on_reused_round_id(experiment, past.outcome), at)
    elif round_ is None and experiment.table_check is not None:
        _apply_if_changed(
            changes, experiment, table_checks.on_timer_fired(changes, experiment, at), at
        )
    elif round_ is None and isinstance(experiment.phase, Waiting):
        _retry_waiting(changes, experiment, experiment.phase, at)
    elif round_ is None:
        start, timer = publish_round_start(experiment, at)
        # While disconnected, repeated start requests would pile up in memory.
        changes.emit(*(() if changes.get(kinds.CONNECTION, "") is None else (start,)), timer)
    elif round_.status.final:
        # The round finished before the experiment requested it, so its id was already in use.
        on_round_ended(changes, round_, at)


def recheck_waiting(changes: StateChanges, at: float) -> None:
    """Check at once whether the experiments that wait for their next round can still continue."""
    for name, experiment in changes.all(kinds.EXPERIMENT).items():
        if isinstance(experiment.phase, Waiting):
            changes.emit(SetTimer(timer_key(name), at))


def on_index_read(changes: StateChanges, at: float) -> None:
    """Advance the experiments that a promotion or an extended model affects."""
    for experiment in list(changes.all(kinds.EXPERIMENT).values()):
        change = promotion.on_index_read(changes, experiment, at)
        current = change[0] if change else experiment
        if change := table_checks.on_index_read(changes, current, at) or change:
            apply_change(changes, change, at)


def on_table_checked(changes: StateChanges, event: TableModelChecked | TableSurveyAnswered) -> None:
    """Advance the check of a table model that an event belongs to, unless it has ended."""
    if (experiment := table_checks.find_experiment(changes, event.check_id)) is None:
        return
    if isinstance(event, TableModelChecked):
        change = table_checks.on_model_checked(changes, experiment, event)
    else:
        change = table_checks.on_survey_answered(changes, experiment, event)
    if change is not None:
        apply_change(changes, change, event.at)


def _retry_waiting(changes: StateChanges, known: Experiment, phase: Waiting, at: float) -> None:
    """Try to start a waiting experiment's next round; publish its state only if it changed."""
    consent_requests.ask_owners(changes, known, at)
    refreshed = _with_stragglers(known, fedbuff.last_training_round(changes, known, at))
    change = request_next_round(refreshed, at, FleetSnapshot.of(changes), phase.storage_faults)
    _apply_if_changed(changes, known, change, at)


def _apply_if_changed(
    changes: StateChanges, known: Experiment, change: ExperimentChange, at: float
) -> None:
    if change[0] == known:
        changes.emit(*change[1])
    else:
        apply_change(changes, change, at)


def apply_change(changes: StateChanges, change: ExperimentChange, at: float) -> None:
    """Store and publish a changed experiment, and evict the oldest finished ones."""
    change = promotion.start_when_due(changes, change, at)
    change = table_checks.start_when_due(changes, change, at)
    if change[0].request.at_least is not None and isinstance(change[0].phase, Training | Waiting):
        consent_requests.ask_owners(changes, change[0], at)  # Devices may have joined.
    if change[0].comparison is None:  # A final fit's request is complete.
        change = assign_steps(changes, plan_clients(changes, change, at))
    after, effects = local_baselines.start_when_due(changes, change, at)
    after = round_limit.update_advice(changes, after)
    if published_status(after).final:
        ended_at = changes.clock_steps.wall_time(at)
        after = replace(after, results=replace(after.results, ended_at=ended_at))
        consent_requests.forget(changes, after.experiment_id)
    before = changes.get(kinds.EXPERIMENT, after.experiment_id)
    is_redirected = before is not None and before.restored_uri != after.restored_uri
    last = fedbuff.last_training_round(changes, after, at)
    if last is not None and (after.status.final or is_redirected):
        fedbuff.cancel_stragglers(last)
    changes.put(kinds.EXPERIMENT, after.experiment_id, after)
    changes.emit(*effects)
    changes.emit(state_message(after, changes.retention.expiry_s))
    publish_running_rounds(changes)
    retention.on_changed(changes, after)
