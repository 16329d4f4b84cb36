"""The table of supported operators."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import torch
from roost.modeling.torch_graph.builder import GraphBuilder, UnsupportedError


@dataclass(frozen=True)
class Call:
    """One call of an ATen operator. Arguments are available by position and by name."""

    name: str
    """The operator's name, without the overload or an in-place suffix."""
    arguments: dict[str, Any]
    """All arguments in the order of the operator's schema, including the defaults."""
    dtypes: dict[str, torch.dtype]
    """The type of each tensor argument in PyTorch. In the graph, everything is float32."""
    result: Any
    """The result as a tensor without data, or several."""
    replay: Callable[[Any], Any]
    """Calls the operator with another first argument."""

    def __getitem__(self, key: int | str) -> Any:
        return self.arguments[key] if isinstance(key, str) else [*self.arguments.values()][key]

    def get(self, name: str, default: Any = None) -> Any:
        """Return an argument, or `default` if it is None or this overload does not have it."""
        return default if self.arguments.get(name) is None else self.arguments[name]

    @property
    def shape(self) -> tuple[int, ...]:
        """The shape of the result, or of the first one."""
        return tuple(
            (self.result[0] if isinstance(self.result, (tuple, list)) else self.result).shape
        )


Lowering = Callable[[GraphBuilder, Call], Any]

LOWERINGS: dict[str, Lowering] = {}


def lowers(*names: str) -> Callable[[Lowering], Lowering]:
    """Register the decorated function for the named operators."""

    def register(lowering: Lowering) -> Lowering:
        LOWERINGS.update(dict.fromkeys(names, lowering))
        return lowering

    return register


def require(condition: object, limitation: str) -> None:
    """Raise `UnsupportedError` with `limitation` unless `condition` holds."""
    if not condition:
        raise UnsupportedError(limitation)
