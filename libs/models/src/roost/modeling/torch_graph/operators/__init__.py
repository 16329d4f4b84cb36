"""Lowerings from PyTorch's ATen operators to graph nodes, with one module per family."""

from roost.modeling.torch_graph.operators import elementwise, layers, reductions, sequences, shapes
from roost.modeling.torch_graph.operators.registry import LOWERINGS, Call

__all__ = ["LOWERINGS", "Call", "elementwise", "layers", "reductions", "sequences", "shapes"]
