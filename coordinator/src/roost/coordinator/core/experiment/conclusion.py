"""The end of an experiment's training: its outcome, and the evaluation of its final version."""

from collections.abc import Collection, Container, Mapping
from dataclasses import dataclass, replace
from typing import Final

from roost.chassis.effects import ClearTimer, note
from roost.coordinator.core.experiment import early_stopping, phases
from roost.coordinator.core.experiment.differencing import (
    advise_on_exposure,
    describe_removal,
    find_exposure,
    list_sum_sizes,
)
from roost.coordinator.core.experiment.start_requests import (
    ExperimentChange,
    idle_participants,
    initial_test_round_id,
    publish_round_start,
    round_id_of,
    timer_key,
)
from roost.coordinator.core.experiment.state import (
    Baselines,
    Ended,
    Evaluating,
    Experiment,
    FinalEvaluation,
    Training,
)
from roost.coordinator.core.planning import client_sampling
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import evaluating_participants, round_duration_s
from roost.protocol.round.messages import ExperimentStart, ExperimentStatus
from roost.protocol.round.planning import evaluation_rounds
from roost.protocol.round.planning.evaluation_rounds import EvaluationKind
from roost.protocol.round.planning.resume import find_needed_devices, restrict_to_fit

_MIN_EVALUATION_TIMEOUT_S: Final = 30.0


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


def summarize_training(trained: RoundContext | None) -> LastTrainingRound:
    """Return the evaluating devices and duration of the last round that made a model version."""
    if trained is None:
        return NO_TRAINING
    return LastTrainingRound(
        tuple(evaluating_participants(trained)), round_duration_s(trained.round)
    )


def end(experiment: Experiment, outcome: ExperimentStatus, message: str | None) -> ExperimentChange:
    """End an experiment's training without evaluating its final version."""
    concluded, effects = _record_outcome(experiment, outcome, message)
    return _enter_end(concluded, outcome), effects


def fail(experiment: Experiment, message: str) -> ExperimentChange:
    """Mark an experiment that cannot be carried out as failed."""
    return end(experiment, ExperimentStatus.FAILED, message)


def fail_after_removal(experiment: Experiment, removed: Container[str]) -> ExperimentChange | None:
    """Fail an experiment that needs removed devices (EXP-087), or return None if it needs none."""
    phase = experiment.phase
    invited = phase.invited if isinstance(phase, Training) else ()
    request = restrict_to_fit(experiment.request, invited)
    needed = tuple(find_needed_devices(request, removed)) if removed else ()
    if not needed:
        return None
    return _strand(experiment, needed, describe_removal(experiment, request, removed))


def fail_before_differencing(
    experiment: Experiment, invited: Collection[str], removed: Container[str]
) -> ExperimentChange | None:
    """Fail an experiment whose next sum could reveal a removed device's data, or return None."""
    sizes = list_sum_sizes(experiment.request, len(invited))
    # Without names, the round invites all devices.
    exposure = find_exposure(experiment, invited, sizes, removed) if invited else None
    if exposure is None or not (lost := tuple(n for n in exposure.exposed if n in removed)):
        return None
    safe = () if find_exposure(experiment, invited) else sorted(invited)
    advice = advise_on_exposure(experiment.request, exposure, removed, safe)
    return _strand(experiment, lost, advice)


def _strand(
    experiment: Experiment, needed: tuple[str, ...], message: str | None
) -> ExperimentChange:
    stranded = replace(experiment, devices=replace(experiment.devices, needed=needed))
    return end(stranded, ExperimentStatus.FAILED, message)


def finish(
    experiment: Experiment,
    outcome: ExperimentStatus,
    message: str | None,
    at: float,
    last: LastTrainingRound,
) -> ExperimentChange:
    """End an experiment's training, and evaluate its final version if that is still pending."""
    concluded, effects = _record_outcome(experiment, outcome, message)
    after, more = _evaluate_final(concluded, outcome, at, last) or (
        _enter_end(concluded, outcome),
        (),
    )
    return after, (*effects, *more)


def continue_final_evaluation(
    experiment: Experiment, metrics: Mapping[str, float], at: float, last: LastTrainingRound
) -> ExperimentChange:
    """Request the next evaluation of the final version, or end the experiment."""
    checked = _check_final_criteria(experiment, metrics, at)
    return _evaluate_final(checked, checked.status, at, last) or abandon_final_evaluation(checked)


