"""Shape inference for a valid graph (specs/graph.md)."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import numpy as np

Node = Mapping[str, Any]
Shape = tuple[int, ...]

POOLS: Final = ("max_pool", "avg_pool", "adaptive_max_pool", "adaptive_avg_pool")
RECURRENT: Final = ("lstm", "gru", "rnn_tanh", "rnn_relu")


def _with_axis(node: Node, shape: Shape, *sizes: int) -> Shape:
    return (*shape[: node["axis"]], *sizes, *shape[node["axis"] + 1 :])


# Each takes the node and the shapes of its inputs.
_RULES: Final[Mapping[str, Callable[[Node, Sequence[Shape]], Shape]]] = {
    "cat": lambda node, x: _with_axis(node, x[0], sum(part[node["axis"]] for part in x)),
    "lookup": lambda node, x: _with_axis(node, x[0], *x[1]),
    "linear": lambda _, x: (*x[0][:-1], x[1][0]),
    "matmul": lambda _, x: (*x[0][:-1], x[1][-1]),
    **dict.fromkeys(("conv", "conv_transpose"), lambda node, x: (x[0][0], *x[2], *node["size"])),
    **dict.fromkeys(POOLS, lambda node, x: (*x[0][:-2], *node["size"])),
    **dict.fromkeys(("batch_norm", "group_norm"), lambda _, x: x[0]),
    **dict.fromkeys(RECURRENT, lambda _, x: (len(x[3:]), x[0][0], *x[3])),
    **dict.fromkeys(("sum", "mean", "max"), lambda node, x: _with_axis(node, x[0], 1)),
}


def resolve(extents: Sequence[Any], batch_size: int) -> Shape:
    """Return the values of integers that may depend on the batch size (GRAPH-004)."""
    return tuple(x if isinstance(x, int) else x[0] + x[1] * batch_size for x in extents)


def infer_shapes(nodes: Sequence[Node], tensors: Mapping[str, Any], batch_size: int) -> list[Shape]:
    """Return the shape of each node's result."""
    shapes: list[Shape] = []
    for node in nodes:
        inputs = [shapes[index] for index in node.get("in", ())]
        if "shape" in node:
            shapes.append(resolve(node["shape"], batch_size))
        elif node["op"] == "tensor":
            shapes.append(tensors[node["name"]].shape)
        elif node["op"] in _RULES:
            shapes.append(_RULES[node["op"]](node, inputs))
        else:
            shapes.append(np.broadcast_shapes(*inputs))
    return shapes
