"""Automatic promotion: a candidate replaces the incumbent if it is no worse (EXP-070 ff.).

The model server owns the alias. It moves it only if nobody else has since the comparison began.
"""

import hashlib
from dataclasses import replace
from typing import Final

from roost.chassis.effects import Publish, note
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import SendAlert
from roost.coordinator.core.experiment import (
    conclusion,
    fedbuff,
    final_fit,
    lifecycle,
    phases,
    promotion_scoring,
    unscored_candidates,
)
from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.experiment.promotion_state import Comparison
from roost.coordinator.core.experiment.results import describe_population
from roost.coordinator.core.experiment.start_requests import (
    RETRY_START_S,
    ExperimentChange,
    is_own_round,
    retry_timer,
)
from roost.coordinator.core.experiment.state import Comparing, Experiment, TableCheck, Waiting
from roost.coordinator.core.planning.device_readiness import FleetSnapshot
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.privacy_accounting import add_spend, total_spend
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import (
    ModelAction,
    ModelIndex,
    ModelLine,
    ModelRequest,
    RefitPart,
)
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.objective import Split, metric_of, sign_of
from roost.protocol.round.planning.evaluation_rounds import EvaluationKind, evaluation_kind_of
from roost.protocol.round.planning.resumed_base import is_in_lineage
from roost.protocol.round.privacy import subtract_mechanisms
from roost.protocol.round.promotion import PromotionDecision, PromotionEvidence, PromotionOutcome
from roost.protocol.round.publish_ids import is_final_fit_id
from roost.protocol.round.refit import find_incumbent
from roost.protocol.round.topics import MODEL, MODEL_PUBLISH, model_name
from roost.wire.requester import attributed_topic, sender_properties

MAX_ROUNDS: Final = 6
"""The most evaluation rounds in one comparison, while the data keeps changing between them."""
RESPONSE_TIMEOUT_S: Final = 600.0
_ACCURACY_TOLERANCE: Final = 0.05
"""The largest tolerated shortfall in accuracy, because few rows have a wide noise margin."""
_LOSS_TOLERANCE: Final = 0.1
"""The largest shortfall in a schedule's loss, as a share of the incumbent's loss."""
_SINGLE_CLASS: Final = (
    "it was trained on only one class: no round so far had samples of another; that changes once a "
    "training device has five"
)
_ONE_TEST_CLASS: Final = (
    "A version was promoted on test samples that have only one class, so its score does not show "
    "whether it recognizes another; test on samples of every class"
)
_LASTING_OUTCOMES: Final = (PromotionOutcome.SINGLE_CLASS, PromotionOutcome.UNTESTED_CLASS)


def _index(changes: StateChanges) -> ModelIndex:
    return changes.get(kinds.MODEL_INDEX, "") or ModelIndex()


def _line(changes: StateChanges, experiment: Experiment) -> ModelLine:
    line = _index(changes).models.get(model_name(experiment.model_uri))
    return line or ModelLine(latest=0, versions=())


def start_when_due(changes: StateChanges, change: ExperimentChange, at: float) -> ExperimentChange:
    """Begin the comparison that the lifecycle has requested, if any."""
    experiment, comparison = change[0], change[0].comparison
    if comparison is None or comparison.devices:
        return change
    line, training = (
        _line(changes, experiment),
        fedbuff.last_training_round(changes, experiment, at),
    )
    if training is None or not line.versions:
        reason = "its training round or the model index is unavailable; run `roost status`"
        return _decide(changes, experiment, at, PromotionOutcome.UNSCORED, reason)
    if objection := _find_objection(experiment, training, line):
        return _decide(changes, experiment, at, *objection)
    round_ = changes.require(kinds.ROUND, experiment.current_round or "")
    latest = RoundContext(changes, round_, at)
    is_test = evaluation_kind_of(round_.round_id) is EvaluationKind.TEST
    comparison = replace(
        comparison,
        incumbent=promotion_scoring.select_incumbent(line, experiment),
        devices=promotion_scoring.select_devices(experiment, training),
    )
    progress = replace(experiment.promotion, sequence=line.promotion_sequence)
    experiment = phases.update(replace(experiment, promotion=progress), Comparing(comparison))
    if is_test and is_own_round(experiment, round_):
        return _record_score(experiment, latest, is_ours=True)
    return promotion_scoring.request_round(experiment, comparison, line, at)


