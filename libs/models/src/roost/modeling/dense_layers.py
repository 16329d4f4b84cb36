"""The dense layers of a linear model or an MLP."""

from itertools import pairwise
from typing import NamedTuple

import numpy as np
from roost.chassis.user_errors import RoostError
from roost.protocol.round.formats.model import Model, ModelFormat
from roost.protocol.round.formats.tensorfile import Array
from roost.protocol.round.model_types.mlp import MLP


class ScriptModelError(RoostError):
    """A model has only parameters, so it cannot be run or exported without its training script."""

    @classmethod
    def for_model(cls, reference: str = "NAME") -> "ScriptModelError":
        """Create the error, with the command that downloads the model `reference`."""
        return cls(
            "only its training script defines this model's architecture, so Roost cannot run or "
            f"export it: download its parameters with `roost model pull {reference} -o "
            "model.safetensors`, and load them in that script with `fl.load(model, "
            '"model.safetensors")`'
        )


class Layer(NamedTuple):
    """A dense layer, followed by ReLU unless it is the last.

    Attributes:
        weight: The weights, of shape (outputs, inputs).
        bias: The biases, of shape (outputs,).
    """

    weight: Array
    bias: Array

    @property
    def inputs(self) -> int:
        """The number of inputs."""
        return int(self.weight.shape[1])

    @property
    def outputs(self) -> int:
        """The number of outputs."""
        return int(self.weight.shape[0])


def dense_layers(model: Model) -> list[Layer]:
    """Return the layers of a linear model, or of a model whose metadata declares it an MLP.

    Tensor names are not enough: a script may use the same names with other activations.

    Raises:
        ScriptModelError: If the model is neither.
    """
    tensors, layers = model.tensors, []
    if model.form is ModelFormat.JSON and set(tensors) == {"w", "b"}:
        layers = [Layer(np.atleast_2d(tensors["w"]), np.atleast_1d(tensors["b"]))]
    elif model.metadata.get("architecture") == MLP.name:
        names = [(f"layers.{n}.weight", f"layers.{n}.bias") for n in range(len(tensors) // 2)]
        if {name for pair in names for name in pair} == set(tensors):
            layers = [Layer(tensors[weight], tensors[bias]) for weight, bias in names]
    shapes_match = all(
        layer.weight.shape[:-1] == layer.bias.shape == (layer.bias.size,) for layer in layers
    )
    if not (layers and shapes_match and all(a.outputs == b.inputs for a, b in pairwise(layers))):
        raise ScriptModelError.for_model()
    return layers
