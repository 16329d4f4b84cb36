"""Warnings about a round that completed but may not have had the intended effect.

The main one reports that the model became much worse, and names the rollback target (ROUND-060).
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from statistics import median_low
from typing import Final

from roost.coordinator.core import kinds
from roost.coordinator.core.events import UntrainedCategories
from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import (
    base_evaluation,
    mean_metrics,
    participants_with_unchanged_weights,
    total_samples,
)
from roost.coordinator.core.round.secure_aggregation import get_secure_sum
from roost.coordinator.core.round.state import Policy
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.messages import (
    ACCEPTED,
    DEFAULT_MODEL_NAME,
    Evaluation,
    MeasureOn,
    ModelVersion,
    OnWorse,
    RoundComplete,
)
from roost.protocol.round.metric_aggregation import mean_evaluation
from roost.protocol.round.objective import metric_of, sign_of
from roost.protocol.round.publish_ids import is_rollback_publish_id
from roost.protocol.round.topics import model_name
from roost.wire.name_lists import abbreviate_names

ACCURACY_DROP_THRESHOLD: Final = 0.3
"""The drop in accuracy (on a 0 to 1 scale) that counts as much worse. So does losing half of it."""
LOSS_GROWTH_THRESHOLD: Final = 10.0
"""The factor by which the loss must grow to count as much worse."""
_BASELINE_LOSS_FLOOR: Final = 1.0
"""The floor for the baseline loss. Growth below it is harmless while the accuracy holds."""
_MIN_STANDARD_ERRORS: Final = 3.0
"""The standard errors by which accuracy must drop, since it is noisy with few samples."""
_MAX_NAMES_SHOWN: Final = 3
_EXHAUSTED_HINT: Final = "The learning rate schedule has run out; its warning gives the fix."
_UNCHANGED_HINT: Final = (
    "Check that the script trains the same object that it passes to the round, and does not resume "
    "from its own finished checkpoint. If all devices train to convergence on the same data, "
    "partition it with `fl.shard`."
)


@dataclass(frozen=True, slots=True)
class ModelDegradation:
    """A finding that a model became much worse.

    Attributes:
        rollback_version: The version to roll back to; None if the finding is only a suspicion.
        message: A description of what became worse and how to recover.
    """

    rollback_version: int | None
    message: str


def check_test_result(
    context: RoundContext, experiment: Experiment | None
) -> ModelDegradation | None:
    """Record on a test round whether its version is much worse than the one tested before."""
    round_, index = context.round, context.index
    if experiment is None or index is None or round_.policy.measure_on is not MeasureOn.ALL:
        return None
    if experiment.comparison is not None:  # A promotion's rounds never cause a rollback.
        return None
    earlier, now = index.find(experiment.results.last_tested or ""), base_evaluation(context)
    count, objective = int(now.get(NUM_SAMPLES, 0)), experiment.results.objective
    if earlier is None or not (change := describe_degradation(earlier.test, now, count, objective)):
        return None
    # A test round cannot carry the discarded version's privacy spend over; a manual rollback does.
    request = experiment.request
    policy = replace(round_.policy, on_worse=None if experiment.privacy else request.on_worse)
    context.update_round(policy=policy)
    context.update_group("outcome", worse_than=earlier.version)
    message = f"{round_.model_uri} is much worse than {earlier.topic} on the test set: {change}"
    return _degradation(context, earlier, message)


def find_degradation(context: RoundContext, objective: str | None) -> ModelDegradation | None:
    """Detect whether a round's new model, or its base model, is much worse than its parent.

    Training metrics are compared with training metrics, and held-out evaluations with held-out
    evaluations. A failed training is therefore reported by its own round, while an aggregate that
    is worse than each of its inputs is reported by the next round. A base model without training
    metrics is judged by its evaluation instead. For regression that only causes a warning, because
    a few outliers in the training data can dominate the loss.
    """
    round_, index = context.round, context.index
    line = index.models.get(model_name(round_.model_uri)) if index else None
    versions = {version.version: version for version in line.versions} if line else {}
    base = versions.get(round_.base.version) if round_.base else None
    if base is None:
        return None
    parent = versions.get(base.parent) if base.parent is not None else None
    pairs = list(_paired_evaluations(context, base.publish_id))
    if parent is not None and pairs and not _was_trained_before(context, base, versions):
        earlier, now = (mean_evaluation(evaluations) for evaluations in zip(*pairs, strict=True))
        earlier, now = _with_pooled_scores(context, base.publish_id, earlier, now)
        count = int(min(earlier[NUM_SAMPLES], now[NUM_SAMPLES]))
        change = describe_degradation(earlier, now, count, objective)
        # If the same weights once scored much better, the data has changed and not the model.
        if (
            change is not None
            and describe_degradation(base.evaluation, now, count, objective) is None
        ):
            message = f"the base model {base.topic} is much worse than {parent.topic}: {change}"
            return _degradation(context, parent, message)
    before = base.metrics or base_evaluation(context)
    change = describe_degradation(before, mean_metrics(context), total_samples(context), objective)
    if change is None:
        return None
    if base.metrics or "accuracy" in before:
        message = f"training results are much worse than before: {change}"
        if base.metrics:  # Otherwise this round's participants measured the baseline.
            message += _describe_newcomers(context, _skip_rollbacks(base, versions))
        data_change = _describe_data_change(context, before, objective)
        return _degradation(context, base, message, data_change)
    return ModelDegradation(
        None,
        f"training results are far worse than the base model's held-out results: {change}"
        f"{_describe_outliers(context)}. The learning rate may be too high, or the training data "
        "may have outliers; the next evaluation will show whether the model is worse",
    )


def _with_pooled_scores(
    context: RoundContext, earlier_id: str, earlier: Evaluation, now: Evaluation
) -> tuple[Evaluation, Evaluation]:
    """Add two rounds' pooled scores to their paired means, if the pairs cover all their samples."""
    if not context.round.metrics.pooled_scores or not (
        round_ := context.changes.get(kinds.ROUND, earlier_id)
    ):
        return earlier, now
    whole = (
        base_evaluation(RoundContext(context.changes, round_, context.at)),
        base_evaluation(context),
    )
    is_paired = [score.get(NUM_SAMPLES) for score in whole] == [
        earlier[NUM_SAMPLES],
        now[NUM_SAMPLES],
    ]
    return whole if is_paired else (earlier, now)


