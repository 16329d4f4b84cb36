"""The result of converting a PyTorch module."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import numpy as np
    import torch
    from numpy.typing import NDArray

CLASS_LOSSES = ("cross_entropy", "nll")
LOSSES = (*CLASS_LOSSES, "mse", "l1", "bce", "bce_with_logits")


@dataclass(frozen=True)
class ConvertedModel:
    """A graph, and the tensors that it refers to."""

    graph: str
    """The graph as compact JSON."""
    tensors: dict[str, NDArray[np.float32]]
    """The floating-point entries of the `state_dict`. Tied weights have only their first name."""
    trained: tuple[str, ...]
    """The names of the tensors that receive a gradient."""
    statistics: tuple[str, ...]
    """The names of the running means and variances. All remaining tensors never change."""
    output_shape: tuple[int, ...]
    """The shape of one sample's output."""
    output_axes: tuple[int, ...]
    """The permutation of the module's output that puts the batch first and the classes last."""
    output_count: int = 1
    """The number of values that the module returns. The graph computes only the first."""

    def arrange_output(self, output: Any) -> torch.Tensor:
        """Return the module's output in the graph's layout: (batch, *output_shape)."""
        while isinstance(output, (tuple, list, dict)):
            output = next(iter(output.values() if isinstance(output, dict) else output))
        arranged: torch.Tensor = output.permute(self.output_axes).reshape(-1, *self.output_shape)
        return arranged

    def graph_without_dropout(self) -> str:
        """Return the graph with each dropout probability set to 0, to compare it with PyTorch."""
        graph = json.loads(self.graph)
        for node in graph["nodes"]:
            if node["op"] == "dropout":
                node["p"] = 0
        return json.dumps(graph, separators=(",", ":"))
