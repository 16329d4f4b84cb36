"""Validation of the metrics that a script reports, and their encoding (UPDATE-030)."""

import base64
import zlib
from collections.abc import Mapping
from typing import Any

from roost.train.errors import UsageError
from roost.train.metrics import Pooled
from roost.train.output.progress_output import warn

MAX_POOLED_METRICS = 64
MAX_POOLED_VALUES = 65_536
_MAX_POOLED_NAME_BYTES = 40
_MAX_DIMENSIONS = 3
_MAX_NAME_CHARS = 128
_RELEASED_MAX_METRICS = 64
_TOTALS = "roost.totals"


def encode_pooled(pooled: Mapping[str, Pooled]) -> dict[str, Any]:
    """Return the field that carries pooled values in a plain round; empty if there are none."""
    totals = {
        name: {
            "kind": metric.kind,
            "shape": list(metric.values.shape),
            "data": base64.b64encode(zlib.compress(metric.values.astype("<f8").tobytes())).decode(),
        }
        for name, metric in pooled.items()
    }
    return {_TOTALS: totals} if totals else {}


def main_metrics_first(metrics: Mapping[str, float], objective: str | None) -> dict[str, float]:
    """Put the objective, accuracy and loss first if a receiver may keep only the first metrics."""
    if len(metrics) <= _RELEASED_MAX_METRICS // 2:
        return dict(metrics)
    main = ((objective or "").partition(":")[2], "accuracy", "loss", "steps")
    return {**{name: metrics[name] for name in main if name in metrics}, **metrics}


def as_number(value: Any, name: str = "") -> float:
    """Convert a scalar metric to a float.

    Raises:
        UsageError: If it is not a number.
    """
    if len(name) > _MAX_NAME_CHARS:
        warn(f"metric {name!r:.40}… is omitted: shorten its name to {_MAX_NAME_CHARS} characters")
    try:
        # Detaching a tensor avoids a PyTorch warning.
        return float(value.detach() if hasattr(value, "detach") else value)
    except (TypeError, ValueError, RuntimeError):
        fix = (
            "return it from the function passed to fl.evaluate instead"
            if isinstance(value, Pooled)
            else "report its mean or, in fl.evaluate, wrap counts in fl.metrics.total(...) and "
            "per-class scores in fl.metrics.ratio(numerators, denominators)"
        )
        raise UsageError(
            f"metric {name!r} must be a single number, got {type(value).__name__}; {fix}"
        ) from None


def check_pooled_limits(pooled: Mapping[str, Pooled]) -> None:
    """Raise `UsageError` unless a round can carry an evaluation's pooled metrics."""
    for name, metric in pooled.items():
        if not (name.isprintable() and 0 < len(name.encode()) <= _MAX_POOLED_NAME_BYTES):
            raise UsageError(
                f"pooled metric {name!r} needs a printable name of 1 to {_MAX_POOLED_NAME_BYTES} "
                "bytes; rename it"
            )
        if metric.values.ndim > _MAX_DIMENSIONS or not metric.values.size:
            raise UsageError(
                f"pooled metric {name!r} must have at least one value and at most "
                f"{_MAX_DIMENSIONS} dimensions; give it the same fixed shape on all devices"
            )
    size = sum(metric.values.size for metric in pooled.values())
    if len(pooled) > MAX_POOLED_METRICS or size > MAX_POOLED_VALUES:
        largest = max(pooled, key=lambda name: pooled[name].values.size)
        raise UsageError(
            f"an evaluation holds at most {MAX_POOLED_METRICS} pooled metrics with "
            f"{MAX_POOLED_VALUES:,} values in all, got {len(pooled)} with {size:,}; combine counts "
            f"into arrays, or leave out the largest, {largest!r}"
        )