def _was_trained_before(
    context: RoundContext, base: ModelVersion, versions: Mapping[int, ModelVersion]
) -> bool:
    """Return whether an earlier round has already compared the base model with its parent."""
    return any(
        version.parent == base.version
        and version.publish_id != context.round.round_id
        and not is_rollback_publish_id(version.publish_id)
        for version in versions.values()
    )


def _paired_evaluations(
    context: RoundContext, earlier: str
) -> Iterator[tuple[Evaluation, Evaluation]]:
    """Yield each participant's model evaluations from round `earlier` and this round, as a pair.

    Different participants have different data, on which a model may do much better or worse.
    """
    first, second = get_secure_sum(context.changes, earlier), context.secure_sum
    if first is not None and second is not None:
        max_samples = context.round.policy.max_samples
        pair = first.base_evaluation(max_samples), second.base_evaluation(max_samples)
        yield from [pair] if all(pair) else []
        return
    for proplet_id, participant in context.participants():
        before = context.participant_in_round(earlier, proplet_id)
        if participant.accepted and before and before.accepted:
            pair = before.accepted.base_evaluation, participant.accepted.base_evaluation
            if all(pair):
                yield pair


def _describe_data_change(context: RoundContext, before: Evaluation, objective: str | None) -> str:
    """Return a sentence if the base model also scores much worse than `before`, or else "".

    If the training results are much worse than even that score, a rollback helps on any data.
    """
    now = base_evaluation(context)
    count = int(now.get(NUM_SAMPLES, 0))
    change = describe_degradation(before, now, count, objective)
    if change is None or describe_degradation(now, mean_metrics(context), count, objective):
        return ""
    return f". The base model also scores much worse ({change}), so the data may have changed"


