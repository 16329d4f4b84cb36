"""An experiment's notices and device failures, collected from its rounds (NOTICE-004)."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import islice
from typing import Final

from roost.coordinator.core.experiment.state import Ended, Experiment, FailedRounds
from roost.coordinator.core.experiment.unread_settings import unread_settings
from roost.coordinator.core.model.scores import Score
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import device_faults
from roost.protocol.round.forecast_baseline import describe_forecast, fails_baseline
from roost.protocol.round.majority_baseline import (
    BASELINE,
    IMBALANCED_SHARE,
    MEAN_PROBABILITY,
    is_at_baseline,
    rare_class,
)
from roost.protocol.round.messages import MAX_PARTICIPANTS, ExperimentStatus, RoundStatus
from roost.protocol.round.notices import MAX_DEVICES, Notice, NoticeCode, merge_notices
from roost.protocol.round.pooled_metrics import AUC
from roost.protocol.round.promotion import PromotionOutcome
from roost.protocol.round.refusals import LATE
from roost.protocol.round.topics import MODEL, unquantized_topic
from roost.protocol.round.unread_settings import describe_unread
from roost.protocol.task.state import TaskStatus
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import INFO

_MIN_THRESHOLD: Final = 0.001
_NOT_FAILURES: Final = (TaskStatus.EXPIRED, TaskStatus.CANCELLED, LATE.name)
"""The causes of a missing update that only mean that other devices were faster."""
_NO_METRICS: Final = (
    "No device reported any metrics. In the script, call `fl.log(loss=…)` to report them, "
    "and `fl.evaluate` to evaluate each version"
)


def add_notices(experiment: Experiment, notices: Iterable[Notice]) -> Experiment:
    """Return the experiment with these notices merged into its own."""
    merged = merge_notices(experiment.diagnostics.notices, notices)
    return replace(experiment, diagnostics=replace(experiment.diagnostics, notices=merged))


def record_round_notices(experiment: Experiment, context: RoundContext) -> Experiment:
    """Add the notices, failures and contributors of a round that has just finished."""
    round_ = context.round
    repeated = {(failure.device, failure.cause) for failure in round_.diagnostics.device_failures}
    earlier = (
        failure
        for failure in experiment.diagnostics.device_failures
        if (failure.device, failure.cause) not in repeated
    )
    failures = (*round_.diagnostics.device_failures, *earlier)[:MAX_DEVICES]
    diagnostics = add_notices(experiment, round_.diagnostics.notices).diagnostics
    has_metrics = bool(diagnostics.has_metrics or round_.accounting.spent) or any(
        update.metrics or update.evaluation for update in context.accepted_updates()
    )
    diagnostics = replace(diagnostics, device_failures=failures, has_metrics=has_metrics)
    if not round_.is_evaluation:
        diagnostics = replace(diagnostics, failing=_count_failures(diagnostics.failing, context))
    experiment = replace(experiment, diagnostics=diagnostics)
    began_in_earlier_release = experiment.completed and not diagnostics.contributed
    if (
        round_.is_evaluation
        or round_.status is not RoundStatus.COMPLETED
        or began_in_earlier_release
    ):
        return experiment
    accepted = {name: True for name, participant in context.participants() if participant.accepted}
    failed = dict.fromkeys(device_faults(context), False)
    contributed = {**failed, **diagnostics.contributed, **accepted}
    # Only the first devices are tracked: one that was forgotten could be reported as absent.
    tracked = islice({**diagnostics.contributed, **contributed}.items(), MAX_PARTICIPANTS)
    return replace(experiment, diagnostics=replace(diagnostics, contributed=dict(tracked)))


def _count_failures(
    before: Mapping[str, FailedRounds], context: RoundContext
) -> dict[str, FailedRounds]:
    """Add a training round to each device's run of failures. Being offline is not a failure."""
    round_ = context.round
    at = round_.outcome.ended_at or round_.started_at
    failing = {
        name: rounds
        for name, rounds in before.items()
        if (participant := context.participant(name)) is None or not participant.accepted
    }
    for failure in round_.diagnostics.device_failures:
        if failure.kind != "missing" and failure.cause not in _NOT_FAILURES:
            earlier = failing.get(failure.device)
            count, since = (earlier.count, earlier.since) if earlier else (0, at)
            cause = failure.text or failure.cause
            failing[failure.device] = FailedRounds(count + 1, since, at, round_.round_id, cause)
    return dict(sorted(failing.items(), key=lambda item: -item[1].last_at)[:MAX_DEVICES])


