"""Converting boosted trees to ONNX's `TreeEnsembleRegressor`."""

from typing import NamedTuple

import numpy as np
from roost.boosting.model import COLUMN, LEAF, LEFT, MISSING_LEFT, VALUE, TreeModel
from roost.modeling.onnx_writer import Attribute, ElementType, Graph


class _Node(NamedTuple):
    """A node with the names of the operator's `nodes_` attributes."""

    treeids: int
    nodeids: int
    modes: str = "LEAF"
    featureids: int = 0
    values: float = 0.0
    truenodeids: int = 0
    falsenodeids: int = 0
    missing_value_tracks_true: int = 0


def add_category_codes(graph: Graph, one_hot: str, categories: int) -> str:
    """Add the input that `add_trees` expects: a category's index plus 1, or 0 if it is missing."""
    codes = graph.constant(np.arange(1, categories + 1).reshape(-1, 1), ElementType.FLOAT)
    return graph.add_operator("MatMul", one_hot, codes)


def add_trees(graph: Graph, inputs: str, trees: TreeModel, outputs: int) -> str:
    """Add the trees, and return their margins. With two classes, the first one's margin is 0."""
    unused = outputs - len(trees.base)
    converted = [_convert_tree(trees, index) for index in range(len(trees.roots))]
    nodes = [node for tree in converted for node in tree]
    leaves = [node for node in nodes if node.modes == "LEAF"]
    attributes: dict[str, Attribute] = {
        f"nodes_{name}": list(values)
        for name, values in zip(_Node._fields, zip(*nodes, strict=True), strict=True)
    }
    return graph.add_ml_operator(
        "TreeEnsembleRegressor",
        inputs,
        n_targets=outputs,
        base_values=[0.0] * unused + trees.base.tolist(),
        target_treeids=[leaf.treeids for leaf in leaves],
        target_nodeids=[leaf.nodeids for leaf in leaves],
        target_ids=[unused + leaf.treeids % len(trees.base) for leaf in leaves],
        target_weights=[leaf.values for leaf in leaves],
        **attributes,
    )


def _convert_tree(trees: TreeModel, tree: int) -> list[_Node]:
    """List a tree's nodes. A categorical split becomes a chain of comparisons, one per category."""
    first_ids, tests, count = dict[int, int](), dict[int, list[float]](), 0
    pending = [int(trees.roots[tree])]
    while pending:
        node = trees.nodes[index := pending.pop()]
        tests[index] = []
        if node[COLUMN] != LEAF:
            codes = (trees.left_categories(node) + 1).tolist()
            tests[index] = [0.0, *codes] if codes and node[MISSING_LEFT] else codes
            pending += [int(node[LEFT]), int(node[LEFT]) + 1]
        first_ids[index], count = count, count + max(1, len(tests[index]))
    nodes = []
    for index, first in first_ids.items():
        node = trees.nodes[index]
        column, value = int(node[COLUMN]), float(node[VALUE])
        if column == LEAF:
            nodes.append(_Node(tree, first, values=value))
            continue
        left, right = first_ids[int(node[LEFT])], first_ids[int(node[LEFT]) + 1]
        if not (codes := tests[index]):
            missing = int(node[MISSING_LEFT])
            nodes.append(_Node(tree, first, "BRANCH_LT", column, value, left, right, missing))
        for at, code in enumerate(codes, first):
            otherwise = at + 1 if at + 1 < first + len(codes) else right
            nodes.append(_Node(tree, at, "BRANCH_EQ", column, code, left, otherwise))
    return nodes