def _degradation(
    context: RoundContext, better: ModelVersion, message: str, data_change: str = ""
) -> ModelDegradation:
    message += data_change + _describe_outliers(context)
    if context.round.policy.on_worse is OnWorse.ROLL_BACK:
        return ModelDegradation(better.version, f"{message}. Rolling back to {better.topic}")
    name = model_name(context.round.model_uri)
    prefix = "" if name == DEFAULT_MODEL_NAME else f"{name}@"
    verb = "Only if the new data is faulty, run" if data_change else "Run"
    advice = f"{verb} `roost model rollback {prefix}{better.version}` to restore {better.topic}"
    return ModelDegradation(better.version, f"{message}. {advice}")


def _skip_rollbacks(version: ModelVersion, versions: Mapping[int, ModelVersion]) -> ModelVersion:
    """Return the listed version that a rollback restored, or any other version unchanged."""
    for number in sorted(versions, reverse=True):
        if number == version.parent and is_rollback_publish_id(version.publish_id):
            version = versions[number]
    return version


def _describe_newcomers(context: RoundContext, base: ModelVersion) -> str:
    """Name the participants that did not train the base model, since their data may be harder."""
    outcome = context.changes.get(kinds.OUTCOME, base.publish_id)
    if outcome is None:
        return ""
    # `decode` would apply the limits for untrusted input, which a stored outcome may exceed.
    verdicts = RoundComplete.model_validate_json(outcome.payload).verdicts
    newcomers = tuple(
        proplet_id
        for proplet_id, participant in context.participants()
        if participant.accepted and verdicts.get(proplet_id) != ACCEPTED
    )
    if not newcomers:
        return ""
    return (
        f". The earlier results do not include {format_participants(newcomers)}, so different "
        "data may explain the change"
    )


def _describe_outliers(context: RoundContext) -> str:
    """Name the participants whose loss is an outlier, since their data is the likely cause."""
    losses = {
        proplet_id: loss
        for proplet_id, participant in context.participants()
        if participant.accepted and (loss := participant.accepted.metrics.get("loss")) is not None
    }
    typical = median_low(losses.values()) if losses else 0.0
    outliers = tuple(
        proplet_id
        for proplet_id, loss in losses.items()
        if loss > LOSS_GROWTH_THRESHOLD * max(typical, _BASELINE_LOSS_FLOOR)
    )
    if not outliers:
        return ""
    highest = max(losses.values())
    return (
        f". Training loss reached {highest:.4g} on {format_participants(outliers)}, against a "
        f"median of {typical:.4g}: check whether the data there has changed, such as a "
        "column's unit"
    )


def describe_degradation(
    before: Mapping[str, float], now: Mapping[str, float], count: int, objective: str | None = None
) -> str | None:
    """Describe how the metrics changed if they became much worse, otherwise return None.

    Args:
        before: The baseline metrics by name.
        now: The metrics to check.
        count: The smaller of the two sample counts.
        objective: The declared objective. Without its metric, accuracy and loss are compared.
    """
    if objective and (name := metric_of(objective)) in before and name in now:
        old, new, sign = before[name], now[name], sign_of(objective)
        is_worse = _score_dropped(sign * old, sign * new, count)
        return f"{name} from {old:.4g} to {new:.4g}" if is_worse else None
    shared = [name for name in ("accuracy", "loss") if name in before and name in now]
    is_worse = "accuracy" in shared and _accuracy_dropped(
        before["accuracy"], now["accuracy"], count
    )
    if "loss" in shared:
        # An untrained model has no accuracy to lose, so check the loss too.
        floor = _BASELINE_LOSS_FLOOR if "accuracy" in shared else 0.0
        is_worse |= now["loss"] > LOSS_GROWTH_THRESHOLD * max(before["loss"], floor) > 0
    changes = (f"{name} from {before[name]:.4g} to {now[name]:.4g}" for name in shared)
    return ", ".join(changes) if is_worse else None