def list_notices(experiment: Experiment) -> Iterator[Notice]:
    """Yield the stored notices and, once the experiment has ended, those about the whole run."""
    yield from experiment.diagnostics.notices
    yield from _last_value_notices(experiment)
    yield from _promoted_baseline_notices(experiment)
    if not (experiment.status.final and experiment.diagnostics.contributed):
        return
    if absent := sorted(
        name for name, has_update in experiment.diagnostics.contributed.items() if not has_update
    ):
        names = abbreviate_names(absent)
        text = f"the experiment used no update from {names}; see the failures of its rounds"
        yield Notice.of(NoticeCode.NO_CONTRIBUTION, text, absent)
    if isinstance(experiment.phase, Ended) and not experiment.diagnostics.has_metrics:
        yield Notice.of(NoticeCode.NO_METRICS, _NO_METRICS, level=INFO)
    # A failed experiment may have ended before the round that reads a setting.
    is_over = (
        isinstance(experiment.phase, Ended) and experiment.status is not ExperimentStatus.FAILED
    )
    if is_over and (unread := unread_settings(experiment)):
        text = describe_unread(unread, experiment.diagnostics.read_settings)
        yield Notice.of(NoticeCode.UNREAD_SETTINGS, text)
    best = experiment.results.best
    if isinstance(experiment.phase, Ended) and best and is_at_baseline(best.metrics):
        yield _majority_class_notice(best)


def _last_value_notices(experiment: Experiment) -> Iterator[Notice]:
    """Warn of a forecast that is no better than repeating the last value (NOTICE-008).

    A scheduled experiment may never end, so its latest promotion is judged while it runs.
    """
    decision, best = experiment.promotion.decision, experiment.results.best
    if decision and decision.evidence and decision.outcome == PromotionOutcome.PROMOTED:
        topic, metrics = decision.candidate, decision.evidence.candidate.forecast_metrics()
    elif isinstance(experiment.phase, Ended) and best:
        topic, metrics = best.topic, dict(best.metrics)
    else:
        return
    if fails_baseline(metrics):
        yield Notice.of(
            NoticeCode.LAST_VALUE,
            f"{topic} is {describe_forecast(metrics)}. Collect for longer, add inputs that "
            "change earlier, or forecast further ahead",
        )


def _promoted_baseline_notices(experiment: Experiment) -> Iterator[Notice]:
    """Warn of a promoted classifier that does not beat the majority class (EXP-099)."""
    decision, best = experiment.promotion.decision, experiment.results.best
    if not (decision and decision.evidence and decision.outcome == PromotionOutcome.PROMOTED):
        return
    if isinstance(experiment.phase, Ended) and best and is_at_baseline(best.metrics):
        return  # `_majority_class_notice` reports it.
    score, is_accuracy = decision.evidence.candidate, decision.evidence.objective == "max:accuracy"
    if is_accuracy and score.value <= (score.baseline_accuracy or -1):
        yield Notice.of(
            NoticeCode.MAJORITY_CLASS,
            f"{decision.candidate} is in production, but its accuracy of {score.value:.4g} is no "
            f"better than predicting only the majority class ({score.baseline_accuracy:.4g}). "
            "Check the inputs and the labels, or collect for longer, before you act on its answers",
        )


def _majority_class_notice(best: Score) -> Notice:
    """Explain what to do about a model that predicts only the majority class (NOTICE-007)."""
    advice = "Check the inputs, and train longer or with another learning rate"
    if MEAN_PROBABILITY in best.metrics and rare_class(best.metrics, IMBALANCED_SHARE) is not None:
        check = (
            f"its AUC is {best.metrics[AUC]:.4g}"
            if AUC in best.metrics
            else "judge it with --objective max:auc or `roost stats roc`"
        )
        version = "{name}@{version}".format(**MODEL.match(unquantized_topic(best.topic)) or {})
        advice = (
            "That is usual for a rare outcome, and its probabilities can still rank the samples: "
            f"{check}. A table model flags rows once "
            f"it has a threshold: `roost model configure {version} "
            f"--positive CLASS --threshold {max(1 - best.metrics[BASELINE], _MIN_THRESHOLD):.2g}`, "
            "where CLASS is the rarer class"
        )
    text = (
        f"{best.topic} is about as accurate as predicting only the majority class "
        f"({best.metrics[BASELINE]:.4g}). {advice}"
    )
    return Notice.of(NoticeCode.MAJORITY_CLASS, text)
