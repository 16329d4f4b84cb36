"""Pooled metrics: scores that the coordinator derives from counts summed over all devices.

    fl.evaluate(lambda: fl.metrics.classification(y, model.predict(x), classes=10))

A plain number in an evaluation is averaged over devices, which is wrong for F1, AUC or RMSE.
"""

from dataclasses import dataclass, field
from typing import Any

import numpy as np
from roost.train.errors import UsageError
from roost.train.weights.tensors import Array

__all__ = ["Pooled", "classification", "ratio", "regression", "total"]

_BINARY = 2
_AUC_BINS = 8192
_AUC_STEPS = 2**16
"""The number of positions within a bin of the AUC's histogram."""
_LOGIT_SCALE, _MAX_LOGIT = 0.03, 750.0


@dataclass(frozen=True, slots=True, eq=False)
class Pooled:
    """Values to sum over devices, and the `kind` of score to derive from the sum (UPDATE-030)."""

    kind: str
    values: Array = field(repr=False)  # An error that quotes it must not reveal them.


def total(values: Any) -> Pooled:
    """Report a count or an array, such as a confusion matrix, to be summed over devices."""
    return Pooled("total", _to_array(values, "values"))


def ratio(numerator: Any, denominator: Any, *, macro: bool = False) -> Pooled:
    """Report a score that is the total of `numerator` divided by the total of `denominator`.

    Args:
        numerator: A number, or one per class. These give the scores `NAME_0`, `NAME_1` and so on.
        denominator: The same for the denominator.
        macro: Whether to report only the mean over the classes whose denominator is not 0.
    """
    above, below = _to_array(numerator, "numerator"), _to_array(denominator, "denominator")
    if above.shape != below.shape or above.ndim > 1:
        raise UsageError(
            "ratio needs two numbers or two vectors of the same length, got the shapes "
            f"{above.shape} and {below.shape}"
        )
    return Pooled("macro" if macro else "ratio", np.stack([above, below]))


def classification(
    labels: Any, predictions: Any, *, classes: int, probabilities: Any = None
) -> dict[str, Any]:
    """Return a classifier's `accuracy`, and its pooled `f1`, `recall_N` and `auc`.

    `f1` is that of class 1 if there are two classes, and otherwise the macro average.

    Args:
        labels: The true class of each sample, from 0 to ``classes - 1``.
        predictions: The predicted class of each sample.
        classes: The number of classes; the same on all devices.
        probabilities: With two classes, each sample's probability of class 1. None omits `auc`.
    """
    true = _to_classes(labels, "labels", classes)
    predicted = _to_classes(predictions, "predictions", classes)
    _check_lengths(true, predicted, "predictions")
    hits, support, chosen = (
        np.bincount(values, minlength=classes)
        for values in (true[true == predicted], true, predicted)
    )
    scored = 1 if classes == _BINARY else slice(None)
    metrics = {
        "accuracy": float(hits.sum()) / max(1, len(true)),
        "f1": ratio(2 * hits[scored], (support + chosen)[scored], macro=classes != _BINARY),
        "recall": ratio(hits, support),
        "num_samples": len(true),
    }
    if probabilities is None:
        return metrics
    if classes != _BINARY:
        raise UsageError(f"AUC needs two classes, got {classes}; leave out `probabilities`")
    return {**metrics, "auc": _auc_histogram(true, probabilities)}


def regression(targets: Any, predictions: Any) -> dict[str, Any]:
    """Return the pooled `rmse` and `mae` of a regression model, over all its outputs."""
    true, predicted = _to_array(targets, "targets"), _to_array(predictions, "predictions")
    _check_lengths(true, predicted, "predictions")
    errors = predicted.reshape(-1) - true.reshape(-1)
    return {
        "rmse": Pooled("root", ratio(np.square(errors).sum(), errors.size).values),
        "mae": ratio(np.abs(errors).sum(), errors.size),
        "num_samples": len(np.atleast_1d(true)),
    }


def _auc_histogram(labels: Array, probabilities: Any) -> Pooled:
    """Count each class by score, with the first two moments of the positions within each bin.

    The bins are logarithmic in the logit, so they resolve scores that crowd near 0, 0.5 or 1.
    """
    scores = _to_array(probabilities, "probabilities")
    if scores.shape == (len(labels), _BINARY):
        scores = scores[:, 1]
    _check_lengths(labels, scores, "probabilities")
    scores = scores.reshape(-1)
    if np.isnan(scores).any():
        return Pooled("auc", np.full((2, 3, _AUC_BINS), np.nan))
    if ((scores < 0) | (scores > 1)).any():
        raise UsageError("probabilities must be between 0 and 1; apply a sigmoid to logits")
    with np.errstate(divide="ignore"):
        logits = np.clip(np.log(scores) - np.log1p(-scores), -_MAX_LOGIT, _MAX_LOGIT)
    scaled = np.arcsinh(logits / _LOGIT_SCALE) / np.arcsinh(_MAX_LOGIT / _LOGIT_SCALE)
    steps = np.rint((scaled + 1) / 2 * (_AUC_BINS * _AUC_STEPS - 1)).astype(np.int64)
    bins, positions = np.divmod(steps, _AUC_STEPS)
    moments = [
        np.bincount(bins + labels * _AUC_BINS, positions**power, 2 * _AUC_BINS).reshape(2, -1)
        for power in range(3)
    ]
    return Pooled("auc", np.stack(moments, axis=1).astype(np.float64))


def _to_array(values: Any, name: str) -> Array:
    try:
        return np.array(values.tolist() if hasattr(values, "tolist") else values, np.float64)
    except (TypeError, ValueError):
        # The values are private, so the message does not quote them.
        raise UsageError(f"{name} must be a number or an array of numbers") from None


def _to_classes(values: Any, name: str, classes: int) -> Array:
    numbers = _to_array(values, name).reshape(-1)
    if not np.isin(numbers, np.arange(classes)).all():
        raise UsageError(
            f"{name} must be integers from 0 to {classes - 1}; encode names, and take the argmax "
            "of scores"
        )
    return numbers.astype(np.int64)


def _check_lengths(expected: Array, actual: Array, name: str) -> None:
    if expected.size != actual.size:
        raise UsageError(f"{name} must have one value for each true value; check their shapes")
