"""Creating, running and exporting an MLP or a linear model."""

from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray
from roost.modeling.architectures import compute_scores, init_mlp
from roost.modeling.dense_layers import dense_layers
from roost.modeling.onnx_writer import ElementType, Graph
from roost.modeling.runtimes.base import Floats, ModelRuntime
from roost.protocol.round.formats.model import Model, Tensors
from roost.protocol.round.model_types.mlp import MLP
from roost.tables import Schema
from roost.tables.series_rows import forecast_of, is_series_label

_INTERCEPT_ACTIVATION: Final = 3.0
"""Makes the intercept train 1 + 3² times as fast. A larger value makes the mean risk swing."""
_OUTPUT_GAIN: Final = 0.25
"""Slows the earlier layers until the intercept has been fitted."""


class MlpRuntime(ModelRuntime):
    """The operations on dense layers."""

    model_type = MLP

    def init_tensors(self, schema: Schema, hidden: Sequence[int], seed: int) -> Tensors:
        """Create random weights. A forecaster starts by predicting no change (SERIES-010)."""
        inputs, outputs = schema.sizes
        tensors, output = init_mlp([inputs, *hidden, outputs], seed), schema.output
        if forecast_of(output.name) and not output.classes:
            tensors[f"layers.{len(hidden)}.weight"][:] = 0
            tensors[f"layers.{len(hidden)}.bias"][:] = -output.mean / output.scale
        return {**tensors}

    def init_recipe_tensors(self, schema: Schema, hidden: Sequence[int], seed: int) -> Tensors:
        """Create random weights with which a blank category scores like a typical one.

        An input that never varied gets none, because training could not correct them (TABLE-083).
        """
        init = init_risk_mlp if hidden else self.init_tensors
        tensors = {**init(schema, hidden, seed)}
        is_constant = [c.is_unscaled for c in schema.inputs for _ in range(c.width)]
        if not (schema.source or all(is_constant)):
            tensors["layers.0.weight"][:, is_constant] = 0
        return tensors

    def has_recipe(self, schema: Schema) -> bool:
        """Return whether the rows are independent. The guest has settings for a series."""
        return not is_series_label(schema.output.name)

    def layer_sizes(self, model: Model) -> list[int]:
        """Return the widths of the layers, or raise `ScriptModelError` for a script's model."""
        layers = dense_layers(model)
        return [layers[0].inputs, *(layer.outputs for layer in layers)]

    def score_rows(self, model: Model, x: NDArray[np.float64]) -> Floats:
        """Return the last layer's outputs, computed in float32 as on a device."""
        return compute_scores(model.tensors, x.astype(np.float32))

    def add_onnx_scores(self, graph: Graph, inputs: str, model: Model) -> str:
        """Add one `Gemm` per layer, with ReLU between the layers."""
        values = inputs
        for index, layer in enumerate(dense_layers(model)):
            weight, bias = (graph.constant(tensor, ElementType.FLOAT) for tensor in layer)
            activations = graph.add_operator("Relu", values) if index else values
            values = graph.add_operator("Gemm", activations, weight, bias, transB=1)
        return values


def init_risk_mlp(
    schema: Schema, hidden: Sequence[int], seed: int
) -> dict[str, NDArray[np.float32]]:
    """Create an MLP in which each column's one-hot weights have a zero mean.

    A blank category is the all-zero one-hot vector. If the training rows have no blanks, a column's
    weights receive the gradient of the bias, so they absorb part of the intercept, which a blank
    then lacks. For a rare outcome, that multiplies the risk. A constant neuron in the last hidden
    layer therefore fits the intercept before those weights can.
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
