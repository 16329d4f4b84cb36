"""An experiment's results: its progress, the quality of its model and its cost."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Literal

from roost.client.formatting.quantities import format_percent
from roost.client.results.verdict import may_recommend
from roost.client.state.accuracy_trend import (
    describe_metrics,
    describe_quality,
    describe_samples,
    detect_trend,
    format_metric,
    is_significantly_better,
    primary_metric,
)
from roost.client.state.read_model import ReadModel, format_topic
from roost.client.state.time_left import TimeEstimate, append_time_left, estimate_time_left
from roost.dashboard.core.failure_text import explain_failures, final_failures
from roost.dashboard.core.majority_class_baseline import describe_baseline_accuracy
from roost.dashboard.core.model_version_history import (
    Metrics,
    VersionRecord,
    experiment_version_history,
    model_name_from_topic,
    version_number_from_topic,
)
from roost.dashboard.core.rankings import Ranking, experiment_ranking, index_ranking
from roost.dashboard.core.response_models import BestVersion, Verdict
from roost.protocol.round.messages import ExperimentState, ExperimentStatus
from roost.protocol.round.model_types.registry import describe_round_progress
from roost.protocol.round.model_types.tree_progress import describe_fit_result, describe_rate_result
from roost.protocol.round.notices import NoticeCode
from roost.protocol.round.objective import applicable_objective, metric_of, objective_hint
from roost.protocol.round.planning.evaluation_rounds import is_local_baseline
from roost.protocol.round.preparation import WaitReason
from roost.protocol.round.promotion import PromotionDecision, PromotionOutcome
from roost.protocol.round.topics import EXPERIMENT_STATE
from roost.wire.quantities import format_count
from roost.wire.redaction import HIDDEN

_HEADLINES: Final = {
    "early": "Too early to tell",
    "better": "The model is still improving",
    "same": "The model has stopped improving",
    "worse": "The model is getting worse",
}
_WAIT_SUBJECTS: Final = {
    "approval": "the owners' approval",
    "installation": "the project's installation",
    "initial_model": "the initial model",
    "row_count": "the devices' row counts",
}
_GOALS: Final[Mapping[str, Callable[[Any], str]]] = {
    "accuracy": lambda value: f"{format_percent(value).replace('.0%', '%')} accuracy",
    "loss": lambda value: f"a loss of {value:g}",
    "target": lambda value: f"a score of {value:g}",
    "patience": lambda value: f"{format_count(value, 'round')} without improvement",
    "seconds": lambda value: f"{value:,g} s",
    "megabytes": lambda value: f"{value:,g} MB",
}
_NO_HOLDOUT: Final = (
    "No device held out samples, so performance on new data is unknown. By default, a device "
    "holds out 10% of its rows if it has at least 200."
)
_TOO_FEW_ROWS_FOR_DP: Final = (
    "It was not evaluated: with differential privacy, that requires many rows on each device, "
    "or a device with a test set."
)


def compute_result_fields(site: ReadModel, state: ExperimentState) -> dict[str, Any]:
    """Return the computed fields that the API adds to an experiment's state."""
    fields = site.cached_experiment_value(
        state.experiment_id, "figures", lambda: _round_totals(site, state)
    )
    written_at = site.retained[format_topic(EXPERIMENT_STATE, state.experiment_id)].at
    left = estimate_time_left(state, age_s=site.time - written_at)
    ran, cpu_s = site.cpu_usage(state.experiment_id)
    return {
        **fields,
        "best": _respect_promotion(site, state, fields["best"]),
        "time_left_s": left.seconds if left else state.time_left_s and 0.0,
        "far": _progress_text(state, left),
        "verdict": assess_experiment(site, state),
        "cpu_s": round(cpu_s * max(1.0, fields["updates"] / ran), 3) if cpu_s else None,
    }