def abandon_final_evaluation(experiment: Experiment) -> ExperimentChange:
    """End an experiment without further evaluations of its final version."""
    timer = ClearTimer(timer_key(experiment.experiment_id))
    return _enter_end(experiment, experiment.status), (timer,)


def next_evaluation(
    wanted: tuple[EvaluationKind, ...], experiment: Experiment
) -> EvaluationKind | None:
    """Return the first requested kind of evaluation not yet run on the latest model, if any."""
    return next((kind for kind in wanted if kind not in experiment.evaluations.done), None)


def request_evaluation(
    experiment: Experiment, phase: Evaluating | FinalEvaluation, kind: EvaluationKind, at: float
) -> ExperimentChange:
    """Request an evaluation round for the latest version, or first a test of the initial one."""
    trained = round_id_of(experiment, experiment.rounds_ended)
    round_id = evaluation_rounds.evaluation_round_id(trained, kind)
    if kind is EvaluationKind.TEST and experiment.results.needs_baseline:
        round_id = initial_test_round_id(experiment)
        experiment = replace(experiment, results=replace(experiment.results, needs_baseline=False))
    after = phases.enter(experiment, phase, round_id)
    return after, publish_round_start(after, at)


def _record_outcome(
    experiment: Experiment, outcome: ExperimentStatus, message: str | None
) -> ExperimentChange:
    devices = replace(experiment.devices, stragglers=(), straggler_models=())
    log_entry = note(
        f"experiment.{outcome}",
        "warning" if outcome is ExperimentStatus.FAILED else "info",
        experiment_id=experiment.experiment_id,
        rounds=experiment.completed,
        model=experiment.model_uri,
        **({"message": message} if message else {}),
    )
    timer = ClearTimer(timer_key(experiment.experiment_id))
    if outcome is ExperimentStatus.FAILED:
        experiment = replace(experiment, failure="open")
    return replace(experiment, message=message, devices=devices), (timer, log_entry)


def _enter_end(experiment: Experiment, outcome: ExperimentStatus) -> Experiment:
    """Enter the local baselines if a device has work to repeat, and otherwise the last phase."""
    experiment, baselines = phases.leave_table_check(experiment), experiment.results.baselines
    if baselines is not None and baselines.sites:
        return phases.enter(experiment, Baselines(outcome))  # See `local_baselines.start_when_due`.
    after = replace(experiment, results=replace(experiment.results, baselines=None))
    return phases.enter(after, Ended(outcome, experiment.submission))


def _evaluate_final(
    experiment: Experiment, outcome: ExperimentStatus, at: float, last: LastTrainingRound
) -> ExperimentChange | None:
    """Request an evaluation of the final version, which no later round will do; None if done."""
    if experiment.is_cancelling:
        return None
    request = experiment.request
    is_periodic = request.evaluate_every is not None
    wanted = evaluation_rounds.applicable_evaluation_kinds(
        request, include_participants=is_periodic and not experiment.evaluations.lacks_samples
    )
    if last.evaluators and not is_periodic:
        wanted = (*wanted, EvaluationKind.LAST)
    if (kind := next_evaluation(wanted, experiment)) is None:
        return None
    evaluators = _final_evaluators(experiment, request, last) if kind is EvaluationKind.LAST else ()
    phase = FinalEvaluation(outcome, evaluators, last.evaluation_timeout_s)
    return request_evaluation(experiment, phase, kind, at)


def _check_final_criteria(
    experiment: Experiment, metrics: Mapping[str, float], at: float
) -> Experiment:
    """Record whether an experiment's final model is the first to meet a stopping criterion."""
    if experiment.message is not None or evaluation_rounds.has_evaluation_rounds(
        experiment.request
    ):
        return experiment
    checked, reached = early_stopping.check_stopping_criteria(experiment, metrics, at)
    return replace(checked, message=reached)


def _final_evaluators(
    experiment: Experiment, request: ExperimentStart, last: LastTrainingRound
) -> tuple[str, ...]:
    """Return the participants that would evaluate the latest version in one more round."""
    if request.participants_per_round is None:
        return last.evaluators
    next_round = round_id_of(experiment, experiment.rounds_ended + 1)
    return client_sampling.sample_uniformly(
        idle_participants(experiment, request),
        request.participants_per_round,
        client_sampling.sampling_id(next_round, experiment.devices.sampling_seed),
    )
