"""The context in which one node of a graph is translated."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from roost.modeling.graph_shapes import Node, Shape, resolve
from roost.modeling.onnx_writer import Attribute, ElementType, Graph


@dataclass(frozen=True)
class Step:
    """A node to translate. Methods return the name of a new ONNX value.

    Attributes:
        graph: The ONNX graph under construction.
        batch_size: The name of a vector whose only entry is the batch size.
        node: The node.
        shapes: The shapes of its inputs for a batch of one.
    """

    graph: Graph
    batch_size: str
    node: Node
    shapes: Sequence[Shape]

    def add(self, operator: str, *inputs: Any, **attributes: Attribute) -> str:
        """Add an operator. Inputs other than names become float constants."""
        names = (
            x if isinstance(x, str) else self.graph.constant(x, ElementType.FLOAT) for x in inputs
        )
        return self.graph.add_operator(operator, *names, **attributes)

    def integers(self, values: Any) -> str:
        """Add an integer constant."""
        return self.graph.constant(values, ElementType.INT64)

    def extents(self, values: Sequence[Any]) -> str:
        """Add a vector of integers that may depend on the batch size."""
        fixed = resolve(values, 0)
        per_sample = np.subtract(resolve(values, 1), fixed)
        if not per_sample.any():
            return self.integers(fixed)
        growing = self.add("Mul", self.integers(per_sample), self.batch_size)
        return self.add("Add", self.integers(fixed), growing)

    def reshape(self, x: str, *shape: Any) -> str:
        """Add a reshape. A size of 0 keeps the input's, and one size may be -1."""
        return self.add("Reshape", x, self.extents(shape))


Translation = Callable[..., str]
"""A function of a `Step` and the names of its node's inputs."""