def _round_totals(site: ReadModel, state: ExperimentState) -> dict[str, Any]:
    """Compute the fields of an experiment that derive from its rounds, such as accuracy and loss.

    In totals, each evicted round counts as the mean of the known rounds.
    """
    steps = experiment_version_history(site, state.experiment_id)
    evaluated = _newest_evaluated(steps)
    newest = _preferred_metrics(evaluated) if evaluated else {}
    ranking = experiment_ranking(site, state)
    best, until = ranking.best, (state.order or {}).get("until")
    goals = {k: v for k, v in until.items() if v is not None} if isinstance(until, dict) else {}
    results = [entry.result for entry in steps if entry.result is not None]
    cached = [entry.cached_traffic for entry in results if entry.cached_traffic is not None]
    scale = max(1.0, state.rounds_completed / max(1, len(results)))
    return {
        "metrics": newest,
        "accuracy": newest.get("accuracy"),
        "loss": newest.get("loss"),
        "goal": " or ".join(describe(goals[k]) for k, describe in _GOALS.items() if k in goals)
        or None,
        "goal_accuracy": goals.get("accuracy"),
        "best": _recommended_version(site, steps, ranking),
        "best_accuracy": best and _preferred_metrics(best).get("accuracy"),
        "best_loss": best and _preferred_metrics(best).get("loss"),
        "updates": sum(entry.updates for entry in results) * scale,
        "duration_s": round(sum(entry.duration_s for entry in results) * scale, 3),
        "cached_traffic": round(sum(cached) * scale) if cached else None,
        "traffic": round(sum(entry.traffic for entry in results) * scale),
    }


def assess_experiment(site: ReadModel, state: ExperimentState) -> Verdict:
    """Assess an experiment's trend or, once it has finished, its result."""
    verdict = site.cached_experiment_value(
        state.experiment_id, "verdict", lambda: _assess_model(site, state)
    )
    if state.promotion is not None:
        verdict = _lead_with_promotion(site, state, state.promotion, verdict)
    if state.state is not ExperimentStatus.FAILED:
        return verdict
    reason = (
        explain_failures(final_failures(site, state)) or state.message or "No reason was reported"
    )
    model_detail = f" {verdict.detail}" if state.rounds_completed else ""
    when = (
        "before the first round" if state.failed_while else f"in round {state.rounds_ended + 1:,}"
    )
    headline = f"Failed {when}"
    return Verdict(
        tone="failed", headline=headline, detail=f"{reason.removesuffix('.')}.{model_detail}"
    )


def _lead_with_promotion(
    site: ReadModel, state: ExperimentState, decision: PromotionDecision, verdict: Verdict
) -> Verdict:
    """Put the latest promotion decision and the version in production before an assessment."""
    line = site.index.models.get(model_name_from_topic(decision.candidate))
    outcome, _, reason = decision.text.removeprefix(decision.candidate).partition(": ")
    headline = f"Version {version_number_from_topic(decision.candidate)}{outcome}"
    current = f"version {line.production.version}" if line and line.production else "none"
    detail = f"{_sentence(reason)} In production: {current}."
    best = experiment_ranking(site, state).best
    if best is None or may_recommend(state, best.topic, line):
        detail += f" {verdict.headline}. {verdict.detail}"
    is_rejected = decision.outcome == PromotionOutcome.REJECTED
    return Verdict(tone="worse" if is_rejected else verdict.tone, headline=headline, detail=detail)


def _respect_promotion(
    site: ReadModel, state: ExperimentState, best: BestVersion | None
) -> BestVersion | None:
    """Recommend the version in production instead of one that may have been rejected."""
    line = site.index.models.get(best.model) if best else None
    if best is None or may_recommend(state, best.topic, line):
        return best
    if line is None or (version := line.production) is None:
        return None
    steps = experiment_version_history(site, state.experiment_id)
    metrics = version.test or version.evaluation
    return BestVersion(
        model=best.model, version=version.version, topic=version.topic,
        round=next((step.number for step in steps if step.topic == version.topic), 0),
        accuracy=metrics.get("accuracy"), loss=metrics.get("loss"),
    )  # fmt: skip


def _assess_model(site: ReadModel, state: ExperimentState) -> Verdict:
    steps = experiment_version_history(site, state.experiment_id)
    ranking = experiment_ranking(site, state)
    if state.waiting and not state.state.final:
        subject = _WAIT_SUBJECTS.get(state.waiting.reason, "devices")
        detail = "Training starts automatically, even if you close this page."
        if state.waiting.reason == WaitReason.APPROVAL and not state.waiting.project:
            detail += f" It is {state.message}."  # The message names each owner's command.
        return Verdict(tone="early", headline=f"Waiting for {subject}", detail=detail)
    if not state.state.final and not is_local_baseline(state.current_round or ""):
        return assess_trend(steps, ranking, "after round")
    if state.measuring and ranking.best is None and ranking.note is None:
        return Verdict(
            tone="early", headline="Not evaluated yet", detail="Devices are evaluating it now."
        )
    verdict = assess_result(site, steps, ranking, "round")
    if any(notice.code == NoticeCode.MODEL_WORSE for notice in state.notices or ()):
        return _add_decline(verdict, _newest_evaluated(steps), ranking)
    return verdict


