"""The experiment state machine: successive rounds, each training the previous round's version.

An experiment requests its rounds on the same topic as any other client, so they follow the same
code path as standalone rounds. A failed round ends the experiment, unless it runs on a schedule
or the round was lost to a storage fault. A stop request ends it after the current round.
"""

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Final, TypeAlias

from roost.chassis.effects import ClearTimer, Effect, Publish, SetTimer, note
from roost.coordinator.core.effects import ReadClock
from roost.coordinator.core.experiment import early_stopping, participant_selection, time_estimate
from roost.coordinator.core.experiment.notices import list_notices
from roost.coordinator.core.experiment.results import build_result
from roost.coordinator.core.experiment.sum_encoding import all_support_wide
from roost.coordinator.core.planning import client_sampling
from roost.coordinator.core.planning.device_readiness import FleetSnapshot
from roost.coordinator.core.promotion_state import Comparison
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import (
    describe_result,
    evaluating_participants,
    round_duration_s,
    start_request_fields,
)
from roost.coordinator.core.states import Experiment, Round
from roost.protocol.round import evaluation_rounds
from roost.protocol.round.device_speeds import update_scale_factors
from roost.protocol.round.evaluation_rounds import EvaluationKind
from roost.protocol.round.messages import (
    Choose,
    ExperimentStart,
    ExperimentState,
    ExperimentStatus,
    RoundPolicy,
    RoundStart,
    RoundStatus,
)
from roost.protocol.round.refusals import NOT_MEASURED
from roost.protocol.round.topics import (
    EXPERIMENT_STATE,
    MODEL,
    ROUND_EVALUATE,
    ROUND_START,
    model_name,
    quantized_topic,
    unquantized_topic,
)
from roost.protocol.task.cron import format_time
from roost.wire.ids import DERIVED_SEPARATOR, derive_id
from roost.wire.name_lists import abbreviate_names
from roost.wire.requester import attributed_topic, name_of, sender_properties

RETRY_START_S: Final = 5.0
_START_EXPIRY_S: Final = 60.0
_MIN_EVALUATION_TIMEOUT_S: Final = 30.0
_MAX_NAMES_SHOWN: Final = 3
_S: TypeAlias = ExperimentStatus
ExperimentChange: TypeAlias = tuple[Experiment, tuple[Effect, ...]]


@dataclass(frozen=True, slots=True)
class LastTrainingRound:
    """Facts about the last training round that are used to plan the final evaluation.

    Attributes:
        evaluators: The participants that evaluated the round's base model.
        duration_s: The duration of the round in seconds.
    """

    evaluators: tuple[str, ...] = ()
    duration_s: float = 0.0

    @property
    def evaluation_timeout_s(self) -> float:
        """The timeout in seconds for the last training round's participants to evaluate again."""
        return max(_MIN_EVALUATION_TIMEOUT_S, 2 * self.duration_s)


NO_TRAINING: Final = LastTrainingRound()

TRANSITIONS: Final[Mapping[ExperimentStatus, Mapping[str, ExperimentStatus]]] = {
    _S.RUNNING: {
        "round completed, more remain": _S.RUNNING,
        "last round completed, or stopping criterion met": _S.COMPLETED,
        "round failed": _S.FAILED,
        "scheduled round failed, more remain": _S.RUNNING,
        "round lost to a storage fault": _S.RUNNING,
        "stop requested": _S.STOPPING,
    },
    _S.STOPPING: {"round ended": _S.STOPPED},
    _S.COMPLETED: {},
    _S.FAILED: {},
    _S.STOPPED: {},
}


def summarize_training(trained: RoundContext | None) -> LastTrainingRound:
    """Return the evaluating devices and duration of the last round that made a model version."""
    if trained is None:
        return NO_TRAINING
    return LastTrainingRound(
        tuple(evaluating_participants(trained)), round_duration_s(trained.round)
    )


def start_retry_timer_key(experiment_id: str) -> str:
    """Return the key of the timer that resends a lost start request."""
    return f"experiment/{experiment_id}"


