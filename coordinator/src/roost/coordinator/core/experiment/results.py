"""An experiment's results: its objective, the scores of its versions and the verdict (EXP-025)."""

import hashlib
import math
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Final

from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.experiment.unread_settings import unread_settings
from roost.coordinator.core.model.scores import (
    DeviceScore,
    LocalBaselines,
    Results,
    Score,
    improvement,
)
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import base_evaluation, starting_model_evaluation
from roost.coordinator.core.round.training_warnings import describe_degradation
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.majority_baseline import rare_class
from roost.protocol.round.messages import ExperimentStart, ModelIndex, RoundStatus
from roost.protocol.round.metric_aggregation import SPREAD, WORST_TENTH
from roost.protocol.round.objective import (
    DEFAULT_OBJECTIVES,
    BestScore,
    ExperimentResult,
    Population,
    Split,
    applicable_objective,
    metric_of,
    objective_hint,
)
from roost.protocol.round.planning.evaluation_rounds import EvaluationKind, evaluation_kind_of
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.topics import model_name
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.name_lists import abbreviate_names

MAX_PAIRED_DEVICES: Final = 100
"""The largest fleet whose scores are compared device by device."""


def initial_results(request: ExperimentStart) -> Results:
    """Return the results of an experiment that has yet to run a round."""
    is_trained = not request.model_uri.endswith("_v0")
    needs_baseline = is_trained and bool(request.test_on) and DP_SGD not in request.hyperparams
    has_target = request.until is not None and request.until.target is not None  # An accuracy.
    is_script = PROGRAM_SCHEME in request.task_wasm_image
    return Results(
        request.objective,
        may_prefer_loss=not (request.objective or has_target or is_script),
        is_complete=True,
        needs_baseline=needs_baseline,
        baselines=LocalBaselines() if request.local_baselines else None,
    )


def record_round(
    experiment: Experiment, context: RoundContext, measured: Mapping[str, float]
) -> Experiment:
    """Add a finished round's scores. `measured` holds the metrics that early stopping checks."""
    round_, results = context.round, experiment.results
    if round_.status is not RoundStatus.COMPLETED:
        return experiment
    evaluation = base_evaluation(context)
    objective = results.objective or round_.metrics.objective
    if results.may_prefer_loss and evaluation:  # EXP-028
        results = replace(results, may_prefer_loss=False)
        objective = objective or _rare_outcome_objective(evaluation)
    if objective != results.objective:
        results = replace(results, objective=objective, best=None)
        experiment = _forget_best(experiment)
    results = replace(results, latest=_score(experiment, context, objective, measured))
    is_test = evaluation_kind_of(round_.round_id) is EvaluationKind.TEST
    if is_test and not round_.needs_rollback:
        results = replace(results, last_tested=round_.model_uri)
    number = producing_round(experiment, context)
    if evaluation and (number is not None or is_test):
        assert round_.base is not None
        version, first = round_.base.version, results.first_version
        names = (name for name in evaluation if not name.endswith((SPREAD, WORST_TENTH)))
        results = replace(
            results,
            reported=tuple(name for name in names if name != NUM_SAMPLES),
            first_version=version if first is None else min(first, version),
            last_version=max(results.last_version, version),
        )
        if score := _score(experiment, context, objective, evaluation):
            score = replace(score, round=number or 0)
            results = _rank(results, score, follows_rows=_follows_rows(experiment, score))
            if (leader := experiment.results.best) and results.skipped == leader.topic:
                experiment = _forget_best(experiment)  # Patience restarts with the ranking.
            elif _can_detect_new_rows(experiment) and _leads_on_other_rows(results.best, score):
                results = replace(results, skipped=score.topic)
    return replace(experiment, results=results)


def _rare_outcome_objective(evaluation: Mapping[str, float]) -> str | None:
    """Return the objective for a binary classifier of a rare outcome; None for other models.

    Its accuracy stays near the majority class's share, however well it ranks the samples.
    """
    return "min:loss" if rare_class(evaluation) is not None and "loss" in evaluation else None


def _forget_best(experiment: Experiment) -> Experiment:
    return replace(experiment, patience=replace(experiment.patience, best=None))


def _can_detect_new_rows(experiment: Experiment) -> bool:
    """Return whether data may arrive between the rounds, and the sample counts are exact."""
    request = experiment.request
    has_pauses = request.cron is not None or experiment.last_resume is not None
    return has_pauses and DP_SGD not in request.hyperparams