def _find_objection(
    experiment: Experiment, training: RoundContext, line: ModelLine
) -> tuple[PromotionOutcome, str] | None:
    """Return the outcome and the reason if a candidate is ruled out without a comparison."""
    if training.round.outcome.model_topic != experiment.model_uri:
        return PromotionOutcome.REJECTED, "it was rolled back"
    if promotion_scoring.is_single_class(experiment, training, line):
        return PromotionOutcome.SINGLE_CLASS, _SINGLE_CLASS
    if forgotten := promotion_scoring.find_forgotten_devices(experiment, training, line):
        return PromotionOutcome.UNSCORED, (
            f"it lacks the readings of {', '.join(forgotten)}, which it could report as anomalies; "
            "train it with all devices, or run `roost model promote` if they have left"
        )
    if promotion_scoring.has_other_scales(line, experiment):
        return PromotionOutcome.UNSCORED, (
            "its inputs have other scales than those of the version in production, so their losses "
            "cannot be compared; train with the default settings, or run `roost model promote`"
        )
    return None


def advance(experiment: Experiment, context: RoundContext) -> ExperimentChange:
    """Continue a comparison after one of its rounds has ended."""
    is_ours, comparison = is_own_round(experiment, context.round), experiment.comparison
    assert comparison is not None
    experiment = promotion_scoring.record_cost(experiment, context)
    if is_final_fit_id(context.round.round_id):
        return _record_final_fit(experiment, comparison, context, is_ours=is_ours)
    if comparison.fitted is not None:
        return _judge_alarms(experiment, comparison, context, is_ours=is_ours)
    return _record_score(experiment, context, is_ours=is_ours)


def _end_if_interrupted(experiment: Experiment, context: RoundContext) -> ExperimentChange | None:
    if not experiment.is_stopping and experiment.restored_uri is None:
        return None
    reason = "it was rolled back" if experiment.restored_uri else "the experiment was stopped"
    return _decide(context.changes, experiment, context.at, PromotionOutcome.SUPERSEDED, reason)


def _record_final_fit(
    experiment: Experiment, comparison: Comparison, fit: RoundContext, *, is_ours: bool
) -> ExperimentChange:
    """Check a detector's final fit, and request the promotion of any other."""
    if interrupted := _end_if_interrupted(experiment, fit):
        return interrupted
    if not is_ours or fit.round.outcome.model_topic is None:
        reason = f"its final fit failed; run `roost round show {fit.round.round_id}`"
        return _decide(fit.changes, experiment, fit.at, PromotionOutcome.UNSCORED, reason)
    comparison = replace(comparison, fitted=fit.round.outcome.model_topic)
    if _is_detector(comparison):
        return final_fit.request_alarm_check(experiment, comparison, fit)
    return _request_promotion(fit.changes, experiment, comparison, fit.at)


def _judge_alarms(
    experiment: Experiment, comparison: Comparison, check: RoundContext, *, is_ours: bool
) -> ExperimentChange:
    """Request a detector's promotion, unless it flags most of its newest rows (SERIES-032)."""
    if interrupted := _end_if_interrupted(experiment, check):
        return interrupted
    changes, at = check.changes, check.at
    rate = final_fit.measure_alarms(check) if is_ours else None
    if rate is None:
        reason = f"its alarms were not counted; run `roost round show {check.round.round_id}`"
        return _decide(changes, experiment, at, PromotionOutcome.UNSCORED, reason)
    if excess := final_fit.find_excess_alarms(check, rate):
        return _decide(changes, experiment, at, PromotionOutcome.MOSTLY_ALARMS, excess)
    return _request_promotion(changes, experiment, comparison, at, rate)


def _is_detector(comparison: Comparison) -> bool:
    return comparison.new is not None and comparison.new.score.anomaly_rate is not None