def round_id_of(experiment: Experiment, number: int) -> str:
    """Return the id of an experiment's round. Round numbers start at 1."""
    return derive_id(experiment.experiment_id, f"{number:04d}")


def _baseline_round_id(experiment: Experiment) -> str:
    """Return the id of the round that tests an experiment's initial version (EXP-027)."""
    return evaluation_rounds.evaluation_round_id(round_id_of(experiment, 0), EvaluationKind.TEST)


def experiment_id_of(round_id: str) -> str:
    """Return the id of the experiment that a round would belong to."""
    return round_id.rpartition(DERIVED_SEPARATOR)[0]


def decode_experiment_request(experiment: Experiment) -> ExperimentStart:
    """Decode the request that started the experiment."""
    return ExperimentStart.decode(experiment.order.encode())


def build_start_payload(experiment: Experiment) -> bytes:
    """Build the current round's start request. The same state always yields the same bytes."""
    if baselines := experiment.results.running_baselines:
        return baselines.request.encode()
    if experiment.comparison is not None:
        return experiment.comparison.request.encode()
    order, model_uri = decode_experiment_request(experiment), experiment.model_uri
    kind = evaluation_rounds.evaluation_kind_of(experiment.current_round or "")
    if kind is not None and experiment.current_round is not None:
        evaluators, within_s = (
            experiment.measurers or idle_participants(experiment, order),
            experiment.within_s,
        )
        if experiment.current_round == _baseline_round_id(experiment):
            model_uri = unquantized_topic(order.model_uri)
        k = experiment.quorum
        quorum = (k, max(k, len(experiment.invited))) if k else None
        return evaluation_rounds.build_request(
            order, experiment.current_round, model_uri, kind, evaluators, within_s, quorum
        )
    policy = {name: getattr(order, name) for name in RoundPolicy.model_fields}
    round_id = experiment.current_round or round_id_of(experiment, 1)
    policy["participants"] = experiment.invited or client_sampling.sample_uniformly(
        order.participants,
        order.participants_per_round,
        client_sampling.sampling_id(round_id, experiment.sampling_seed),
    )
    policy["k_of_n"] = experiment.quorum or order.k_of_n
    policy["steps"] = dict(experiment.steps) or None
    policy["update_scales"] = update_scale_factors(experiment.steps, order.strategy)
    policy["client_hyperparams"] = {
        name: {**order.hyperparams, **values}
        for name, values in experiment.client_hyperparams.items()
    } or None
    if order.sum_encoding is None and all_support_wide(
        experiment, round_id, policy["participants"]
    ):
        policy["sum_encoding"] = "wide"
    if unquantized_topic(order.model_uri) != order.model_uri:
        model_uri = quantized_topic(model_uri)
    return RoundStart(round_id=round_id, model_uri=model_uri, **policy).encode()


def idle_participants(experiment: Experiment, request: ExperimentStart) -> tuple[str, ...]:
    """Return the participants that are not still training for an earlier round."""
    busy = frozenset(experiment.busy)
    return tuple(
        proplet_id
        for proplet_id in experiment.ready or request.participants
        if proplet_id not in busy
    )


def request_next_round(experiment: Experiment, at: float, fleet: FleetSnapshot) -> ExperimentChange:
    """Request the next round, or wait until enough participants are available."""
    order, round_id = (
        decode_experiment_request(experiment),
        round_id_of(experiment, experiment.rounds_ended + 1),
    )
    after = replace(experiment, current_round=round_id, invited=(), client_hyperparams={})
    if after.restored_uri is not None:
        after = replace(after, model_uri=after.restored_uri, restored_uri=None, best=None)
        after = replace(after, in_vain=0, busy=(), in_use=())
    if after.awaits_storage:
        if reason := _storage_wait_reason(after, order, at, fleet):
            return replace(after, message=reason), (_retry_timer(after, at),)
        after = replace(after, awaits_storage=(), message=None, round_ended_at=at)
    if order.at_least is not None:
        return _request_when_ready(
            after, at, fleet, has_waited=experiment.current_round == round_id
        )
    free, busy, count = (
        idle_participants(after, order),
        len(after.busy),
        order.participants_per_round,
    )
    if count is not None:
        count = max(1, count - busy)
    draw = client_sampling.sampling_id(round_id, after.sampling_seed)
    if order.choose is not Choose.FAIR:
        if after.max_staleness:
            after = replace(after, invited=client_sampling.sample_uniformly(free, count, draw))
        return after, publish_round_start(after, at)
    eligible = client_sampling.with_sufficient_power(free, fleet.power)
    if not eligible or len(eligible) + busy < order.k_of_n:
        available = f"{len(eligible) + busy} of {len(order.participants)} participants"
        requirement = (
            f"at least {client_sampling.MIN_BATTERY_PERCENT:g}% battery and are not too hot"
        )
        message = f"waiting: {available} have {requirement}; {order.k_of_n} required"
        return replace(after, message=message), (_retry_timer(after, at),)
    count = count or len(eligible)
    invited = client_sampling.sample_fairly(eligible, count, after.turns, fleet.power, draw)
    turns = client_sampling.count_invitations(after.turns, invited)
    after = replace(after, invited=invited, turns=turns, message=None)
    return after, publish_round_start(after, at)