def _follows_rows(experiment: Experiment, score: Score) -> bool:
    """Return whether a round's score replaces the leading score if the devices' rows have changed.

    A much worse version must not lead merely because it is newer. If the version was also
    evaluated on the leader's rows, that score decides, because the new rows may be harder.
    """
    leader, earlier = experiment.results.best, experiment.results.latest
    if leader is None or not _can_detect_new_rows(experiment):
        return False
    if earlier and earlier.topic == score.topic and _has_same_rows(leader, earlier):
        score = earlier
    count = int(min(own.metrics.get(NUM_SAMPLES, 1) for own in (leader, score)))
    objectives: list[str | None] = [score.objective]
    if score.objective in DEFAULT_OBJECTIVES:
        objectives.append(None)  # Compares both the accuracy and the loss.
    return not any(
        describe_degradation(leader.metrics, score.metrics, count, objective)
        for objective in objectives
    )


def _has_same_rows(old: Score, new: Score) -> bool:
    """Return whether a complete score covers the same devices and sample counts as `old`."""
    return (
        (old.precedence, old.contributors, old.devices.keys())
        == (new.precedence, new.contributors, new.devices.keys())
        and not new.has_gaps
        and not _has_other_rows(old, new)
    )


def _leads_on_other_rows(leader: Score | None, score: Score) -> bool:
    """Return whether another version leads with a score of the same kind from other rows."""
    if leader is None or leader.topic == score.topic or leader.precedence != score.precedence:
        return False
    return _has_other_rows(leader, score)


def _has_other_rows(old: Score, new: Score) -> bool:
    """Return whether a device, or the same secure sum, evaluated another number of samples."""
    if new.contributors and old.contributors == new.contributors:
        return old.metrics.get(NUM_SAMPLES) != new.metrics.get(NUM_SAMPLES)
    shared = old.devices.keys() & new.devices.keys()
    return any(old.devices[name].samples != new.devices[name].samples for name in shared)


def _rank(results: Results, score: Score, *, follows_rows: bool) -> Results:
    """Make a version the best one if it is at least as good.

    Once most scores are incomparable, as after a site has left a secure sum, the ranking restarts.
    """
    if (
        results.skipped == score.topic
        and results.best
        and results.best.precedence <= score.precedence
    ):
        results = replace(results, skipped=None)  # The version gets another chance.
    gain = improvement(results.best, score)
    if (
        gain is not None
        and results.best
        and (
            _is_outdated(results.best, score)
            or (follows_rows and gain > -math.inf and _has_other_rows(results.best, score))
        )
    ):
        return replace(results, best=score, skipped=None, majority=results.majority + 1)
    if gain is None and results.best and results.best.precedence == score.precedence:
        if results.majority:
            return replace(results, skipped=score.topic, majority=results.majority - 1)
        return replace(results, skipped=results.best.topic, best=score, majority=1)
    results = replace(results, majority=results.majority + (gain is not None))
    is_repeated = gain == 0 and results.best is not None and results.best.topic == score.topic
    return results if gain is None or gain < 0 or is_repeated else replace(results, best=score)


def _is_outdated(old: Score, new: Score) -> bool:
    """Return whether the same devices have evaluated a version again, on a changed dataset."""
    return (
        (old.topic, old.precedence, old.contributors)
        == (new.topic, new.precedence, new.contributors)
        and bool(new.devices or new.contributors)  # A sample or a large fleet names no devices.
        and old.devices.keys() == new.devices.keys()
        and old.metrics.get(NUM_SAMPLES) != new.metrics.get(NUM_SAMPLES)
    )


def producing_round(experiment: Experiment, context: RoundContext) -> int | None:
    """Return the round that produced a round's base model; None if another run produced it.

    Version 0 counts as round 0 if nothing else has trained the model.
    """
    line = (context.index or ModelIndex()).models.get(model_name(context.round.model_uri))
    numbers: dict[str, int | None] = {}
    for version in line.versions if line else ():
        owner, _, number = version.publish_id.rpartition(DERIVED_SEPARATOR)
        is_own = owner == experiment.experiment_id and number.isdecimal()
        numbers[version.topic] = int(number) if is_own else None if version.version else 0
    base = numbers.get(context.round.model_uri, experiment.rounds_ended)
    return None if base == 0 and None in numbers.values() else base


