"""Following the present rows' means and scales when a table model is retrained (TABLE-081 ff.)."""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray
from roost.tables.schemas.merge import pool_moments
from roost.tables.schemas.schema import InputColumn

_MAX_RATIO: Final = 2.0
"""A scale is replaced once it is off by more than this. Rounding alone explains the root of 2."""
_ABSOLUTE_TOLERANCE, _RELATIVE_TOLERANCE = 1e-5, 1e-6
"""The rounding error of a detector's variances, as in the guest's `gaussian.c`."""
_FIRST_WEIGHT, _FIRST_BIAS = "layers.0.weight", "layers.0.bias"


class Scaling(NamedTuple):
    """The mean and the scale that standardize an input."""

    mean: float
    scale: float


class Recoding(NamedTuple):
    """The change of each encoded input: its old value is `ratio` times its new one plus `shift`."""

    ratio: NDArray[np.float64]
    shift: NDArray[np.float64]


def find_present_scaling(
    column: InputColumn, statistics: Sequence[Mapping[str, Any]], *, may_shrink: bool
) -> Scaling | None:
    """Return an input's scaling from rounded statistics, or None if its own still fits.

    Without `may_shrink`, the statistics lack a device, whose values may be far from the others.
    """
    mean, deviation = pool_moments([_toward_mean(own, column.mean) for own in statistics])
    if not 1e-11 * abs(mean) < deviation < math.inf:
        return None
    # Likewise, `_toward_mean` can hide how far a device's constant is from the other values.
    if not may_shrink or any(own.get("spread") == 0 and own["sum"] for own in statistics):
        deviation = max(deviation, column.scale)
    # A rounded mean is off by up to a quarter of a rounded deviation.
    has_moved = abs(mean - column.mean) > max(column.scale, deviation)
    has_spread = not 1 / _MAX_RATIO <= deviation / column.scale <= _MAX_RATIO
    return Scaling(mean, deviation) if has_moved or has_spread else None


def _toward_mean(statistics: Mapping[str, Any], mean: float) -> Mapping[str, Any]:
    """Move a constant column's value as near to the model's mean as its rounding allows.

    A constant is rounded to a quarter of its size, such as 3025 to 3072 (TABLE-014). That error
    would otherwise count as a difference between devices.
    """
    value = statistics["sum"] / statistics["count"]
    if statistics.get("spread") != 0:
        return statistics
    error = abs(value) / 5
    return {**statistics, "sum": min(max(mean, value - error), value + error) * statistics["count"]}


def find_recoding(
    inputs: Sequence[InputColumn], scalings: Mapping[str, Sequence[float]]
) -> Recoding:
    """Return how new pairs of a mean and a scale, by input name, change the encoded inputs."""
    ratios, shifts = list[float](), list[float]()
    for column in inputs:
        mean, scale = scalings.get(column.name, (column.mean, column.scale))
        ratios += [scale / column.scale] * column.width
        shifts += [(mean - column.mean) / column.scale] * column.width
    return Recoding(np.array(ratios), np.array(shifts))


def rescale_network(
    tensors: Mapping[str, NDArray[Any]], recoding: Recoding
) -> dict[str, NDArray[Any]]:
    """Adapt an MLP's first layer to new scalings, without making any weight larger.

    An input whose scale shrinks keeps its effect. One whose scale grows keeps its weights, because
    the effect that was learned in a narrow range would swamp the other inputs in the wide one.
    """
    weight, bias = tensors[_FIRST_WEIGHT], tensors[_FIRST_BIAS]
    effect = weight / np.maximum(recoding.ratio, 1)
    return {
        **tensors,
        _FIRST_WEIGHT: (effect * recoding.ratio).astype(weight.dtype),
        _FIRST_BIAS: (bias + effect @ recoding.shift).astype(bias.dtype),
    }


def rescale_moments(
    tensors: Mapping[str, NDArray[Any]], recoding: Recoding
) -> dict[str, NDArray[Any]]:
    """Express a detector's mean and second moments in new scalings, as the same distribution."""
    mean = tensors[_FIRST_BIAS].astype(np.float64)
    covariance = tensors[_FIRST_WEIGHT] - np.outer(mean, mean)
    factors = ~find_constant_inputs(mean, covariance) / recoding.ratio
    mean = (mean - recoding.shift) / recoding.ratio
    products = covariance * np.outer(factors, factors) + np.outer(mean, mean)
    return {_FIRST_WEIGHT: products.astype(np.float32), _FIRST_BIAS: mean.astype(np.float32)}


def find_constant_inputs(
    mean: NDArray[np.float64], covariance: NDArray[np.float64]
) -> NDArray[np.bool_]:
    """Return which encoded inputs never varied in a detector's training rows (SERIES-025)."""
    return np.asarray(np.diag(covariance) <= _ABSOLUTE_TOLERANCE + _RELATIVE_TOLERANCE * mean**2)