def _storage_wait_reason(
    experiment: Experiment, request: ExperimentStart, at: float, fleet: FleetSnapshot
) -> str | None:
    """Return why a round that was lost to a storage fault cannot be repeated yet, or None."""
    if not fleet.is_complete:
        return "waiting for the broker's list of devices"
    names = [name for name in experiment.awaits_storage if fleet.is_unwritable(name, at)]
    if request.at_least is not None:  # The readiness check decides which devices are needed.
        names = [name for name in names if name not in fleet.proplets]
    culprits = abbreviate_names(names, _MAX_NAMES_SHOWN)
    return f"waiting for storage on {culprits}: free up disk space there" if names else None


def can_repeat_round(experiment: Experiment, round_: Round) -> bool:
    """Return whether an experiment could replace a failed round with another one now."""
    is_spent = round_.policy.dp_sgd is not None and experiment.rounds_ended + 1 == experiment.rounds
    is_running = experiment.status is _S.RUNNING and experiment.timetable is None
    return is_running and not (round_.is_evaluation or is_spent)


def repeat_round(
    experiment: Experiment, round_: Round, causes: tuple[str, ...], at: float, fleet: FleetSnapshot
) -> ExperimentChange:
    """Replace a round lost to the storage faults of `causes`, once they have ended (EXP-017).

    A private experiment gets no additional round, because its noise was calibrated for `rounds`.
    """
    rounds = experiment.rounds + (round_.policy.dp_sgd is None)
    after = replace(experiment, rounds=rounds, failed=experiment.failed + 1, awaits_storage=causes)
    return request_next_round(after, at, fleet)


def _request_when_ready(
    experiment: Experiment, at: float, fleet: FleetSnapshot, *, has_waited: bool
) -> ExperimentChange:
    """Request an experiment's current round if enough devices are ready, or record why it waits."""
    order = decode_experiment_request(experiment)
    after, wait = participant_selection.select_participants(experiment, order, fleet, at)
    if wait is None:
        began_at = at if has_waited else after.round_ended_at  # Waiting is not round time.
        after = replace(after, message=None, round_ended_at=began_at)
        return after, publish_round_start(after, at)
    seconds = order.until and order.until.seconds
    if seconds and at - after.started_at >= seconds:
        status = _S.COMPLETED if after.completed else _S.FAILED
        return _set_final_status(
            after, status, f"reached the time limit of {seconds:g} s while {wait.reason}"
        )
    timer = SetTimer(start_retry_timer_key(after.experiment_id), at + wait.seconds)
    reads = (ReadClock(),) if order.cron is not None and fleet.wall is None else ()
    return replace(after, message=wait.reason), (timer, *reads)


def is_waiting_for_next_round(experiment: Experiment) -> bool:
    """Return whether the next round is waiting for its scheduled time, devices or storage."""
    if experiment.status.final or experiment.invited or experiment.is_preparing:
        return False
    order = decode_experiment_request(experiment)
    has_conditions = order.choose is Choose.FAIR or order.at_least is not None
    return has_conditions or bool(experiment.awaits_storage)


