"""Derivation of a graph for any batch size from its versions for two batch sizes."""

from typing import Any

from roost.chassis.user_errors import UsageError
from roost.modeling.torch_graph.builder import GraphBuilder, Node

BATCH_SIZES = (2, 3)
"""Consecutive, and above 1, because PyTorch treats axes of size 1 specially."""

_EXTENTS = ("shape", "strides", "offset")


def _extent(small: Any, large: Any) -> Any:
    """Express a size as `fixed` or `[fixed, per_sample]`, or raise ValueError."""
    if isinstance(small, list):
        return [_extent(*pair) for pair in zip(small, large, strict=True)]
    per_sample = large - small
    fixed = small - per_sample * BATCH_SIZES[0]
    if per_sample < 0 or fixed < 0:
        raise ValueError
    return [fixed, per_sample] if per_sample else fixed


def _generalize(small: Node, large: Node) -> Node:
    extents = {key: _extent(small[key], large.get(key, [])) for key in _EXTENTS if key in small}
    if small | extents != large | extents:
        raise ValueError
    return small | extents


def _ancestors(nodes: list[Node], output: int) -> list[int]:
    used = {0, output}
    for index in range(output, 0, -1):
        if index in used:
            used.update(nodes[index].get("in", []))
    return sorted(used)


def _pruned(builder: GraphBuilder, output: int) -> list[tuple[Node, str]]:
    """Return the nodes that `output` needs, renumbered, each with its origin."""
    numbers = {old: new for new, old in enumerate(_ancestors(builder.nodes, output))}
    result = []
    for old in numbers:
        node = builder.nodes[old]
        inputs = {"in": [numbers[i] for i in node["in"]]} if "in" in node else {}
        result.append((node | inputs, builder.origins[old]))
    return result


def merge(small: tuple[GraphBuilder, int], large: tuple[GraphBuilder, int]) -> list[Node]:
    """Return the nodes for any batch size, given each size's builder and output node.

    Raises:
        UsageError: If more than shapes depends on the batch size.
    """
    nodes, origin = [], "the model"
    try:
        for (node, origin), (other, _) in zip(_pruned(*small), _pruned(*large), strict=True):  # noqa: B007 - for the error
            nodes.append(_generalize(node, other))
    except (ValueError, TypeError):
        raise UsageError(
            f"cannot convert {origin}: it depends on the batch size in a way that the graph cannot "
            "express; use the batch size only in shapes, and keep it on the input's first axis"
        ) from None
    return nodes
