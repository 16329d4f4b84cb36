"""Creating and running an anomaly detector for a collected series (SERIES-020)."""

from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray
from roost.chassis.user_errors import RoostError, UsageError
from roost.modeling.runtimes.base import Floats, ModelRuntime
from roost.modeling.table_metadata import read_schema
from roost.protocol.round.formats.model import Model, Tensors
from roost.protocol.round.model_types.detector import DETECTOR
from roost.tables import Schema
from roost.tables.rescaling import find_constant_inputs
from roost.tables.series_rows import is_anomaly_label

_MAX_INPUTS: Final = 500
_RIDGE: Final = 1e-3
"""The variance that is added to each scaled input, as in the guest's `gaussian.c`."""


class DetectorRuntime(ModelRuntime):
    """The operations on a Gaussian, whose one layer holds its mean and second moments."""

    model_type = DETECTOR

    def claims(self, schema: Schema) -> bool:
        """Return whether a table was collected for anomaly detection."""
        return is_anomaly_label(schema.output.name)

    def init_tensors(self, schema: Schema, hidden: Sequence[int], seed: int) -> Tensors:
        """Create the moments of uncorrelated inputs that have the schema's means and scales."""
        if (size := schema.sizes[0]) > _MAX_INPUTS:
            raise UsageError(
                f"anomaly detection takes at most {_MAX_INPUTS} numbers and categories, got "
                f"{size}; collect fewer inputs"
            )
        identity = np.eye(size, dtype=np.float32)
        return {"layers.0.weight": identity, "layers.0.bias": np.zeros(size, np.float32)}

    def layer_sizes(self, model: Model) -> list[int]:
        """Raise `RoostError`, naming the commands that run a detector."""
        raise RoostError(
            "an anomaly detector has no network: run it with `roost model predict` or "
            "`roost model serve`"
        )

    def score_rows(self, model: Model, x: NDArray[np.float64]) -> Floats:
        """Return each row's standardized Mahalanobis distance from the mean, as one column.

        Inputs that never varied are left out (SERIES-025).
        """
        mean, output = model.tensors["layers.0.bias"].astype(np.float64), read_schema(model).output
        covariance = model.tensors["layers.0.weight"] - np.outer(mean, mean)
        varied = ~find_constant_inputs(mean, covariance)
        variances, axes = np.linalg.eigh(covariance[np.ix_(varied, varied)])
        whitened = (x - mean)[:, varied] @ axes / np.sqrt(np.maximum(variances, 0) + _RIDGE)
        distances = np.linalg.norm(whitened, axis=1, keepdims=True)
        return np.asarray((distances - output.mean) / output.scale)
