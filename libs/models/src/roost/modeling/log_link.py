"""The predictions of a model with a log link, such as a count, an amount or a relative risk."""

import math
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from roost.modeling.onnx_writer import ElementType, Graph
from roost.tables import Schema

_SIGNIFICANT_DIGITS: Final = 5


def read_exposures(schema: Schema, x: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the exposure of each encoded row; 1 if the model has no exposure column."""
    if (column := schema.exposure) is None:
        return np.ones(len(x))
    values = x[:, sum(c.width for c in schema.inputs[: schema.inputs.index(column)])]
    return values if column.is_raw else values * column.scale + column.mean


def predict_amounts(
    schema: Schema, x: NDArray[np.float64], scores: NDArray[Any]
) -> NDArray[np.float64]:
    """Return `exposure * exp(score)` for each encoded row; NaN if it overflows (MODEL-140)."""
    with np.errstate(over="ignore", invalid="ignore"):
        amounts = read_exposures(schema, x) * np.exp(scores.astype(np.float64)) + 0.0  # not -0
    return np.asarray(np.where(np.isfinite(amounts), amounts, np.nan))


def count_decimals(amount: float) -> int:
    """Return the decimals that show five significant digits, since amounts span many scales."""
    return max(0, _SIGNIFICANT_DIGITS - 1 - math.floor(math.log10(amount))) if amount > 0 else 0


def add_onnx_amounts(graph: Graph, scores: str, exposures: str | None) -> str:
    """Add the operators of `predict_amounts`, in float64. A negative exposure gives NaN."""
    rates = graph.add_operator("Exp", scores)
    if exposures is None:
        return rates
    zero, nan = (graph.constant(value, ElementType.DOUBLE) for value in (0.0, np.nan))
    is_negative = graph.add_operator("Less", exposures, zero)
    return graph.add_operator(
        "Where", is_negative, nan, graph.add_operator("Mul", rates, exposures)
    )