def _retry_timer(experiment: Experiment, at: float) -> SetTimer:
    return SetTimer(start_retry_timer_key(experiment.experiment_id), at + RETRY_START_S)


def publish_round_start(experiment: Experiment, at: float) -> tuple[Effect, ...]:
    """Publish the current round's start request, and set a retry timer in case it is lost."""
    trains = evaluation_rounds.evaluation_kind_of(experiment.current_round or "") is None
    topic = (ROUND_START if trains else ROUND_EVALUATE).template
    start = Publish(
        attributed_topic(experiment.requester, topic),
        build_start_payload(experiment),
        expiry_s=_START_EXPIRY_S,
        properties=sender_properties(experiment.requester),
    )
    return start, _retry_timer(experiment, at)


def advance_after_round(
    experiment: Experiment,
    round_: Round,
    at: float,
    metrics: Mapping[str, float],
    fleet: FleetSnapshot,
    last: LastTrainingRound = NO_TRAINING,
) -> ExperimentChange:
    """Advance the experiment after its current round has finished.

    Args:
        experiment: The experiment that the round belongs to.
        round_: The finished round.
        at: The current time in epoch seconds.
        metrics: The base model's evaluation metrics or, failing that, the training metrics.
        fleet: The known state of the devices.
        last: The evaluators and duration of the last round that produced a version.
    """
    ours = hashlib.sha256(build_start_payload(experiment)).hexdigest() == round_.start_sha256
    kind = evaluation_rounds.evaluation_kind_of(round_.round_id)
    if round_.round_id == _baseline_round_id(experiment):
        return _advance(experiment, at, {}, fleet, last)
    if kind is not None:
        is_measured = ours and round_.status is RoundStatus.COMPLETED
        after = _record_evaluation(experiment, round_, kind, is_measured=is_measured)
        if round_.needs_rollback:
            after = replace(after, model_uri=_next_base(round_), measured=tuple(EvaluationKind))
        return _advance(after, at, metrics if is_measured else {}, fleet, last)
    if round_.status is not RoundStatus.COMPLETED or not ours or round_.model_topic is None:
        reason = describe_result(round_) if ours else "its id was used by a different request"
        reason = f"round {round_.round_id}: {reason}"
        if experiment.timetable is not None and experiment.status is _S.RUNNING:
            return _continue_schedule(experiment, reason, at, fleet, last)
        details = f": {round_.message}" if ours and round_.message else ""
        ended, effects = _abort(experiment, reason + details)
        ended, final_effects = _evaluate_final(ended, at, last) if ended.completed else (ended, ())
        return ended, (*effects, *final_effects)
    after = replace(experiment, completed=experiment.completed + 1, model_uri=_next_base(round_))
    after = time_estimate.record_round_duration(after, at)
    if evaluation_rounds.has_evaluation_rounds(decode_experiment_request(after)):
        metrics = {}  # They describe an older version and come from different evaluators.
    # The target of a rollback was already evaluated when it was created.
    after = replace(after, measured=tuple(EvaluationKind) if round_.needs_rollback else ())
    return _advance(after, at, metrics, fleet, last)


def _continue_schedule(
    experiment: Experiment, why: str, at: float, fleet: FleetSnapshot, last: LastTrainingRound
) -> ExperimentChange:
    """Make a scheduled experiment wait for its next start time after a failed round (RULE-015).

    The experiment ends if that was its last round.

    The failed round counts toward `rounds`. It may have spent privacy budget, and the noise was
    calibrated for that number of rounds.
    """
    assert experiment.timetable is not None
    if not experiment.completed and experiment.failed + 1 == experiment.rounds:
        return _set_final_status(experiment, _S.FAILED, why)
    timetable = replace(experiment.timetable, left_out=why)
    after = replace(experiment, failed=experiment.failed + 1, timetable=timetable)
    if after.rounds_ended == after.rounds:
        return _finish(after, _S.COMPLETED, f"{_failure_summary(after)}; {why}", at, last)
    return request_next_round(after, at, fleet)