def _add_decline(verdict: Verdict, last: VersionRecord | None, ranking: Ranking) -> Verdict:
    """Add the last score to the verdict on a model that got much worse, unless it recovered."""
    objective, best, _ = ranking
    if not (
        objective
        and best
        and last
        and metric_of(objective) in _preferred_metrics(last)
        and is_significantly_better(_preferred_metrics(best), _preferred_metrics(last), objective)
    ):
        return verdict
    return Verdict(
        tone="worse",
        headline=f"{verdict.headline}, but the model then got much worse",
        detail=f"{verdict.detail} Version {last.version} has {_quality_text(last, objective)}.",
    )


def _newest_evaluated(steps: Sequence[VersionRecord]) -> VersionRecord | None:
    evaluated = (step for step in reversed(steps) if describe_metrics(_preferred_metrics(step)))
    return next(evaluated, None)


def assess_trend(steps: Sequence[VersionRecord], ranking: Ranking, at: str) -> Verdict:
    """Assess whether a model is still improving.

    Args:
        steps: The model's versions so far, each derived from the previous one.
        ranking: Their objective and best version.
        at: The phrase before a step's number: `after round` or `at version`.
    """
    is_test = any(step.test for step in steps)
    scored = [(step, step.test if is_test else step.evaluation) for step in steps]
    measure, best = ranking.objective, ranking.best
    if best is None and (verdict := _unranked_verdict(steps, ranking, "early")):
        return verdict
    scored = [pair for pair in scored if measure and metric_of(measure) in pair[1]]
    if measure is None or best is None or not scored:
        detail = "Each round evaluates the model from the previous round."
        is_unevaluated = len(steps) > 1 and not any(e.result and e.result.measured for e in steps)
        detail = "No device has evaluated it on held-out samples." if is_unevaluated else detail
        return Verdict(tone="early", headline="Not evaluated yet", detail=detail)
    tone, since = detect_trend([metrics for _, metrics in scored], measure)
    last, latest = scored[-1]
    samples = describe_samples(latest, is_test=is_test)
    parts = [f"{describe_quality(latest, measure)} on {samples}, {at} {last.number:,}"]
    if tone == "same":
        parts.append(f"no significant gain over the result {at} {scored[since][0].number:,}")
    if best.topic != last.topic:
        parts.append(f"the best was {_quality_text(best, measure)}, {at} {best.number:,}")
    elif tone == "better":
        parts.append("this is the best so far")
    detail = " ".join(map(_sentence, parts)) + describe_baseline_accuracy(latest)
    return Verdict(tone=tone, headline=_HEADLINES[tone], detail=detail)


def assess_result(
    site: ReadModel, steps: Sequence[VersionRecord], ranking: Ranking, unit: str
) -> Verdict:
    """Assess the final model quality of a series of versions whose training has finished.

    Args:
        site: The site's read model.
        steps: The versions.
        ranking: Their objective and best version.
        unit: What the steps' numbers count: `round` or `version`.
    """
    measure, best = ranking.objective, ranking.best
    if best is None or measure is None or not steps:
        return _unranked_verdict(steps, ranking, "done") or _unevaluated_verdict(steps)
    metrics, first, name = _preferred_metrics(best), steps[0], metric_of(measure)
    has_start = first.result is not None and first.number == 1 and not best.test
    before = first.result.measured if first.result is not None and has_start else {}
    reached = metrics if best.number else _preferred_metrics(steps[-1])
    has_fallen = (
        name in before and name in reached and is_significantly_better(before, reached, measure)
    )
    from_text = f", from {format_metric(before, measure)}" if name in before and best.number else ""
    return Verdict(
        tone="worse" if has_fallen else "done",
        headline=_sentence(describe_quality(metrics, measure) + from_text).removesuffix("."),
        detail=_best_text(site, steps, best, measure, unit)
        + (f" {_sentence(ranking.note)}" if ranking.note else ""),
    )


def _unranked_verdict(
    steps: Sequence[VersionRecord], ranking: Ranking, tone: Literal["early", "done"]
) -> Verdict | None:
    """Show every metric of the newest evaluated version; None if there is none."""
    for step in reversed(steps):
        metrics = _preferred_metrics(step)
        if (text := describe_metrics(metrics)) and (
            ranking.note or not applicable_objective(ranking.objective, metrics)
        ):
            note = ranking.note or f"no best version without an objective: {objective_hint()}"
            headline = f"Version {step.version}: {text}"
            return Verdict(tone=tone, headline=headline, detail=_sentence(note))
    return None


