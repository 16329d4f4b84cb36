"""The initial weights of a study's risk model, chosen so that a blank category is neutral.

A blank category is the all-zero one-hot vector. If the training rows have no blanks, a column's
weights receive the gradient of the bias, so they absorb part of the intercept, which a blank then
lacks. For a rare outcome, that multiplies the risk.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray
from roost.client.modeling.architectures import init_mlp
from roost.tables import Schema

_INTERCEPT_ACTIVATION: Final = 3.0
"""Makes the intercept train 1 + 3² times as fast. A larger value makes the mean risk swing."""
_OUTPUT_GAIN: Final = 0.25
"""Slows the earlier layers until the intercept has been fitted."""


def gives_risk(schema: Schema) -> bool:
    """Return whether a model predicts one of two classes."""
    return len(schema.output.classes) == 2  # noqa: PLR2004


def init_risk_mlp(
    schema: Schema, hidden: Sequence[int], seed: int
) -> dict[str, NDArray[np.float32]]:
    """Create a two-class MLP in which each column's one-hot weights have a zero mean.

    A constant neuron in the last hidden layer fits the intercept before those weights can.
    """
    inputs, outputs = schema.sizes
    tensors, start, last = init_mlp([inputs, *hidden, outputs], seed), 0, len(hidden)
    for column in schema.inputs:
        if column.width > 1:
            weights = tensors["layers.0.weight"][:, start : start + column.width]
            weights -= weights.mean(axis=1, keepdims=True)
        start += column.width
    tensors[f"layers.{last - 1}.weight"][0] = 0
    tensors[f"layers.{last - 1}.bias"][0] = _INTERCEPT_ACTIVATION
    tensors[f"layers.{last}.weight"] *= _OUTPUT_GAIN
    if hidden[-1] > 1:  # A lone neuron needs its output weights to receive a gradient.
        tensors[f"layers.{last}.weight"][:, 0] = 0
    return tensors


def require_categories(schema: Schema) -> Schema:
    """Mark the categories of a linear classifier as required, since it has no constant neuron."""
    inputs = (replace(c, required=True) if len(c.words) > 1 else c for c in schema.inputs)
    return replace(schema, inputs=tuple(inputs))
