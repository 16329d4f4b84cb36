"""Pooling of a round's counts and arrays, once, when the round closes (ROUND-160 ff.)."""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from roost.coordinator.core.model.scores import EFFECTIVE_SAMPLES
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.objective import experiment_of
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.metric_limits import MAX_METRICS, limit_metrics, main_metrics
from roost.protocol.round.notices import Notice, NoticeCode, merge_notices
from roost.protocol.round.objective import metric_of
from roost.protocol.round.planning.evaluation_rounds import is_local_baseline
from roost.protocol.round.pooled_metrics import (
    AUC,
    TOTAL,
    PooledValues,
    add_pooled,
    derive_scores,
    effective_samples,
    is_auc_uncertain,
)
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import INFO

_Values: TypeAlias = Mapping[str, PooledValues]
_MIN_DEVICES: Final = 2
_NOT_ADDITIVE: Final = re.compile(
    r"(?<![a-z])(f1|f_?score|auc|auroc|auprc|rocauc|rmse|r2|recall|precision|sensitivity"
    r"|specificity|mcc|kappa|m?ap|m?iou|perplexity|ppl|[tf][pn]r?)(?![a-z])",
    re.IGNORECASE,
)
"""The usual names of metrics whose mean differs from their pooled value. Dice is per sample."""
_INCOMPLETE: Final = (
    "no pooled value for {}: every device that evaluates must report it, finite and in the same "
    "shape; run the same script and release of Roost on all devices"
)
_UNDEFINED: Final = (
    "no pooled value for {}: it is undefined, for example because no device has samples of a "
    "class, or a device reported NaN"
)
_SINGLE: Final = (
    "withheld the total of {}, because it would reveal the counts of a single device; evaluate on "
    "at least two, or derive a score with `fl.metrics.ratio`"
)
_CROWDED: Final = (
    "the pooled {} may be off by more than 0.002, because the model gives many samples almost the "
    "same probability"
)


@dataclass(slots=True)
class _Pool:
    """The scores and totals of some evaluations, and the metrics that each warning concerns."""

    scores: dict[str, float] = field(default_factory=dict)
    totals: dict[str, PooledValues] = field(default_factory=dict)
    warnings: dict[str, list[str]] = field(default_factory=dict)

    def add(self, name: str, parts: Sequence[PooledValues]) -> None:
        """Sum one metric's values, and derive its scores."""
        total, kind = add_pooled(parts), parts[0].kind
        if total is None:
            self._warn(_INCOMPLETE, name)
        elif kind != TOTAL:
            for key, score in derive_scores(name, kind, total).items():
                if math.isfinite(score):
                    self.scores[key] = score
                else:
                    self._warn(_UNDEFINED, key)
            if kind == AUC and is_auc_uncertain(total):
                self._warn(_CROWDED, name)
        elif not all(map(math.isfinite, total.flat)):
            self._warn(_UNDEFINED, name)
        elif (devices := sum(part.devices for part in parts)) < _MIN_DEVICES:
            self._warn(_SINGLE, name)
        else:
            self.totals[name] = PooledValues.of(TOTAL, total, devices)
            self.scores |= {} if total.ndim else {name: float(total)}

    def _warn(self, template: str, name: str) -> None:
        self.warnings.setdefault(template, []).append(name)


def _pool(evaluations: Sequence[_Values]) -> _Pool:
    """Pool several evaluations. A metric that one of them lacks is omitted."""
    pool = _Pool()
    for name in sorted({name for pooled in evaluations for name in pooled} - {NUM_SAMPLES}):
        pool.add(name, [pooled.get(name, PooledValues()) for pooled in evaluations])
    return pool


def _base_model_values(context: RoundContext) -> list[_Values]:
    """Return the pooled values of each evaluation of the base model, or their secure sum."""
    if total := context.secure_sum:
        return [total.extension.pooled] if total.extension else []
    return [
        participant.pooled
        for _, participant in context.participants()
        if participant.accepted and participant.accepted.base_evaluation.get(NUM_SAMPLES)
    ]


