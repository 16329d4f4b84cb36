"""The step that an experiment takes after each round: evaluate, compare, continue or end.

Each round trains the previous round's version. A failed round ends the experiment, unless it runs
on a schedule or the round was lost to a storage fault. A stop request ends it after the current
round.
"""

from collections.abc import Mapping
from dataclasses import replace

from roost.coordinator.core.experiment import conclusion, early_stopping, phases, time_estimate
from roost.coordinator.core.experiment.conclusion import NO_TRAINING, LastTrainingRound
from roost.coordinator.core.experiment.next_round import request_next_round
from roost.coordinator.core.experiment.promotion_state import Comparison
from roost.coordinator.core.experiment.start_requests import (
    ExperimentChange,
    initial_test_round_id,
    is_own_round,
)
from roost.coordinator.core.experiment.state import (
    Baselines,
    Comparing,
    Evaluating,
    Experiment,
    FailedRounds,
    FinalEvaluation,
    Training,
)
from roost.coordinator.core.planning.device_readiness import FleetSnapshot
from roost.coordinator.core.round.reports import describe_result
from roost.coordinator.core.round.state import Round
from roost.protocol.round.messages import ExperimentStatus, RoundStatus
from roost.protocol.round.planning import evaluation_rounds
from roost.protocol.round.planning.evaluation_rounds import EvaluationKind
from roost.protocol.round.refusals import CANCELLED, NOT_MEASURED
from roost.protocol.round.topics import MODEL, model_name


def can_repeat_round(experiment: Experiment, round_: Round) -> bool:
    """Return whether an experiment could replace a failed round with another one now."""
    is_spent = round_.policy.dp_sgd is not None and experiment.rounds_ended + 1 == experiment.rounds
    is_running = experiment.status is ExperimentStatus.RUNNING and experiment.schedule is None
    return is_running and not (round_.is_evaluation or is_spent)


def repeat_round(
    experiment: Experiment, round_: Round, causes: tuple[str, ...], at: float, fleet: FleetSnapshot
) -> ExperimentChange:
    """Replace a round lost to the storage faults of `causes`, once they have ended (EXP-017).

    A private experiment gets no additional round, because its noise was calibrated for `rounds`.
    """
    rounds = experiment.rounds + (round_.policy.dp_sgd is None)
    after = replace(experiment, rounds=rounds, failed=experiment.failed + 1)
    return request_next_round(after, at, fleet, causes)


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
    if round_.round_id == initial_test_round_id(experiment):
        return _advance(experiment, at, {}, fleet, last)
    is_own = is_own_round(experiment, round_)
    if (kind := evaluation_rounds.evaluation_kind_of(round_.round_id)) is not None:
        is_measured = is_own and round_.status is RoundStatus.COMPLETED
        after = _record_evaluation(experiment, round_, kind, is_measured=is_measured)
        if round_.needs_rollback:
            after = continue_from(after, _next_base(round_), is_evaluated=True)
        return _advance(after, at, metrics if is_measured else {}, fleet, last)
    after = _record_quorum(experiment)
    if not is_own or round_.outcome.model_topic is None:
        return _after_failed_round(after, round_, at, fleet, last, is_own=is_own)
    # The target of a rollback was already evaluated when it was created.
    after = continue_from(after, _next_base(round_), is_evaluated=round_.needs_rollback)
    after = replace(after, completed=after.completed + 1, failed_rounds=None)
    after = time_estimate.record_round_duration(after, at)
    if evaluation_rounds.has_evaluation_rounds(after.request):
        metrics = {}  # They describe an older version and come from different evaluators.
    return _advance(after, at, metrics, fleet, last)


def continue_from(experiment: Experiment, model_uri: str, *, is_evaluated: bool) -> Experiment:
    """Make a version the base model of the next round."""
    done = tuple(EvaluationKind) if is_evaluated else ()
    return replace(
        experiment, model_uri=model_uri, evaluations=replace(experiment.evaluations, done=done)
    )