def _record_score(
    experiment: Experiment, context: RoundContext, *, is_ours: bool
) -> ExperimentChange:
    changes, round_, at, comparison = (
        context.changes,
        context.round,
        context.at,
        experiment.comparison,
    )
    assert comparison is not None
    if interrupted := _end_if_interrupted(experiment, context):
        return interrupted
    objective = comparison.new.objective if comparison.new else experiment.results.objective
    if not is_ours or (measured := promotion_scoring.measure(context, objective)) is None:
        reason = unscored_candidates.describe_missing_score(experiment, context, objective)
        return _decide(changes, experiment, at, PromotionOutcome.UNSCORED, reason)
    training, line = (
        fedbuff.last_training_round(changes, experiment, at),
        _line(changes, experiment),
    )
    if comparison.rounds % 2 == 0 and (
        untested := promotion_scoring.describe_untested_class(experiment, training, line, measured)
    ):
        return _decide(changes, experiment, at, PromotionOutcome.UNTESTED_CLASS, untested)
    new, old = (comparison.new, measured) if comparison.rounds % 2 else (measured, comparison.old)
    comparison = replace(comparison, new=new, old=old, rounds=comparison.rounds + 1)
    if comparison.incumbent is None or (new and old and new.data == old.data):
        return _compare(changes, experiment, comparison, at)
    # The difference between two secure sums of one version would reveal the new rows' scores.
    if old is not None and (round_.policy.is_summed or comparison.rounds == MAX_ROUNDS):
        reason = "the data changed between the evaluations; use a test set that changes less often"
        return _decide(changes, experiment, at, PromotionOutcome.UNSCORED, reason)
    return promotion_scoring.request_round(experiment, comparison, line, at)


def _compare(
    changes: StateChanges, experiment: Experiment, comparison: Comparison, at: float
) -> ExperimentChange:
    """Reject a worse candidate, and otherwise request its final fit or its promotion."""
    evidence = _build_evidence(experiment, comparison)
    has_final_fit = RefitPart.FINAL_FIT in (experiment.request.refit or ())
    if _is_worse(evidence, has_final_fit=has_final_fit) and not _is_tolerated(experiment, evidence):
        experiment = phases.update(experiment, Comparing(replace(comparison, evidence=evidence)))
        return _decide(changes, experiment, at, PromotionOutcome.REJECTED, evidence.describe())
    if has_final_fit and (training := fedbuff.last_training_round(changes, experiment, at)):
        return final_fit.request_fit(experiment, comparison, training)
    return _request_promotion(changes, experiment, comparison, at)


def _is_worse(evidence: PromotionEvidence, *, has_final_fit: bool) -> bool:
    """Return whether a candidate has lost its comparison.

    Neither detector has seen a new normal state in the held-out rows, so chance would decide
    whether the final fit may learn it (SERIES-031).
    """
    new, old = evidence.candidate, evidence.incumbent
    if old is None or sign_of(evidence.objective) * (new.value - old.value) >= 0:
        return False
    if not has_final_fit or old.anomaly_rate is None:
        return True
    return not (evidence.is_within_noise or old.anomaly_rate > final_fit.MAX_ANOMALY_RATE)


def _sum_shortfall(experiment: Experiment, evidence: PromotionEvidence) -> float | None:
    """Return the shortfall after a promotion, or None if the experiment tolerates none."""
    request, old = experiment.request, evidence.incumbent
    is_default_schedule = request.cron and request.refit and request.recipe is not None
    if old is None or not is_default_schedule or request.test_on or request.objective:
        return None
    gain = sign_of(evidence.objective) * (evidence.candidate.value - old.value)
    return max(0.0, experiment.promotion.shortfall - gain)


def _is_tolerated(experiment: Experiment, evidence: PromotionEvidence) -> bool:
    """Return whether a schedule promotes a candidate despite a worse score (EXP-100).

    The incumbent won on mostly the same held-out rows, so its score is too good, and it would
    outlast candidates that have seen newer rows. The limit is on the total over all nights.
    """
    shortfall, old = _sum_shortfall(experiment, evidence), evidence.incumbent
    if shortfall is None or old is None:
        return False
    if metric_of(evidence.objective) == "loss":
        return shortfall <= _LOSS_TOLERANCE * old.value
    new = evidence.candidate
    beats_majority_class = new.value > (new.baseline_accuracy or 0.0)
    return beats_majority_class and shortfall <= min(evidence.noise_margin, _ACCURACY_TOLERANCE)


