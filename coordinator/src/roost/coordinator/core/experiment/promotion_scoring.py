"""The evaluation rounds that score a candidate and the incumbent on the same data (EXP-071)."""

import hashlib
from dataclasses import replace
from typing import Final

from roost.coordinator.core import kinds
from roost.coordinator.core.experiment import phases
from roost.coordinator.core.experiment.final_fit import ANOMALY_RATE
from roost.coordinator.core.experiment.promotion_state import Comparison, Measurement
from roost.coordinator.core.experiment.start_requests import (
    ExperimentChange,
    idle_participants,
    publish_round_start,
    round_id_of,
)
from roost.coordinator.core.experiment.state import Comparing, Experiment
from roost.coordinator.core.experiment.sum_encoding import appendix_hyperparams
from roost.coordinator.core.model.new_classes import NewClasses
from roost.coordinator.core.planning.device_readiness import is_available
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.privacy_accounting import add_spend, round_mechanisms
from roost.coordinator.core.round.reports import base_evaluation, mean_metrics
from roost.protocol.round.forecast_baseline import FORECAST_MAE, LAST_VALUE_MAE
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.majority_baseline import BASELINE, POSITIVE_SHARE, class_shares
from roost.protocol.round.messages import ModelLine, ModelVersion, RefitPart, RoundStatus
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.objective import applicable_objective, metric_of
from roost.protocol.round.planning.evaluation_rounds import (
    EvaluationKind,
    build_request,
    evaluation_round_id,
)
from roost.protocol.round.promotion import VersionScore
from roost.protocol.round.publish_ids import is_extension_publish_id
from roost.protocol.round.refit import find_incumbent

_ALL_ROWS_HYPERPARAM: Final = "roost.all_rows"
"""Makes an incumbent split the same rows as a candidate with more classes (TABLE-076)."""
_SHARE_PRECISION: Final = 1e-6
"""The rounding error of a label share in a secure sum."""


def select_devices(experiment: Experiment, training: RoundContext) -> tuple[str, ...]:
    """Return the test device, or the round's contributors and the available unsampled devices."""
    request = experiment.request
    if request.test_on is not None:
        return (request.test_on,)
    invited = dict(training.participants())
    others = (
        name
        for name in idle_participants(experiment, request)
        if name not in invited and is_available(training.changes, name)
    )
    return *(name for name, participant in invited.items() if participant.accepted), *others


def is_single_class(experiment: Experiment, training: RoundContext, line: ModelLine) -> bool:
    """Return whether a candidate and its ancestors were trained on one class only (EXP-075)."""
    if training.round.fit is not None:
        return training.round.fit.is_single_class
    if experiment.diagnostics.has_one_class:
        return True
    # With many classes, each device reports only the share of its most common class.
    if any(BASELINE in update.metrics for update in training.accepted_updates()):
        return False
    rounds = [mean_metrics(training)]
    rounds += (v.metrics for v in _lineage(line, experiment.model_uri)[1:] if BASELINE in v.metrics)
    if any(metrics.get(BASELINE, 0.0) <= 1 - _SHARE_PRECISION for metrics in rounds):
        return False
    if POSITIVE_SHARE not in rounds[0]:  # With more classes, versions do not record which it was.
        return len(rounds) == 1 or experiment.request.participants_per_round is None
    return len({round(metrics.get(POSITIVE_SHARE, 0.0)) for metrics in rounds}) == 1


def _lineage(line: ModelLine, topic: str) -> list[ModelVersion]:
    """Return a version and its stored ancestors, newest first."""
    lineage: list[ModelVersion] = []
    for version in reversed(line.versions):
        if version.topic == topic or (lineage and version.version == lineage[-1].parent):
            lineage.append(version)
    return lineage


def _extends_incumbent(line: ModelLine, topic: str, parent: int | None = None) -> bool:
    """Return whether a version descends from an extension that is newer than the incumbent.

    With `parent`, only an extension of that version counts.
    """
    incumbent = find_incumbent(line)
    newer = (v for v in _lineage(line, topic) if incumbent and v.version > incumbent.version)
    return any(is_extension_publish_id(v.publish_id) and parent in (None, v.parent) for v in newer)


def select_incumbent(line: ModelLine, experiment: Experiment) -> str | None:
    """Return the topic of the version with which a candidate is compared, or None (SERIES-031).

    A final fit's parent stands in for it only if the candidate has not seen that fit's rows, and
    will get its own final fit. A detector's loss depends on its scales, so the incumbent is scored
    in the candidate's.
    """
    lineage, incumbent = _lineage(line, experiment.model_uri), line.production
    if RefitPart.FINAL_FIT in (experiment.request.refit or ()) and incumbent not in lineage:
        incumbent = find_incumbent(line)
    if incumbent and _holds_moments(incumbent):
        for version in reversed(lineage):
            if version.parent == incumbent.version and is_extension_publish_id(version.publish_id):
                incumbent = version
    return incumbent.topic if incumbent else None


def has_other_scales(line: ModelLine, experiment: Experiment) -> bool:
    """Return whether a detector is known to have other scales than its incumbent."""
    if not _holds_moments(line.production):
        return False
    topics = (experiment.model_uri, select_incumbent(line, experiment) or "")
    origins = {_find_scale_origin(line, topic) for topic in topics}
    return len(origins) > 1 and None not in origins


def _holds_moments(version: ModelVersion | None) -> bool:
    rules = type_of_version(version).extension
    return bool(rules and rules.holds_moments)