def _record_quorum(experiment: Experiment) -> Experiment:
    """Store a finished training round's quorum, which the evaluations of its version follow."""
    phase = experiment.phase
    if not (isinstance(phase, Training) and phase.quorum):
        return experiment
    quorum = phase.quorum, max(phase.quorum, len(phase.invited))
    return replace(experiment, devices=replace(experiment.devices, quorum=quorum))


def _after_failed_round(
    experiment: Experiment,
    round_: Round,
    at: float,
    fleet: FleetSnapshot,
    last: LastTrainingRound,
    *,
    is_own: bool,
) -> ExperimentChange:
    if round_.outcome.reason == CANCELLED.name:
        return _abort(experiment, f"{experiment.message} during round {round_.round_id}")
    stranded = conclusion.fail_after_removal(experiment, fleet.removed)
    if stranded is not None and not experiment.is_stopping:
        return stranded
    reason = describe_result(round_) if is_own else "its id was used by a different request"
    reason = f"round {round_.round_id}: {reason}"
    detail = f": {round_.outcome.message}" if is_own and round_.outcome.message else ""
    if experiment.schedule is not None and not experiment.is_stopping:
        before = experiment.failed_rounds
        count, since = (before.count, before.since) if before else (0, at)
        failed = FailedRounds(count + 1, since, at, round_.round_id, reason + detail)
        after = replace(experiment, failed_rounds=failed)
        return _continue_schedule(after, reason, at, fleet, last)
    reason += detail
    if not experiment.completed:
        return _abort(experiment, reason)
    return conclusion.finish(experiment, _outcome_of_failure(experiment), reason, at, last)


def _continue_schedule(
    experiment: Experiment, why: str, at: float, fleet: FleetSnapshot, last: LastTrainingRound
) -> ExperimentChange:
    """Make a scheduled experiment wait for its next start time after a failed round (RULE-015).

    The experiment ends if that was its last round.

    The failed round counts toward `rounds`. It may have spent privacy budget, and the noise was
    calibrated for that number of rounds.
    """
    assert experiment.schedule is not None
    if not experiment.completed and experiment.failed + 1 == experiment.rounds:
        return conclusion.fail(experiment, why)
    schedule = replace(experiment.schedule, left_out=why)
    after = replace(experiment, failed=experiment.failed + 1, schedule=schedule)
    if after.rounds_ended == after.rounds:
        message = f"{_failure_summary(after)}; {why}"
        return conclusion.finish(after, ExperimentStatus.COMPLETED, message, at, last)
    return request_next_round(after, at, fleet)


def _describe_budget_cut(experiment: Experiment) -> str | None:
    """Explain why a resumed private experiment ran fewer rounds than requested, if it did."""
    requested = experiment.request.rounds
    if experiment.rounds - experiment.replaced >= requested:
        return None
    return f"its epsilon did not cover all {requested} requested rounds"


def _failure_summary(experiment: Experiment) -> str | None:
    failed = experiment.failed - experiment.replaced
    return f"{failed} of {experiment.completed + failed} rounds failed" if failed else None