def _score_dropped(before: float, now: float, count: int) -> bool:
    """Return whether a score fell sharply. A negative score is treated as a negated loss."""
    if before <= 0:
        return now < LOSS_GROWTH_THRESHOLD * before < 0
    return _accuracy_dropped(before, now, count) if max(before, now) <= 1 else now < before / 2


def _accuracy_dropped(before: float, now: float, count: int) -> bool:
    """Return whether an accuracy, as a fraction or percentage, fell sharply and significantly."""
    scale = 1.0 if max(before, now) <= 1 else 100.0
    old, new = before / scale, now / scale
    mean = min(1.0, max(0.0, (old + new) / 2))
    error = math.sqrt(2 * mean * (1 - mean) / max(1, count))
    return old - new > max(min(ACCURACY_DROP_THRESHOLD, old / 2), _MIN_STANDARD_ERRORS * error)


def unchanged_parameters_warning(context: RoundContext) -> str | None:
    """Return a warning that names the participants whose updates changed no parameters, if any."""
    idle = participants_with_unchanged_weights(context)
    if not idle:
        return None
    reports = {name: p.accepted.provenance for name, p in context.participants() if p.accepted}
    is_explained = all((report := reports[name]) and report.is_schedule_exhausted for name in idle)
    hint = _EXHAUSTED_HINT if is_explained else _UNCHANGED_HINT
    if len(idle) == context.round.tally.updates:
        return f"the model learned nothing in this round: no update changed its parameters. {hint}"
    return f"training changed no parameters on {format_participants(idle)}. {hint}"


def non_finite_warning(context: RoundContext) -> str | None:
    """Return a warning about the metrics left out of the means as NaN or infinite, if any."""
    senders_by_metric: dict[str, list[str]] = {}
    for proplet_id, participant in context.participants():
        for name in participant.accepted.not_finite if participant.accepted else ():
            senders_by_metric.setdefault(name, []).append(proplet_id)
    parts = [
        f"{name} was NaN or infinite on {format_participants(tuple(senders))}"
        for name, senders in list(senders_by_metric.items())[:_MAX_NAMES_SHOWN]
    ]
    return f"{'; '.join(parts)}: these values are excluded from the means" if parts else None


def format_participants(participants: tuple[str, ...]) -> str:
    """List the first few participants, followed by the count of those omitted."""
    return abbreviate_names(participants, _MAX_NAMES_SHOWN)


def lost_state_warning(context: RoundContext) -> str | None:
    """Return a warning if the strategy stored something on itself while it aggregated."""
    name = context.round.diagnostics.lost_attribute
    return name and (
        f"the strategy changed self.{name}, but the next round has a new instance: keep arrays in "
        "`block.state`, and count rounds with `block.rounds`"
    )


def untrained_categories_warning(
    untrained: tuple[UntrainedCategories, ...], base_version: int, policy: Policy
) -> str | None:
    """Return a warning about a public sample's categories that no device seems to have, if any.

    A sample may list more categories than the devices have, so only the first round names them,
    unless a whole column is affected (TABLE-020).
    """
    columns = [
        f"{item.column!r:.60} "
        f"({abbreviate_names([f'{name!r:.40}' for name in item.categories], _MAX_NAMES_SHOWN)})"
        for item in sorted(untrained, key=lambda item: not item.is_whole_column)
        if item.is_whole_column or base_version == 0
    ]
    if not columns or policy.is_compressed:
        return None
    return (
        "the model learned nothing from these categories of its public sample: "
        f"{abbreviate_names(columns, _MAX_NAMES_SHOWN)}. Devices treat other spellings as missing "
        "values; if theirs differ, correct the sample and build a new model with "
        "`roost model init --table`"
    )
