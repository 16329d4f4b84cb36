"""The limits on the number of metrics, and which metrics are kept beyond them (ROUND-021)."""

from collections.abc import Mapping
from typing import Final, TypeVar

from roost.protocol.round.objective import metric_of

MAX_METRICS: Final = 256
"""The most training metrics, and the most evaluation metrics, that a round publishes."""
MAX_PARSED_METRICS: Final = 4 * MAX_METRICS
"""The most that are read from one update, before the objective is known."""
MAX_LABEL_METRICS: Final = 64
"""The most in a model's label, which the retained model index repeats for every version."""
_NUM_SAMPLES: Final = "num_samples"
_Value = TypeVar("_Value")


def main_metrics(objective: str | None) -> tuple[str, ...]:
    """Return the names of the metrics that are never omitted."""
    return metric_of(objective or "loss"), "accuracy", "loss"


def limit_metrics(
    metrics: Mapping[str, _Value], limit: int, objective: str | None = None
) -> dict[str, _Value]:
    """Keep `num_samples` and `limit` metrics: the main ones first, and numbered ones last."""
    main = (_NUM_SAMPLES, *main_metrics(objective))
    ranked = sorted(metrics, key=lambda name: (name not in main, name[-1:].isdigit()))
    kept = set(ranked[: limit + (_NUM_SAMPLES in metrics)])
    return {name: value for name, value in metrics.items() if name in kept}
