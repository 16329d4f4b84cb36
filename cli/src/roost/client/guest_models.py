"""Which models Roost's own training guest can train."""

import re
from collections.abc import Mapping
from itertools import pairwise
from typing import Any, Final, NamedTuple

import numpy as np
from roost.client.connection import Wire
from roost.client.errors import RoostError, UsageProblem
from roost.client.retained import model_index
from roost.protocol.round.model import Model, ModelForm, parse_model
from roost.protocol.round.tensorfile import Array

_OF_GUEST: Final = re.compile(r"layers\.\d+\.(weight|bias)")
_FETCH_S: Final = 60.0


class Layer(NamedTuple):
    """A dense layer; ReLU lies between it and the next.

    Attributes:
        weight: (outputs, inputs).
        bias: (outputs,).
    """

    weight: Array
    bias: Array

    @property
    def inputs(self) -> int:
        """How many numbers it takes."""
        return int(self.weight.shape[1])

    @property
    def outputs(self) -> int:
        """How many it gives."""
        return int(self.weight.shape[0])


def layers_of(model: Model) -> list[Layer]:
    """Return the layers of a linear model, or of one that says that it is a perceptron.

    A script may call its tensors alike, and have something else between the layers.

    Raises:
        RoostError: it is neither.
    """
    tensors, layers = model.tensors, []
    if model.form is ModelForm.JSON and set(tensors) == {"w", "b"}:
        layers = [Layer(np.atleast_2d(tensors["w"]), np.atleast_1d(tensors["b"]))]
    elif model.metadata.get("architecture") == "mlp":
        names = [(f"layers.{n}.weight", f"layers.{n}.bias") for n in range(len(tensors) // 2)]
        if {name for pair in names for name in pair} == set(tensors):
            layers = [Layer(tensors[weight], tensors[bias]) for weight, bias in names]
    are_whole = all(
        each.weight.shape[:-1] == each.bias.shape == (each.bias.size,) for each in layers
    )
    if not (layers and are_whole and all(a.outputs == b.inputs for a, b in pairwise(layers))):
        raise RoostError(
            "this is neither a linear model nor one whose architecture is mlp, so only its script "
            "knows the network: download the safetensors file, and load it there"
        )
    return layers


def refuse_scripts_model(wire: Wire, model_uri: str) -> Mapping[str, Any] | None:
    """Check that the guest can train a model, going by what its tensors are called.

    One that no index lists is let pass: the coordinator says what there is.

    Returns:
        What the model's file says beside its tensors; None if it was not fetched.

    Raises:
        UsageProblem: it cannot.
    """
    index = model_index(wire)
    version = index.find(model_uri) if index else None
    if version is None or version.architecture == "mlp" or version.form != ModelForm.SAFETENSORS:
        return None
    model = parse_model(wire.fetch(version.topic, _FETCH_S))
    foreign = next((each for each in model.tensors if not _OF_GUEST.fullmatch(each)), None)
    if foreign is not None:
        raise UsageProblem(
            f"{version.topic} is a script's model (it has a tensor {foreign!r}), which Roost's "
            "training guest cannot train: name another --model, or go on with the script, with "
            "--program NAME"
        )
    return model.metadata