def _unevaluated_verdict(steps: Sequence[VersionRecord]) -> Verdict:
    if not steps:
        return Verdict(tone="done", headline="No new version", detail="No round produced a model.")
    last = steps[-1]
    measure, reason = (
        primary_metric([last.trained]),
        _NO_HOLDOUT if last.epsilon is None else _TOO_FEW_ROWS_FOR_DP,
    )
    quality = describe_quality(last.trained, measure) if measure else describe_metrics(last.trained)
    headline = f"{quality} during training" if quality else "not evaluated"
    return Verdict(
        tone="done",
        headline=_sentence(headline).removesuffix("."),
        detail=f"Newest: version {last.version}.{describe_baseline_accuracy(last.trained)} "
        f"{reason}",
    )


def _best_text(
    site: ReadModel, steps: Sequence[VersionRecord], best: VersionRecord, objective: str, thing: str
) -> str:
    when = f", after round {best.number:,}" if thing == "round" and best.number else ""
    on = describe_samples(_preferred_metrics(best), is_test=bool(best.test))
    noise = "" if best.epsilon is None or best.test else ", with noise"
    text = f"Best: version {best.version}{when}. Evaluated on {on}{noise}."
    text += describe_baseline_accuracy(_preferred_metrics(best))
    if site.index.find(best.topic):
        return text
    other = index_ranking(_stored_steps(site, steps), objective).best
    instead = (
        f"; the best stored is version {other.version}, with {_quality_text(other, objective)}"
        if other
        else ""
    )
    return f"{text} It is no longer stored{instead}."


def _stored_steps(site: ReadModel, steps: Sequence[VersionRecord]) -> list[VersionRecord]:
    """Filter a version history down to the versions that the model index still lists."""
    line = site.index.models.get(model_name_from_topic(steps[-1].topic)) if steps else None
    versions = {entry.version for entry in line.versions} if line else set()
    return [entry for entry in steps if entry.version in versions]


def _recommended_version(
    site: ReadModel, steps: Sequence[VersionRecord], ranking: Ranking
) -> BestVersion | None:
    """Return the best model version that is still stored, or the newest if none was evaluated."""
    retained = _stored_steps(site, steps)
    best = ranking.best
    if not retained or (best is None and _unranked_verdict(steps, ranking, "done")):
        return None
    if best is None or not site.index.find(best.topic):
        best = index_ranking(retained, ranking.objective).best or retained[-1]
    metrics = _preferred_metrics(best)
    return BestVersion(
        model=model_name_from_topic(best.topic), version=best.version, topic=best.topic,
        round=best.number, accuracy=metrics.get("accuracy"), loss=metrics.get("loss"),
    )  # fmt: skip


def _progress_text(state: ExperimentState, left: TimeEstimate | None) -> str:
    """Describe an experiment's progress or how it ended, with the reason for an early end."""
    done, rounds = state.rounds_completed, state.rounds
    omit_message = state.message in (None, state.state) or state.state is ExperimentStatus.FAILED
    reason = "" if omit_message else f": {state.message}"
    if state.state.final:
        total = format_count(rounds, "round")
        if state.fit and done == rounds == 1:
            return "; ".join([describe_fit_result(state.fit), *describe_rate_result(state.fit)])
        return total if done == rounds else f"{state.state} after {done:,} of {total}{reason}"
    if state.waiting:
        return f"not started: {state.message}"
    if is_local_baseline(state.current_round or ""):
        return f"training each device alone, after {format_count(done, 'federated round')}"
    current = f"round {min(rounds, done + 1):,} of {rounds:,}"
    if progress := describe_round_progress(state):
        current += f" ({progress})"
    if state.state is ExperimentStatus.STOPPING:
        return f"stopping after {current}"
    return current + _wait_text(state) if state.waits else append_time_left(current, left) + reason


def _wait_text(state: ExperimentState) -> str:
    """Return what a round waits for, after a space. It is empty during a table check."""
    if state.message == HIDDEN:
        return (
            f" waiting until {state.next_round_at}" if state.next_round_at else " waiting to start"
        )
    return f" {state.message}" if state.message else ""


def _preferred_metrics(step: VersionRecord) -> Metrics:
    return step.test or step.evaluation


def _quality_text(step: VersionRecord, objective: str) -> str:
    return describe_quality(_preferred_metrics(step), objective)


def _sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].removesuffix('.')}."