def _failure_summary(experiment: Experiment) -> str | None:
    return (
        f"{experiment.failed} of {experiment.rounds_ended} rounds failed"
        if experiment.failed
        else None
    )


def _record_evaluation(
    experiment: Experiment, round_: Round, kind: EvaluationKind, *, is_measured: bool
) -> Experiment:
    """Record on an experiment that its latest model version was evaluated, or why it was not."""
    reason = round_.message or describe_result(round_)
    failure = None if is_measured else f"{experiment.model_uri} was not evaluated: {reason}"
    if experiment.status is not _S.RUNNING:
        experiment = replace(experiment, message=experiment.message or failure)
    elif failure or not experiment.unmeasurable:
        experiment = replace(experiment, message=failure)
    if kind is EvaluationKind.EVALUATION and round_.reason == NOT_MEASURED.name:
        experiment = replace(experiment, unmeasurable=True)
    return replace(experiment, measured=(*experiment.measured, kind))


def _advance(
    after: Experiment,
    at: float,
    metrics: Mapping[str, float],
    fleet: FleetSnapshot,
    last: LastTrainingRound,
) -> ExperimentChange:
    """Take an experiment's next step: evaluate its model, finish, or request another round.

    Args:
        after: The experiment, with the last round counted.
        at: The current time in epoch seconds.
        metrics: The metrics to check the stopping criteria against.
        fleet: The known state of the devices.
        last: The evaluators and duration of the last training round.
    """
    if after.status.final:
        return _evaluate_final(_check_final_criteria(after, metrics, at), at, last)
    if after.status is _S.STOPPING:
        return _finish(after, _S.STOPPED, after.message, at, last)
    due = evaluation_rounds.due_evaluations(
        decode_experiment_request(after), after.rounds_ended, unmeasurable=after.unmeasurable
    )
    if kind := _next_evaluation(due, after):
        return _request_evaluation(after, kind, at)
    if after.restored_uri is not None:  # The metrics describe the version that was rolled back.
        after, metrics = replace(after, in_vain=0), {}
    after, reached = early_stopping.check_stopping_criteria(after, metrics, at)
    request = decode_experiment_request(after)
    is_last = after.rounds_ended == after.rounds or reached is not None
    ends_run = request.cron is not None and not after.rounds_ended % (request.evaluate_every or 1)
    if request.promote and (is_last or ends_run):
        return replace(after, comparison=Comparison(reached)), ()  # See `promotion.start_when_due`.
    return finish_or_continue(after, reached, at, fleet, last)


def finish_or_continue(
    after: Experiment, reached: str | None, at: float, fleet: FleetSnapshot, last: LastTrainingRound
) -> ExperimentChange:
    """Request the next round, unless none remains or the stopping criterion `reached` was met."""
    if after.status is _S.STOPPING:
        return _finish(after, _S.STOPPED, after.message, at, last)
    if after.rounds_ended == after.rounds or reached is not None:
        message = (
            "; ".join(filter(None, (reached or after.message, _failure_summary(after)))) or None
        )
        return _finish(after, _S.COMPLETED, message, at, last)
    return request_next_round(after, at, fleet)


def _finish(
    after: Experiment,
    status: ExperimentStatus,
    message: str | None,
    at: float,
    last: LastTrainingRound,
) -> ExperimentChange:
    """Finish the experiment, and evaluate its final version if that is still pending."""
    ended, effects = _set_final_status(after, status, message)
    ended, final_effects = _evaluate_final(ended, at, last)
    return ended, (*effects, *final_effects)


def _evaluate_final(ended: Experiment, at: float, last: LastTrainingRound) -> ExperimentChange:
    """Evaluate an experiment's final model version, which no later training round will do."""
    order = decode_experiment_request(ended)
    is_periodic = order.evaluate_every is not None
    wanted = evaluation_rounds.applicable_evaluation_kinds(
        order, include_participants=is_periodic and not ended.unmeasurable
    )
    kind = _next_evaluation(
        (*wanted, EvaluationKind.LAST) if last.evaluators and not is_periodic else wanted, ended
    )
    if kind is None:
        after = replace(ended, measuring=False, measurers=())
        return after, (
            ClearTimer(start_retry_timer_key(ended.experiment_id)),
        ) if ended.measuring else ()
    evaluators = _final_evaluators(ended, order, last) if kind is EvaluationKind.LAST else ()
    within_s = last.evaluation_timeout_s
    return _request_evaluation(
        replace(ended, measuring=True, measurers=evaluators, within_s=within_s), kind, at
    )


