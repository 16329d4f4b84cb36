"""Adapters that derive the arguments of a module's `forward` from the graph's only input."""

import inspect
import math
from collections.abc import Callable, Sequence
from typing import Any

import torch
from roost.modeling.packed_inputs import PackedInput
from roost.modeling.torch_graph.operators.shapes import as_integers

Arguments = dict[int | str, torch.Tensor]


def unpack_inputs(module: torch.nn.Module, inputs: Sequence[PackedInput]) -> None:
    """Make a module with several inputs take the rows of `pack_inputs`."""

    def unpack(rows: torch.Tensor) -> Arguments:
        arguments: Arguments = {}
        parts = rows.split([math.prod(part.shape) for part in inputs], dim=1)
        for (key, shape, kind), part in zip(inputs, parts, strict=True):
            x = part.reshape(len(rows), *shape).contiguous()
            arguments[key] = x if kind == "f" else x != 0 if kind == "b" else as_integers(x)
        return arguments

    _adapt_forward(module, unpack)


def pass_attention_mask(module: torch.nn.Module, pad: int) -> bool:
    """Make a module receive its `attention_mask`, and return whether it takes one."""
    base = module.get_base_model() if hasattr(module, "get_base_model") else module  # PEFT
    if "attention_mask" not in inspect.signature(base.forward).parameters:
        return False
    _adapt_forward(module, lambda tokens: {0: tokens, "attention_mask": (tokens != pad).long()})
    return True


def find_pretrained_name(module: torch.nn.Module) -> str | None:
    """Return the name or directory of the one Transformers model in a module; None otherwise."""
    configs = (getattr(part, "config", None) for part in module.modules())
    names = {str(getattr(config, "name_or_path", "")) for config in configs} - {""}
    return names.pop() if len(names) == 1 else None


def _adapt_forward(module: torch.nn.Module, derive: Callable[[torch.Tensor], Arguments]) -> None:
    """Override `forward` in a subclass, since a wrapper would rename the `state_dict`'s keys."""
    base = type(module)

    def forward(self: torch.nn.Module, x: torch.Tensor) -> Any:
        arguments = derive(x).items()
        positional = [value for key, value in arguments if isinstance(key, int)]
        named = {key: value for key, value in arguments if isinstance(key, str)}
        return base.forward(self, *positional, **named)

    members = {"forward": forward, "__module__": base.__module__}
    module.__class__ = type(base.__name__, (base,), members)