def _score(
    experiment: Experiment,
    context: RoundContext,
    declared: str | None,
    metrics: Mapping[str, float],
) -> Score | None:
    """Build the score of a round's base model; None if `metrics` lacks the objective's metric."""
    objective = applicable_objective(declared, metrics)
    if objective is None:
        return None
    topic, name = context.round.model_uri, metric_of(objective)
    if not starting_model_evaluation(context):
        return Score(topic, objective, Split.TRAINING, dict(metrics))
    kind = evaluation_kind_of(context.round.round_id)
    accepted = {device: p.accepted for device, p in context.participants() if p.accepted}
    pooled = context.round.metrics.pooled_scores.get(name)
    devices = {
        device: DeviceScore(int(samples), update.base_evaluation.get(name, pooled))
        for device, update in accepted.items()
        if (samples := update.base_evaluation.get(NUM_SAMPLES))
    }
    is_sample = kind in (None, EvaluationKind.LAST) and _samples_clients(experiment)
    is_paired, total = not is_sample and len(accepted) <= MAX_PAIRED_DEVICES, context.secure_sum
    is_excluded = bool(total and total.extension and name in total.extension.excluded)
    # A pooled score has no value per device, so it is ranked like a secure sum.
    is_summed = bool(total) or (pooled is not None and kind is not EvaluationKind.TEST)
    # A sum of the first k updates has other contributors in every round, by design.
    awaits_all = context.round.policy.k >= context.round.tally.invited
    return Score(
        topic,
        objective,
        Split.TEST if kind is EvaluationKind.TEST else Split.HELD_OUT,
        dict(metrics),
        is_sample=is_sample,
        has_gaps=is_excluded or any(device.value is None for device in devices.values()),
        devices=devices if is_paired and not is_summed else {},
        contributors=tuple(sorted(accepted)) if is_paired and is_summed and awaits_all else (),
    )


def _samples_clients(experiment: Experiment) -> bool:
    """Return whether an experiment invites only some of its devices to each round."""
    request = experiment.request
    count = request.participants_per_round
    return bool(request.max_staleness) or count not in (None, len(request.participants))


def build_result(experiment: Experiment) -> ExperimentResult | None:
    """Return the verdict to publish; None if an earlier release started the experiment."""
    results, best = experiment.results, experiment.results.best
    if not results.is_complete:
        return None
    unread = unread_settings(experiment)
    return ExperimentResult(
        objective=best.objective if best else results.objective,
        best=_describe_best(experiment, best) if best else None,
        first_version=results.first_version or 0,
        last_version=results.last_version,
        note=_note(results),
        unread_settings=unread or None,
        read_settings=(unread and experiment.diagnostics.read_settings) or None,
        sizes_schedule=experiment.diagnostics.sizes_schedule or None,
        parts=results.parts,
    )


def _describe_best(experiment: Experiment, best: Score) -> BestScore:
    request = experiment.request
    fleet = request.participants or experiment.devices.ready
    devices = sorted(best.devices if best.split is Split.TEST else fleet)
    samples = sum(score.samples for score in best.devices.values() if score.value is not None)
    return BestScore(
        topic=best.topic,
        round=best.round,
        value=best.value,
        metrics=best.metrics | ({NUM_SAMPLES: samples} if best.has_gaps and samples else {}),
        population=describe_population(best.split, devices),
    )


def describe_population(split: Split, devices: Collection[str]) -> Population:
    """Identify the devices and the split behind a score."""
    digest = hashlib.sha256(" ".join(sorted(devices)).encode()).hexdigest()[:12]
    return Population(split=split, devices=len(devices), digest=digest)


def _note(results: Results) -> str | None:
    """Explain why evaluated versions were not ranked; None if all were."""
    if results.best is not None or not results.reported:
        return results.skipped and (
            "versions that were evaluated on other devices or rows than the best one were not "
            f"ranked, such as {results.skipped}"
        )
    names = abbreviate_names(results.reported)
    if results.objective:
        return (
            f"no best version: the objective is {results.objective}, but the devices evaluated "
            f"only {names}"
        )
    hint = objective_hint(results.reported[0]) if len(results.reported) == 1 else objective_hint()
    return f"no best version without an objective: the devices evaluated {names}; {hint}"
