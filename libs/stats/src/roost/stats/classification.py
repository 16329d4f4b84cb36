"""The `roc` analysis: a classifier's ROC curve, calibration and confusion matrix."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Self

import numpy as np
from roost.client.errors import RoostError, UsageError
from roost.client_wasm.stats_vectors import REAL_DIGITS
from roost.protocol.task.secure_sum.sum_thresholds import CellRule
from roost.stats.inference import Array
from roost.stats.options import check_integer, check_range
from roost.stats.regressions.regression_model import METADATA_KEY
from roost.stats.results import Result, Row
from roost.stats.study import Block, Study
from roost.stats.totals import Section, decode_reals, single_cell
from roost.tables import Schema, TableError, schema_from_json
from roost.tables.decision_rule import DecisionRule
from roost.wire.notes import format_sentence

_MAX_BINS: Final = 9_000
_DEFAULT_THRESHOLD: Final = 0.5
_COUNTS: Final = 4
"""A bin's people, rows, positive rows and negative rows."""
_CALIBRATION_GROUPS: Final = 10


@dataclass(frozen=True)
class Classifier:
    """A published version of a model for tables.

    Attributes:
        topic: The version's topic.
        schema: Its columns.
        is_private: Whether it was trained with DP-SGD, which holds out other rows.
        is_regression: Whether it began as a published `glm`, which holds out no rows.
        rule: Its stored positive class and threshold; None means the last class and 0.5.
    """

    topic: str
    schema: Schema
    is_private: bool = False
    is_regression: bool = False
    rule: DecisionRule | None = None

    @classmethod
    def from_metadata(
        cls, topic: str, metadata: Mapping[str, Any], *, is_private: bool = False
    ) -> Self:
        """Describe a version by its metadata, which must have a schema."""
        schema = schema_from_json(metadata["schema"])
        rule = DecisionRule.of(schema.output.classes, metadata)
        return cls(topic, schema, is_private, METADATA_KEY in metadata, rule)


@dataclass(frozen=True)
class _Scores:
    """The non-empty bins of a group's scores, in ascending order."""

    lows: Array
    highs: Array
    positives: Array
    negatives: Array
    totals: Array


def roc(
    study: Study,
    model: Classifier,
    *,
    positive: str | None,
    threshold: float | None,
    bins: int,
    all_rows: bool,
    holdout: float | None,
) -> Result:
    """Evaluate a classifier on the devices' rows, from the binned probability of one class."""
    check_integer("bins", bins, 2, _MAX_BINS)
    output = model.schema.output
    if not output.classes:
        raise UsageError(f"{model.topic} predicts a number, but a ROC curve needs a classifier")
    index, threshold = _choose_rule(model, positive, threshold)
    all_rows |= model.is_regression
    required = [column.name for column in model.schema.inputs if column.required]
    query: dict[str, Any] = {"op": "scores", "bins": bins, "positive": output.classes[index]}
    query["rows"] = "all" if all_rows else "held_out_private" if model.is_private else "held_out"
    if holdout is not None:
        check_range("holdout", holdout, 0, 1)
        query["holdout"] = holdout
    names = [*(column.name for column in model.schema.inputs), output.name]
    study.policies.check(study.analysis, names, study.options)
    study.open([])
    study.compare_columns(names)
    binned = Section(bins, _COUNTS + REAL_DIGITS, CellRule.MERGE, counts=_COUNTS)
    total = study.sum(query, [single_cell(2 + 2 * REAL_DIGITS), binned], model=model.topic)
    if total.has_undefined:
        kind = "class or category" if required else "class"
        study.note(f"Rows of a {kind} that the model lacks were left out.")
    study.required = [output.name, *required, *filter(None, [study.options.by])]
    if (
        total.has_undefined
        or not all_rows
        or any(b.sections[0][0].rows is None for b in total.blocks)
    ):
        study.comparison_obstacle = (
            "it cannot select the evaluated rows; use `roost stats describe`"
        )

    tables: dict[str, list[Row]] = {"summary": [], "confusion": [], "calibration": [], "curve": []}
    for block in total.blocks:
        if (scores := _read_scores(study, block, bins)) is None:
            continue
        parts = {
            "summary": [_summarize(block, scores)],
            "confusion": [_confusion(study, block, scores, threshold)],
            "calibration": _calibration(scores),
            "curve": _curve(scores),
        }
        for name, rows in parts.items():
            tables[name] += [{**block.labels, **row} for row in rows]
    if not tables["summary"]:
        fix = "Use --all-rows, or lower --min-count" if not all_rows else "Lower --min-count"
        raise RoostError(
            " ".join([f"cannot evaluate {model.topic}.", *map(format_sentence, study.notes), fix])
        )
    study.note(
        f"Scores are counted in {bins:,} bins; `auc_error` bounds the AUC's distance from that of "
        "the exact scores."
    )
    study.note(
        "All labeled rows were used, including any that the model was trained on."
        if all_rows
        else "Only the rows that training holds out were used; --all-rows uses all. If the "
        "training set `holdout`, repeat it with --holdout. By default, small tables hold out none."
    )
    used = [block.sections[0][0].rows if all_rows else None for block in total.blocks]
    title = f"Evaluation of {model.topic} for {output.name} = {output.classes[index]}"
    details: dict[str, Any] = {
        "model": model.topic,
        "positive": output.classes[index],
        "bins": bins,
        "evaluated": sum(row["n"] for row in tables["summary"]),
    }
    return study.result(title, tables, used, **details)