def _check_final_criteria(
    ended: Experiment, measured: Mapping[str, float], at: float
) -> Experiment:
    """Record whether an experiment's final model is the first to meet a stopping criterion."""
    if ended.message is not None or evaluation_rounds.has_evaluation_rounds(
        decode_experiment_request(ended)
    ):
        return ended
    judged, reached = early_stopping.check_stopping_criteria(ended, measured, at)
    return replace(judged, message=reached)


def _final_evaluators(
    after: Experiment, request: ExperimentStart, last: LastTrainingRound
) -> tuple[str, ...]:
    """Return the participants that would evaluate the latest version in one more round."""
    if request.participants_per_round is None:
        return last.evaluators
    next_round = round_id_of(after, after.rounds_ended + 1)
    return client_sampling.sample_uniformly(
        idle_participants(after, request),
        request.participants_per_round,
        client_sampling.sampling_id(next_round, after.sampling_seed),
    )


def _next_evaluation(
    wanted: tuple[EvaluationKind, ...], after: Experiment
) -> EvaluationKind | None:
    """Return the first requested kind of evaluation not yet run on the latest model, if any."""
    return next((kind for kind in wanted if kind not in after.measured), None)


def _request_evaluation(after: Experiment, kind: EvaluationKind, at: float) -> ExperimentChange:
    round_id = evaluation_rounds.evaluation_round_id(round_id_of(after, after.rounds_ended), kind)
    if kind is EvaluationKind.TEST and after.results.needs_baseline:
        round_id = _baseline_round_id(after)
        after = replace(after, results=replace(after.results, needs_baseline=False))
    after = replace(after, current_round=round_id)
    return after, publish_round_start(after, at)


def _next_base(round_: Round) -> str:
    """Return the topic of the model version that an experiment's next round starts from.

    That is the version that the finished round produced, or its rollback target.
    """
    if round_.worse_than is None or not round_.needs_rollback:
        return round_.model_topic or ""
    return MODEL.format(name=model_name(round_.model_uri), version=round_.worse_than)


def fail_on_reused_round_id(experiment: Experiment, outcome: str) -> ExperimentChange:
    """End an experiment whose current round cannot start because an evicted round had its id."""
    reason = f"round {experiment.current_round}: its id is already used by a round that {outcome}"
    return _abort(experiment, f"{reason}; use a new experiment_id")


def _abort(experiment: Experiment, why: str) -> ExperimentChange:
    if experiment.status.final:  # Only the final evaluation is abandoned.
        return replace(experiment, measuring=False), ()
    status = _S.STOPPED if experiment.status is _S.STOPPING else _S.FAILED
    return _set_final_status(experiment, status, why)


def find_model_conflict(experiment: Experiment, running: Iterable[Experiment]) -> str | None:
    """Return an error message if another running experiment trains the same model, else None.

    Their versions would interleave, and it would be unclear which produced the latest. An
    experiment that is stopping is not a conflict, since it produces at most one more version.
    """
    name = model_name(experiment.model_uri)
    other = next(
        (
            candidate
            for candidate in running
            if published_status(candidate) is _S.RUNNING and model_name(candidate.model_uri) == name
        ),
        None,
    )
    if other is None or not name:
        return None
    id_, number = other.experiment_id, min(other.rounds_ended + 1, other.rounds)
    if other.is_preparing:
        return (
            f"experiment {id_} is already waiting to train {name}; withdraw it with "
            f"`roost experiment stop {id_}`, or train another model"
        )
    return (
        f"experiment {id_} is already training {name} (round {number} of {other.rounds}), and "
        "concurrent experiments would interleave their versions. Wait for it to finish or run "
        f"`roost experiment stop {id_}`, then retry with a new id; or train a model with a "
        "different name"
    )


