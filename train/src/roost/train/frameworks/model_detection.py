"""Detection of a model's library."""

import sys
from collections.abc import Mapping
from typing import Any

import numpy as np
from roost.train.errors import InvalidModelError, UsageError
from roost.train.frameworks.arrays import is_array
from roost.train.frameworks.keras_flax import LayerModel, variables_of
from roost.train.frameworks.mixed import MixedModel
from roost.train.frameworks.model import Model
from roost.train.frameworks.pytorch import TorchModel
from roost.train.frameworks.pytrees import PytreeModel, Rebind, is_tree, named_entries
from roost.train.frameworks.scikit import ScikitModel, is_estimator
from roost.train.frameworks.stateful import is_stateful


def is_torch_module(model: object) -> bool:
    """Return whether a model is a PyTorch module."""
    # Never import PyTorch here: a script that has a module has already imported it.
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(model, torch.nn.Module)


def is_module(model: object) -> bool:
    """Return whether a model is a module of PyTorch, Keras or Flax."""
    return is_torch_module(model) or variables_of(model) is not None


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
    if (mixed := _as_mixed(model, put, keep_frozen=keep_frozen)) is not None:
        return mixed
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


def _as_mixed(model: object, put: Rebind | None, *, keep_frozen: bool) -> Model | None:
    """Return the adapter of a tree that holds modules or stateful objects; otherwise None.

    Stateful objects have no tensors in it, since they stay on the device.
    """
    entries = dict(named_entries(model))
    others = {
        name: value
        for name, value in entries.items()
        if not (is_array(value) or is_tree(value)) and (is_module(value) or is_stateful(value))
    }
    if not others:
        return None
    for name, value in entries.items():
        if isinstance(value, Mapping) and value.keys() == {"state", "param_groups"}:
            raise InvalidModelError(
                f"{name!r} is a copy of an optimizer's state; pass the optimizer itself"
            )
    parts = {
        f"{name}.": as_model(value, keep_frozen=keep_frozen and is_torch_module(value))
        for name, value in others.items()
        if is_module(value)
    }
    return MixedModel({**parts, "": PytreeModel(model, put, others.keys())})


def _as_module(model: Any) -> Any:
    """Return a PyTorch module, wrapping a collection of them such as a GAN's; else None."""
    if is_torch_module(model):
        return model
    if isinstance(model, Mapping) and model and all(map(is_torch_module, model.values())):
        return sys.modules["torch"].nn.ModuleDict(model)
    if isinstance(model, list | tuple) and model and all(map(is_torch_module, model)):
        return sys.modules["torch"].nn.ModuleList(model)
    return None