def _build_evidence(experiment: Experiment, comparison: Comparison) -> PromotionEvidence:
    new, old, fitted = comparison.new, comparison.old, MODEL.match(comparison.fitted or "")
    assert new is not None
    split = Split.TEST if experiment.request.test_on else Split.HELD_OUT
    return PromotionEvidence(
        experiment_id=experiment.experiment_id,
        objective=new.objective,
        population=describe_population(split, comparison.devices),
        candidate=new.score,
        incumbent=old.score if old else None,
        final_fit=int(fitted["version"]) if fitted else None,
    )


def _request_promotion(
    changes: StateChanges,
    experiment: Experiment,
    comparison: Comparison,
    at: float,
    anomaly_rate: float | None = None,
) -> ExperimentChange:
    evidence = _build_evidence(experiment, comparison)
    evidence = evidence.model_copy(update={"final_anomaly_rate": anomaly_rate})
    comparison = replace(comparison, evidence=evidence, deadline=at + RESPONSE_TIMEOUT_S)
    return retry_request(changes, phases.update(experiment, Comparing(comparison)), at)


def awaits_model_server(experiment: Experiment) -> bool:
    """Return whether an experiment has requested a promotion that is not yet answered."""
    return experiment.comparison is not None and experiment.comparison.evidence is not None


def _build_request(experiment: Experiment) -> ModelRequest:
    evidence = experiment.comparison.evidence if experiment.comparison else None
    assert evidence is not None
    identity = f"{experiment.current_round} {experiment.timing.started_at}"
    return ModelRequest(
        action=ModelAction.PROMOTE,
        request_id=f"promote-{hashlib.sha256(identity.encode()).hexdigest()[:16]}",
        name=model_name(experiment.model_uri),
        versions=(evidence.final_fit or evidence.candidate.version,),
        evidence=evidence,
        if_sequence=experiment.promotion.sequence,
    )


def retry_request(changes: StateChanges, experiment: Experiment, at: float) -> ExperimentChange:
    """Send the promotion request until the model server responds or the deadline passes."""
    assert experiment.comparison is not None
    if at >= experiment.comparison.deadline:
        reason = "the model server did not respond; check that it is running and up to date"
        return _decide(changes, experiment, at, PromotionOutcome.UNCONFIRMED, reason)
    request = Publish(
        attributed_topic(experiment.requester, MODEL_PUBLISH.template),
        _build_request(experiment).encode(),
        expiry_s=RETRY_START_S,
        properties=sender_properties(experiment.requester),
    )
    return experiment, (request, retry_timer(experiment, at))


def on_index_read(
    changes: StateChanges, experiment: Experiment, at: float
) -> ExperimentChange | None:
    """Handle the model server's response, or a manual promotion between two scheduled runs."""
    if awaits_model_server(experiment):
        request = _build_request(experiment)
        if (response := _index(changes).find_outcome(request.request_id)) is None:
            return None
        if response.reason is not None:
            return _decide(changes, experiment, at, PromotionOutcome.SUPERSEDED, response.reason)
        assert request.evidence is not None
        return _record_promotion(changes, experiment, request.evidence, at)
    if experiment.promotion.decision is None or not isinstance(
        experiment.phase, Waiting | TableCheck
    ):
        return None
    sequence = _line(changes, experiment).promotion_sequence
    if sequence == experiment.promotion.sequence:
        return None
    progress = replace(experiment.promotion, sequence=sequence)
    return continue_from_incumbent(changes, replace(experiment, promotion=progress)), ()


def _record_promotion(
    changes: StateChanges, experiment: Experiment, evidence: PromotionEvidence, at: float
) -> ExperimentChange:
    """End a comparison whose candidate the model server has put in production."""
    shortfall, reason = _sum_shortfall(experiment, evidence) or 0.0, evidence.describe()
    if shortfall > experiment.promotion.shortfall:
        reason += f"; a schedule tolerates this shortfall, now {shortfall:.2g} in total"
    experiment = replace(experiment, promotion=replace(experiment.promotion, shortfall=shortfall))
    return _decide(changes, experiment, at, PromotionOutcome.PROMOTED, reason)


