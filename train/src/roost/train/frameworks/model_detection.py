"""Detection of a model's library."""

import sys
from collections.abc import Mapping
from typing import Any

import numpy as np
from roost.train.errors import InvalidModelError, UsageError
from roost.train.frameworks.keras_flax import LayerModel, variables_of
from roost.train.frameworks.model import Model
from roost.train.frameworks.pytorch import TorchModel
from roost.train.frameworks.pytrees import PytreeModel, Rebind, is_tree
from roost.train.frameworks.scikit import ScikitModel, is_estimator


def is_torch_module(model: object) -> bool:
    """Return whether a model is a PyTorch module."""
    # Never import PyTorch here: a script that has a module has already imported it.
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(model, torch.nn.Module)


def as_model(model: object, *, keep_frozen: bool = False, put: Rebind | None = None) -> Model:
    """Wrap a script's model in the ``Model`` adapter for its library.

    Args:
        model: The script's model.
        keep_frozen: Whether its frozen parameters stay on the device.
        put: Gives the script a replacement object if the model is immutable.

    Raises:
        InvalidModelError: If it has no parameters that can be averaged.
        UsageError: If ``keep_frozen`` is set for a model that is not a PyTorch module.
    """
    if (module := _as_module(model)) is not None:
        return TorchModel(sys.modules["torch"], module, keep_frozen=keep_frozen)
    if keep_frozen:
        raise UsageError(
            f"keep_frozen requires a PyTorch module, got {type(model).__name__}; "
            'list the device-local tensors instead, as in keep="body.*"'
        )
    if is_estimator(model):
        return ScikitModel(model)
    if (layers := variables_of(model)) is not None:
        return LayerModel(layers)
    if is_tree(model):
        return PytreeModel(model, put)
    if isinstance(model, np.ndarray):
        raise InvalidModelError(
            "cannot use a bare array as a model; put it in a dictionary, as in "
            '`params = {"w": w}`, pass that to the round, and train `params["w"]`'
        )
    raise InvalidModelError(
        f"a {type(model).__name__} has no parameters that can be averaged; pass a PyTorch, Keras "
        "or Flax module, arrays in a dictionary, list or tuple, or a scikit-learn linear model or "
        "MLP"
    )


def _as_module(model: Any) -> Any:
    """Return a PyTorch module, wrapping a collection of them such as a GAN's; else None."""
    if is_torch_module(model):
        return model
    if isinstance(model, Mapping) and model and all(map(is_torch_module, model.values())):
        return sys.modules["torch"].nn.ModuleDict(model)
    if isinstance(model, list | tuple) and model and all(map(is_torch_module, model)):
        return sys.modules["torch"].nn.ModuleList(model)
    return None