def record_pooled_metrics(context: RoundContext) -> None:
    """Store a closing round's pooled scores and totals, and delete each device's own values."""
    round_ = context.round
    is_baseline = round_.is_evaluation and is_local_baseline(round_.round_id)
    if not is_baseline:
        pool = _pool(_base_model_values(context))
        notices = merge_notices(round_.diagnostics.notices, _notices(context, pool))
        scores = limit_metrics(pool.scores, MAX_METRICS, round_.metrics.objective)
        context.update_group("metrics", pooled_scores=scores, totals=pool.totals)
        context.update_group("diagnostics", notices=notices)
    for device, participant in context.participants():
        if participant.pooled:
            own = _own_scores(participant.pooled, round_.metrics.objective) if is_baseline else {}
            context.update_participant(device, pooled={}, own_scores=own)


def discard_pooled_values(context: RoundContext) -> None:
    """Delete each device's own values from a round that failed before pooling them."""
    for device, participant in context.participants():
        if participant.pooled:
            context.update_participant(device, pooled={})


def _own_scores(pooled: _Values, objective: str | None) -> dict[str, float]:
    """Return a device's scores for its local baseline: the objective and those not per class."""
    listed = {*pooled, *main_metrics(objective)}
    scores = {name: score for name, score in _pool([pooled]).scores.items() if name in listed}
    samples = effective_samples(pooled, metric_of(objective or ""))
    return scores if samples is None else {**scores, EFFECTIVE_SAMPLES: samples}


def _notices(context: RoundContext, pool: _Pool) -> Iterator[Notice]:
    updates = list(context.accepted_updates())
    for template, names in pool.warnings.items():
        yield Notice.of(NoticeCode.METRICS, template.format(_list(names)))
    yield from _sum_notices(context)
    trained = {name for update in updates for name in update.metrics}
    evaluated = {name for update in updates for name in update.base_evaluation} - {NUM_SAMPLES}
    if (count := max(len(trained), len(evaluated | pool.scores.keys()))) > MAX_METRICS:
        yield Notice.of(
            NoticeCode.METRICS,
            f"some metrics are missing: the devices reported at least {count}, but a round keeps "
            f"{MAX_METRICS}, starting with the objective; report fewer, or put counts in an array "
            "with `fl.metrics.total`",
        )
    means = sorted((evaluated - pool.scores.keys()) | trained)
    if context.round.tally.updates < _MIN_DEVICES:
        return
    if mistakable := [name for name in means if _NOT_ADDITIVE.search(name)]:
        text = (
            f"{_list(mistakable)}: mean over devices, weighted by samples, which can differ from "
            "the value on all samples together; to pool a metric, return it with `fl.metrics`"
        )
        yield Notice.of(NoticeCode.METRICS, text, level=INFO)
    if pool.scores:
        pooled = sorted({re.sub(r"_[0-9]+$", "_N", name) for name in pool.scores})
        text = f"pooled over all samples: {_list(pooled)}; other metrics are means over devices"
        yield Notice.of(NoticeCode.METRICS, text, level=INFO)


def _sum_notices(context: RoundContext) -> Iterator[Notice]:
    """Report that a secure sum had no room for the pooled metrics that a device computed."""
    extension = context.secure_sum.extension if context.secure_sum else None
    if extension is None or extension.has_appendix or not extension.appendix_values:
        return
    experiment = experiment_of(context)
    if extension.appendix_devices < context.round.tally.updates:
        text = (
            "no pooled metrics: secure aggregation carries them only if every participant supports "
            "that; upgrade Roost in every participant's program"
        )
        yield Notice.of(NoticeCode.METRICS, text)
    elif experiment and not experiment.rounds_ended:
        text = (
            "the initial version has no pooled metrics: secure aggregation carries them once a "
            "round has shown that every participant supports that"
        )
        yield Notice.of(NoticeCode.METRICS, text, level=INFO)
    else:
        text = (
            "some versions have no pooled metrics: secure aggregation carries them only in an "
            "experiment without --sum-encoding compatible, once every invited device has "
            "contributed to an earlier round"
        )
        yield Notice.of(NoticeCode.METRICS, text)


def _list(names: Sequence[str]) -> str:
    return abbreviate_names(names)