def _choose_rule(
    model: Classifier, positive: str | None, threshold: float | None
) -> tuple[int, float]:
    """Return the positive class's index and the threshold. None stands for the model's own."""
    classes = model.schema.output.classes
    try:
        rule = (model.rule or DecisionRule(classes, classes[-1])).overridden(positive, None)
    except TableError as error:
        raise UsageError(str(error)) from None
    if threshold is None:
        return rule.index, rule.threshold or _DEFAULT_THRESHOLD
    check_range("threshold", threshold, 0, 1)
    return rule.index, threshold


def _read_scores(study: Study, block: Block, bins: int) -> _Scores | None:
    least = study.options.min_count
    cells = [cell for cell in block.sections[1] if cell.rows]
    rows = [
        [
            cell.first / bins,
            (cell.last + 1) / bins,
            *values[2:_COUNTS],
            *decode_reals(values[_COUNTS:]),
        ]
        for cell in cells
        if (values := cell.values)
    ]
    scores = _Scores(*np.array(rows, float).reshape(-1, 5).T)
    if not (scores.positives.any() and scores.negatives.any()):
        study.note(f"{block.prefix}A class has fewer than {least} of the evaluated rows.")
        return None
    if any(cell.is_merged for cell in cells):
        study.note(
            f"Bins with fewer than {least} rows of a class were merged with their neighbors."
        )
    return scores


def _summarize(block: Block, scores: _Scores) -> Row:
    positives, negatives = scores.positives.sum(), scores.negatives.sum()
    brier, loss = decode_reals((block.sections[0][0].values or ())[2:])
    ties = float(scores.positives @ scores.negatives) / 2
    wins = float(scores.positives @ np.cumsum(scores.negatives)) - ties
    rows, pairs = int(positives + negatives), float(positives * negatives)
    return {
        "n": rows,
        "positives": int(positives),
        "auc": wins / pairs,
        "auc_error": ties / pairs,
        "brier": brier / rows,
        "log_loss": loss / rows,
    }


def _confusion(study: Study, block: Block, scores: _Scores, threshold: float) -> Row:
    """Return the confusion matrix at a threshold, moved to the nearest edge if it splits a bin."""
    for low, high in zip(scores.lows.tolist(), scores.highs.tolist(), strict=True):
        if low < threshold < high:
            edge = low if threshold - low <= high - threshold else high
            study.note(
                f"{block.prefix}The threshold was moved to the nearest bin edge. The confusion "
                f"matrix is that of {edge:.4g}, not of {threshold:.4g}, which is in the bin from "
                f"{low:.4g} to {high:.4g}. More rows give narrower bins."
            )
            threshold = edge
    above = scores.lows >= threshold
    tp, fp, fn, tn = (
        int(counts[side].sum())
        for side in (above, ~above)
        for counts in (scores.positives, scores.negatives)
    )
    return {
        "threshold": threshold,
        "tp": tp,
        "fp": fp,
        "fn": fn,
        "tn": tn,
        "sensitivity": tp / (tp + fn),
        "specificity": tn / (tn + fp),
        "precision": tp / (tp + fp) if tp + fp else None,
        "accuracy": (tp + tn) / (tp + fp + fn + tn),
    }


def _calibration(scores: _Scores) -> list[Row]:
    """Compare the mean score with the share of positive rows, for each tenth of the range."""
    counts = scores.positives + scores.negatives
    tenths = np.minimum(scores.totals / counts * _CALIBRATION_GROUPS, _CALIBRATION_GROUPS - 1)
    groups: Sequence[Any] = [tenths.astype(int) == tenth for tenth in np.unique(tenths.astype(int))]
    return [
        {
            "low": scores.lows[group].min(),
            "high": scores.highs[group].max(),
            "count": int(counts[group].sum()),
            "predicted": scores.totals[group].sum() / counts[group].sum(),
            "observed": scores.positives[group].sum() / counts[group].sum(),
        }
        for group in groups
    ]


def _curve(scores: _Scores) -> list[Row]:
    fpr, tpr = (np.cumsum(c[::-1]) / c.sum() for c in (scores.negatives, scores.positives))
    points = zip([None, *scores.lows[::-1]], [0.0, *fpr], [0.0, *tpr], strict=True)
    return [{"threshold": threshold, "fpr": x, "tpr": y} for threshold, x, y in points]
