"""Creating, running and exporting an MLP or a linear model."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray
from roost.modeling.architectures import compute_scores, init_mlp
from roost.modeling.dense_layers import dense_layers
from roost.modeling.onnx_writer import ElementType, Graph
from roost.modeling.runtimes.base import Floats, ModelRuntime
from roost.protocol.round.formats.model import Model, Tensors
from roost.protocol.round.model_types.mlp import MLP
from roost.tables import Schema
from roost.tables.series_rows import forecast_of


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
