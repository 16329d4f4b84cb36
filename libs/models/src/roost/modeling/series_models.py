"""Forecasters and anomaly detectors for a collected series (SERIES-010, SERIES-020)."""

from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray
from roost.chassis.user_errors import UsageError
from roost.modeling.architectures import init_mlp
from roost.protocol.round.formats.tensorfile import Array
from roost.tables import Schema
from roost.tables.series_rows import forecast_of, is_anomaly_label

_MAX_DETECTOR_INPUTS: Final = 500
_RIDGE: Final = 1e-3
"""The variance that is added to each scaled input, as in the guest's `gaussian.c`."""


def describe_task(schema: Schema) -> str:
    """Describe what a model does, as the predicate of a sentence."""
    names = [column.name for column in schema.inputs]
    if is_anomaly_label(schema.output.name):
        return f"detects anomalies in {', '.join(names)}"
    if (forecast := forecast_of(schema.output.name)) is None:
        return f"predicts {schema.output.name} from {', '.join(names)}"
    (target, horizon), inputs = forecast, [name for name in names if ":change@-" not in name]
    changes = " and their recent changes" if inputs != names else ""
    steps = "1 step" if horizon == 1 else f"{horizon} steps"
    return f"forecasts {target} {steps} ahead from {', '.join(inputs)}{changes}"


def init_forecaster(schema: Schema, hidden: Sequence[int], seed: int) -> dict[str, Array]:
    """Create an MLP that predicts no change, so that training starts from the last value."""
    tensors = init_mlp([schema.sizes[0], *hidden, 1], seed)
    tensors[f"layers.{len(hidden)}.weight"][:] = 0
    tensors[f"layers.{len(hidden)}.bias"][:] = -schema.output.mean / schema.output.scale
    return {**tensors}


def init_detector(schema: Schema) -> dict[str, Array]:
    """Create the moments of uncorrelated inputs that have the schema's means and scales.

    Raises:
        UsageError: If there are too many inputs for their covariance.
    """
    if (size := schema.sizes[0]) > _MAX_DETECTOR_INPUTS:
        raise UsageError(
            f"anomaly detection takes at most {_MAX_DETECTOR_INPUTS} numbers and categories, got "
            f"{size}; collect fewer inputs"
        )
    identity = np.eye(size, dtype=np.float32)
    return {"layers.0.weight": identity, "layers.0.bias": np.zeros(size, np.float32)}


def compute_anomaly_scores(
    tensors: Mapping[str, Array], x: NDArray[np.float64]
) -> NDArray[np.float64]:
    """Return each encoded row's Mahalanobis distance from a detector's mean, as one column."""
    mean = tensors["layers.0.bias"].astype(np.float64)
    variances, axes = np.linalg.eigh(tensors["layers.0.weight"] - np.outer(mean, mean))
    whitened = (x - mean) @ axes / np.sqrt(np.maximum(variances, 0) + _RIDGE)
    return np.asarray(np.linalg.norm(whitened, axis=1, keepdims=True))