def _record_evaluation(
    experiment: Experiment, round_: Round, kind: EvaluationKind, *, is_measured: bool
) -> Experiment:
    """Record on an experiment that its latest model version was evaluated, or why it was not."""
    reason, evaluations = round_.outcome.message or describe_result(round_), experiment.evaluations
    failure = None if is_measured else f"{experiment.model_uri} was not evaluated: {reason}"
    if experiment.status is not ExperimentStatus.RUNNING:
        experiment = replace(experiment, message=experiment.message or failure)
    elif failure or not evaluations.lacks_samples:
        experiment = replace(experiment, message=failure)
    if kind is EvaluationKind.EVALUATION and round_.outcome.reason == NOT_MEASURED.name:
        evaluations = replace(evaluations, lacks_samples=True)
    return replace(experiment, evaluations=replace(evaluations, done=(*evaluations.done, kind)))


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
    if isinstance(after.phase, FinalEvaluation):
        return conclusion.continue_final_evaluation(after, metrics, at, last)
    if after.is_stopping:
        return finish_or_continue(after, None, at, fleet, last)
    request = after.request.model_copy(update={"rounds": after.rounds})
    due = evaluation_rounds.due_evaluations(
        request, after.rounds_ended, unmeasurable=after.evaluations.lacks_samples
    )
    if kind := conclusion.next_evaluation(due, after):
        return conclusion.request_evaluation(after, Evaluating(), kind, at)
    if after.restored_uri is not None:  # The metrics describe the version that was rolled back.
        after = replace(after, patience=replace(after.patience, rounds_without_gain=0))
        metrics = {}
    after, reached = early_stopping.check_stopping_criteria(after, metrics, at)
    is_last = after.rounds_ended == after.rounds or reached is not None
    ends_run = request.cron is not None and not after.rounds_ended % (request.evaluate_every or 1)
    if request.promote and (is_last or ends_run):
        return phases.enter(after, Comparing(Comparison(reached))), ()  # See `start_when_due`.
    return finish_or_continue(after, reached, at, fleet, last)


def finish_or_continue(
    after: Experiment, reached: str | None, at: float, fleet: FleetSnapshot, last: LastTrainingRound
) -> ExperimentChange:
    """Request the next round, unless none remains or the stopping criterion `reached` was met."""
    if after.is_stopping:
        return conclusion.finish(after, ExperimentStatus.STOPPED, after.message, at, last)
    if after.rounds_ended == after.rounds or reached is not None:
        cause = reached or _describe_budget_cut(after) or after.message
        message = "; ".join(filter(None, (cause, _failure_summary(after)))) or None
        return conclusion.finish(after, ExperimentStatus.COMPLETED, message, at, last)
    return request_next_round(after, at, fleet)


def _next_base(round_: Round) -> str:
    """Return the topic of the model version that an experiment's next round starts from.

    That is the version that the finished round produced, or its rollback target.
    """
    if round_.outcome.worse_than is None or not round_.needs_rollback:
        return round_.outcome.model_topic or ""
    return MODEL.format(name=model_name(round_.model_uri), version=round_.outcome.worse_than)


def fail_on_reused_round_id(experiment: Experiment, outcome: str) -> ExperimentChange:
    """End an experiment whose current round cannot start because an evicted round had its id."""
    if isinstance(experiment.phase, FinalEvaluation):
        return conclusion.abandon_final_evaluation(experiment)
    reason = f"round {experiment.current_round}: its id is already used by a round that {outcome}"
    return _abort(experiment, f"{reason}; use a new experiment_id")


def _abort(experiment: Experiment, why: str) -> ExperimentChange:
    return conclusion.end(experiment, _outcome_of_failure(experiment), why)


def _outcome_of_failure(experiment: Experiment) -> ExperimentStatus:
    return ExperimentStatus.STOPPED if experiment.is_stopping else ExperimentStatus.FAILED


def stop(experiment: Experiment, reason: str, *, now: bool) -> ExperimentChange:
    """Stop the experiment after its current round, or immediately if it is waiting for one.

    With `now`, the caller cancels that round.
    """
    after = replace(experiment, is_cancelling=experiment.is_cancelling or now)
    if after.is_waiting:
        return conclusion.end(after, ExperimentStatus.STOPPED, reason)
    if not isinstance(phase := after.phase, FinalEvaluation | Baselines):
        message = after.message if after.is_stopping else reason
        return replace(after, is_stopping=True, message=message), ()
    if after.results.baselines and phase.outcome is ExperimentStatus.COMPLETED:
        after = phases.update(after, replace(phase, outcome=ExperimentStatus.STOPPED))
        after = replace(after, message=reason)
    return after, ()