def _decide(
    changes: StateChanges, experiment: Experiment, at: float, outcome: PromotionOutcome, reason: str
) -> ExperimentChange:
    """Record and report the end of a comparison, and resume the experiment."""
    comparison, training = (
        experiment.comparison,
        fedbuff.last_training_round(changes, experiment, at),
    )
    assert comparison is not None
    trained = training.round.outcome.model_topic if training else None
    candidate = comparison.fitted or trained or experiment.model_uri
    verbs = {PromotionOutcome.PROMOTED: "was", PromotionOutcome.UNCONFIRMED: "may not have been"}
    decision = PromotionDecision(
        round=experiment.rounds_ended,
        candidate=candidate,
        outcome=outcome.value,
        text=f"{candidate} {verbs.get(outcome, 'was not')} promoted: {reason}",
        evidence=comparison.evidence,
    )
    sequence = _line(changes, experiment).promotion_sequence
    progress = replace(experiment.promotion, sequence=sequence, decision=decision)
    after = replace(_report(changes, experiment, decision), promotion=progress)
    classes = comparison.new.classes if comparison.new else None
    if outcome is PromotionOutcome.PROMOTED and len(classes or ()) == 1:
        after = add_notices(after, [Notice.of(NoticeCode.PROMOTION, _ONE_TEST_CLASS)])
    if unscored_candidates.has_more_candidates(after):
        after = continue_from_incumbent(changes, after)
    fleet, last = FleetSnapshot.of(changes), conclusion.summarize_training(training)
    return lifecycle.finish_or_continue(after, comparison.reached, at, fleet, last)


def _report(
    changes: StateChanges, experiment: Experiment, decision: PromotionDecision
) -> Experiment:
    name, text = experiment.experiment_id, decision.text
    if not decision.needs_attention:
        changes.emit(note("promotion.decided", experiment_id=name, why=text))
        return experiment
    mark = " (information: the difference is within noise)" if decision.is_within_noise else ""
    changes.emit(
        note("promotion.rejected", "warning", decision.outcome, experiment_id=name, why=text)
    )
    if _needs_own_alert(experiment, decision):
        changes.emit(SendAlert(f"experiment {name}: {text}{mark}", decision.is_within_noise))
    return add_notices(experiment, [Notice.of(NoticeCode.PROMOTION, text)])


def _needs_own_alert(experiment: Experiment, decision: PromotionDecision) -> bool:
    """Return whether neither an earlier alert nor an open problem reports a decision."""
    earlier = experiment.promotion.decision
    is_repeated = earlier is not None and earlier.outcome == decision.outcome
    if decision.outcome == PromotionOutcome.UNSCORED and experiment.request.cron is not None:
        return not (is_repeated or unscored_candidates.has_more_candidates(experiment))
    # A machine may run for months without a fault, so one alert suffices.
    return not (is_repeated and decision.outcome in _LASTING_OUTCOMES)


def continue_from_incumbent(changes: StateChanges, experiment: Experiment) -> Experiment:
    """Make the version in production the next base model, with all privacy spent so far.

    A private experiment does not switch to a version whose spend its budget does not cover.
    """
    line = _line(changes, experiment)
    incumbent = find_incumbent(line)
    if incumbent is None or incumbent.topic == experiment.model_uri:
        return experiment
    if experiment.privacy is not None:
        spent, inherited = experiment.privacy.gaussian, total_spend(changes, incumbent)
        is_related = is_in_lineage(incumbent, line, experiment.model_uri, experiment.experiment_id)
        if not is_related or subtract_mechanisms(inherited, spent):
            return experiment
        add_spend(changes, incumbent.topic, subtract_mechanisms(spent, inherited))
    results = replace(experiment.results, last_tested=incumbent.topic)
    after = lifecycle.continue_from(experiment, incumbent.topic, is_evaluated=True)
    return replace(after, results=results)