def fail(experiment: Experiment, message: str) -> ExperimentChange:
    """Mark an experiment that cannot be carried out as failed."""
    return _set_final_status(experiment, _S.FAILED, message)


def stop(experiment: Experiment, reason: str) -> ExperimentChange:
    """Stop the experiment after its current round, or immediately if it is waiting for one."""
    if experiment.results.baselines and experiment.status is _S.COMPLETED:
        return replace(experiment, status=_S.STOPPED, message=reason), ()
    if experiment.status is not _S.RUNNING:
        return experiment, ()
    if experiment.is_preparing or is_waiting_for_next_round(experiment):
        return _set_final_status(experiment, _S.STOPPED, reason)
    return replace(experiment, status=_S.STOPPING, message=reason), ()


def _set_final_status(
    experiment: Experiment, status: ExperimentStatus, message: str | None
) -> ExperimentChange:
    ended = replace(
        experiment,
        status=status,
        message=message,
        busy=(),
        in_use=(),
        clients=None,
        comparison=None,
    )
    log_entry = note(
        f"experiment.{status}",
        "warning" if status is _S.FAILED else "info",
        experiment_id=ended.experiment_id,
        rounds=ended.completed,
        model=ended.model_uri,
        **({"message": message} if message else {}),
    )
    return ended, (ClearTimer(start_retry_timer_key(ended.experiment_id)), log_entry)


def published_status(experiment: Experiment) -> ExperimentStatus:
    """Return the status that users see: an experiment runs until its local baselines have ended."""
    if experiment.results.baselines is None:
        return experiment.status
    pending = {_S.COMPLETED: _S.RUNNING, _S.STOPPED: _S.STOPPING}
    return pending.get(experiment.status, experiment.status)


def _models_in_use(experiment: Experiment) -> tuple[str, ...]:
    if experiment.results.baselines is None:
        return experiment.in_use
    return *experiment.in_use, unquantized_topic(decode_experiment_request(experiment).model_uri)


def _progress_message(experiment: Experiment) -> str | None:
    if (baselines := experiment.results.running_baselines) is None:
        return experiment.message
    total = experiment.rounds_ended
    return f"training each device alone, round {min(max(1, baselines.step), total)} of {total}"


def state_message(experiment: Experiment, expiry_s: float) -> Publish:
    """Build an experiment's retained state message, which outlasts its versions by `expiry_s`."""
    waits = experiment.is_preparing or is_waiting_for_next_round(experiment)
    table, submission = experiment.timetable, experiment.submission
    step = submission.waiting if submission else None
    lacks_model = submission is not None and submission.preparation.base == "new"
    ended_at = experiment.results.ended_at
    state = ExperimentState(
        experiment_id=experiment.experiment_id,
        state=published_status(experiment),
        rounds=experiment.rounds,
        rounds_completed=experiment.completed,
        rounds_failed=experiment.failed or None,
        current_round=experiment.current_round,
        model_topic=None if lacks_model else experiment.model_uri or None,
        waiting=step if experiment.is_preparing else None,
        failed_while=step if experiment.status is _S.FAILED else None,
        fingerprint=experiment.fingerprint,
        in_use=_models_in_use(experiment),
        continues=experiment.continues,
        result=build_result(experiment),
        promotion=experiment.promotion.decision,
        measuring=experiment.measuring and published_status(experiment).final,
        time_left_s=None if waits or table else time_estimate.time_left_s(experiment),
        waits=waits if experiment.ready or waits else None,
        end_time=format_time(ended_at, "UTC") if ended_at else None,
        next_round_at=table.next_at if table and waits else None,
        message=_progress_message(experiment),
        ignored_fields=experiment.ignored_fields or None,
        notices=tuple(list_notices(experiment)),
        device_failures=experiment.device_failures,
        privacy=experiment.privacy,
        order=start_request_fields(experiment.order),
        requested_by=name_of(experiment.requester),
    )
    topic = EXPERIMENT_STATE.format(experiment_id=experiment.experiment_id)
    expiry = expiry_s if experiment.status.final and not experiment.results.has_versions else None
    return Publish(topic, state.encode(), retain=True, expiry_s=expiry)