def _find_scale_origin(line: ModelLine, topic: str) -> int | None:
    """Return the ancestor that may have set a version's scales; None if it is no longer stored."""
    origins = (
        version.version
        for version in _lineage(line, topic)
        if version.version == 0 or is_extension_publish_id(version.publish_id)
    )
    return next(origins, None)


def describe_untested_class(
    experiment: Experiment, training: RoundContext | None, line: ModelLine, measured: Measurement
) -> str | None:
    """Return why a candidate's score says nothing about its new classes, or None (EXP-077)."""
    new = training.round.base.new_classes if training and training.round.base else NewClasses()
    added = new.indexes
    is_new = line.production is None or _extends_incumbent(line, experiment.model_uri, new.parent)
    if not (added and is_new) or measured.classes is None:
        return None
    if not set(added.values()).intersection(measured.classes):
        lack = f"no row of the new class {' or '.join(added)}"
    elif len(measured.classes) == 1:
        lack = "only one class"
    else:
        return None
    device = experiment.request.test_on
    return (
        f"the {f'test samples of {device}' if device else 'held-out samples'} have {lack}, so its "
        "score does not show whether it can tell the classes apart; it can be promoted once they "
        "have new and earlier classes, or now with `roost model promote`"
    )


def find_forgotten_devices(
    experiment: Experiment, training: RoundContext, line: ModelLine
) -> list[str]:
    """Return the devices that an incumbent detector describes and its candidate lacks (EXP-076)."""
    incumbent = line.production
    if incumbent is None or not type_of_version(incumbent).describes_participants:
        return []
    earlier = {name for name, was_used in experiment.diagnostics.contributed.items() if was_used}
    if round_ := training.changes.get(kinds.ROUND, incumbent.publish_id):
        earlier = _contributors(RoundContext(training.changes, round_, training.at)) or earlier
    return sorted(earlier - _contributors(training))


def _contributors(training: RoundContext) -> set[str]:
    return {name for name, participant in training.participants() if participant.accepted}


def request_round(
    experiment: Experiment, comparison: Comparison, line: ModelLine, at: float
) -> ExperimentChange:
    """Request a comparison's next round. The candidate and the incumbent alternate."""
    request = experiment.request
    if _extends_incumbent(line, experiment.model_uri):
        hyperparams = {**request.hyperparams, _ALL_ROWS_HYPERPARAM: True}
        request = request.model_copy(update={"hyperparams": hyperparams})
    repeat, is_incumbent = divmod(comparison.rounds, 2)
    role, topic = EvaluationKind.CANDIDATE, experiment.model_uri
    if is_incumbent and comparison.incumbent:
        role, topic = EvaluationKind.INCUMBENT, comparison.incumbent
    round_id = evaluation_round_id(round_id_of(experiment, experiment.rounds_ended), role)
    round_id += str(repeat + 1) if repeat else ""
    kind = EvaluationKind.TEST if request.test_on else EvaluationKind.EVALUATION
    appendix = appendix_hyperparams(experiment, round_id, comparison.devices)
    payload = build_request(
        request, round_id, topic, kind, comparison.devices, quorum=(1, 1), sum_hyperparams=appendix
    )
    comparison = replace(comparison, request=payload.decode())
    after = phases.enter(experiment, Comparing(comparison), round_id)
    return after, publish_round_start(after, at)


def measure(context: RoundContext, declared: str | None) -> Measurement | None:
    """Return a finished round's score; None if a device is missing or has no finite value."""
    round_, total = context.round, context.secure_sum
    if round_.status is not RoundStatus.COMPLETED or round_.tally.updates < round_.tally.invited:
        return None
    assert round_.base is not None
    mean = base_evaluation(context)
    objective = applicable_objective(declared, mean)
    if objective is None:
        return None
    name = metric_of(objective)
    scores = [update.base_evaluation for update in context.accepted_updates()]
    is_excluded = total and total.extension and name in total.extension.excluded
    has_gaps = any(score.get(NUM_SAMPLES) and name not in score for score in scores)
    if is_excluded or (has_gaps and name not in round_.metrics.pooled_scores):
        return None
    # Under differential privacy, the counts have new noise in every round.
    counts = [] if round_.policy.dp_sgd else [score.get(NUM_SAMPLES, 0) for score in scores]
    result = VersionScore(
        version=round_.base.version,
        value=mean[name],
        samples=int(mean[NUM_SAMPLES]),
        round_id=round_.round_id,
        forecast_mae=mean.get(FORECAST_MAE),
        last_value_mae=mean.get(LAST_VALUE_MAE),
        anomaly_rate=mean.get(ANOMALY_RATE),
        baseline_accuracy=mean.get(BASELINE),
    )
    data = hashlib.sha256(repr(counts).encode()).hexdigest()
    # Noisy label shares do not show whether a class is absent.
    shares = [] if round_.policy.dp_sgd else [class_shares(score) for score in scores]
    classes = {k for device in shares for k, share in device.items() if share > _SHARE_PRECISION}
    return Measurement(result, objective, data, tuple(sorted(classes)) or None)


def record_cost(experiment: Experiment, context: RoundContext) -> Experiment:
    """Add a round's traffic and privacy spend. The candidate inherits the incumbent's round too."""
    changes, spend, privacy = context.changes, round_mechanisms(context), experiment.privacy
    if context.round.model_uri != experiment.model_uri:
        add_spend(changes, experiment.model_uri, spend)
    return replace(
        experiment,
        traffic=experiment.traffic + changes.require(kinds.OUTCOME, context.round.round_id).traffic,
        privacy=privacy and compose_spend((*privacy.gaussian, *spend), privacy.delta),
    )
