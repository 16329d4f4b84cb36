"""Detecting whether a model is still improving, within the precision of its evaluation.

The trend changes only when two consecutive versions differ from the earlier level by nearly three
standard errors, or after a long time without a gain of even one. It depends only on the metrics, so
it is the same for every reader and after every restart.

A `measure` is `accuracy`, `loss` or an objective.
"""

from collections.abc import Mapping, Sequence
from math import sqrt
from typing import Final, Literal, NamedTuple

from roost.client.formatting.quantities import format_percent
from roost.protocol.round.objective import metric_of
from roost.protocol.round.significance import standardized_gain
from roost.wire.quantities import format_count

Direction = Literal["early", "better", "same", "worse"]
Metrics = Mapping[str, float]

SIGNIFICANT_GAIN: Final = 2 * sqrt(2)
"""The difference, in standard errors, that is significant at the 5% level.

Both versions are uncertain, so their difference has sqrt(2) times the standard error. It has less
if both were evaluated on the same samples, but the means do not show by how much.
"""
NOTABLE_GAIN: Final = 1.0
"""The gain, in standard errors, at which an improving model still counts as improving."""
_PATIENCE, _PATIENCE_DIVISOR = 5, 3
"""Gains slow down, so a plateau takes 5 versions plus a third of those before the last change."""
_MIN_STREAK: Final = 2
"""The number of consecutive versions that changes the trend; a single one may be an outlier."""


class Trend(NamedTuple):
    """The direction in which a model's quality is moving.

    Attributes:
        tone: The direction.
        since: The index of the last version that differed from its predecessors.
    """

    tone: Direction
    since: int


def primary_metric(measured: Sequence[Metrics]) -> str | None:
    """Return the metric to compare versions by: accuracy, or loss for regression models."""
    return next((name for name in ("accuracy", "loss") if any(name in m for m in measured)), None)


def is_significantly_better(one: Metrics, other: Metrics, measure: str) -> bool:
    """Return whether one version is significantly better than another."""
    return standardized_gain(other, one, measure) >= SIGNIFICANT_GAIN


def detect_trend(measured: Sequence[Metrics], measure: str) -> Trend:
    """Return the quality trend over successive model versions, which must all have the metric."""
    tone: Direction = "early"
    name = metric_of(measure)
    since, total, count, apart = 0, 0.0, 0, 0
    for place, numbers in enumerate(measured):
        # One version may be an outlier, so compare with the mean since the last change.
        level = {**measured[since], name: total / count} if count else numbers
        gained = standardized_gain(level, numbers, measure)
        way = 0 if abs(gained) < SIGNIFICANT_GAIN else 1 if gained > 0 else -1
        apart = apart + way if apart * way > 0 else way
        goes_on = (
            tone == "better"
            and standardized_gain(measured[since], numbers, measure) >= NOTABLE_GAIN
        )
        if goes_on or abs(apart) >= _MIN_STREAK:
            tone = "better" if goes_on or apart > 0 else "worse"
            since, total, count, apart = place, numbers[name], 1, 0
        elif not apart:
            total, count = total + numbers[name], count + 1
        if place - since >= _PATIENCE + (since + 1) / _PATIENCE_DIVISOR:
            tone = "same"
    return Trend(tone, since)


def describe_quality(numbers: Metrics, measure: str) -> str:
    """Describe a version's quality, such as `93.0% accuracy` or `a loss of 0.271`."""
    name, value = metric_of(measure), format_metric(numbers, measure)
    phrases = {"accuracy": f"{value} accuracy", "loss": f"a loss of {value}"}
    return phrases.get(name, f"{value} {name}")


def describe_metrics(numbers: Metrics) -> str:
    """Describe every metric of an evaluation, such as `0.92 auc, 0.84 dice`."""
    return ", ".join(f"{n:.3g} {name}" for name, n in numbers.items() if name != "num_samples")


def format_metric(numbers: Metrics, measure: str) -> str:
    """Format a model version's metric as a figure, without the metric's name."""
    value = numbers[metric_of(measure)]
    return (
        format_percent(value)
        if metric_of(measure) == "accuracy"
        else f"{float(f'{value:.3g}'):,.10g}"
    )


def describe_samples(numbers: Metrics, *, is_test: bool = False) -> str:
    """Describe a version's evaluation data, such as `142 samples that no device trains on`."""
    count = numbers.get("num_samples")
    samples = "samples" if count is None else format_count(round(count), "sample")
    return f"{samples} of the test set" if is_test else f"{samples} that no device trains on"
