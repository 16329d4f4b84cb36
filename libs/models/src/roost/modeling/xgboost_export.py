"""Exporting boosted trees in XGBoost's JSON model format (MODEL-134)."""

import json
from itertools import accumulate
from typing import Any, Final

import numpy as np
from roost.boosting.model import COLUMN, LEAF, LEFT, MISSING_LEFT, VALUE, TreeModel
from roost.modeling.table_metadata import read_decision_rule, read_schema
from roost.modeling.tree_models import read_trained_trees
from roost.protocol.round.formats.model import Model
from roost.tables import InputColumn

_NO_PARENT: Final = 2**31 - 1
_CERTAIN_LOGIT: Final = -100.0
"""The log-odds of a second class, in a model that has only one."""


def export_xgboost(model: Model) -> bytes:
    """Convert a tree model to a file that `xgboost.Booster` loads. It has no node counts."""
    schema = read_schema(model).for_trees()
    trees, classes = read_trained_trees(model, schema), schema.output.classes
    outputs, count = len(trees.base), len(trees.roots)
    base = [_CERTAIN_LOGIT] if len(classes) == 1 else trees.base.tolist()
    categories = {c.name: _stored_names(c) for c in schema.inputs if c.kind == "words"}
    attributes = {"schema": schema.to_json(), "categories": json.dumps(categories)}
    if rule := read_decision_rule(model):
        attributes = rule.store_in({**attributes, "classes": json.dumps(classes)})
    booster: dict[str, Any] = {
        "gbtree_model_param": {"num_trees": str(count), "num_parallel_tree": "1"},
        "iteration_indptr": list(range(0, count + 1, outputs)),
        "tree_info": [index % outputs for index in range(count)],
        # XGBoost's versions read `base_score` differently, so the first trees carry the base.
        "trees": [_tree(trees, i, base[i] if i < outputs else 0.0) for i in range(count)],
    }
    names = [[*categories.get(column.name, {}).values()] for column in schema.inputs]
    booster["cats"] = _category_encoding(names if categories else [])
    learner = {
        "attributes": attributes,
        "feature_names": [column.name for column in schema.inputs],
        "feature_types": ["c" if c.name in categories else "float" for c in schema.inputs],
        "gradient_booster": {"name": "gbtree", "model": booster},
        "learner_model_param": {
            "base_score": "5E-1" if classes and outputs == 1 else "0E0",
            "num_class": str(outputs if outputs > 1 else 0),
            "num_feature": str(len(schema.inputs)),
            "num_target": "1",
        },
        "objective": _objective(outputs, is_classifier=bool(classes)),
    }
    # XGBoost does not decode `\u` escapes.
    fields = {"learner": learner, "version": [3, 1, 0]}
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode()


def _stored_names(column: InputColumn) -> dict[str, str]:
    """Map each category to an ASCII name, since XGBoost 3.2 truncates other names from pandas.

    A column without categories gets a placeholder, which XGBoost needs.
    """
    return {word: word.encode("unicode_escape").decode() for word in column.words or ("?",)}


def _category_encoding(names_by_column: list[list[str]]) -> dict[str, Any]:
    """Store the categories' names, with which XGBoost 3.1 and later recode a data frame."""
    return {
        "enc": [
            {
                "offsets": [0, *accumulate(map(len, names))] if names else [],
                "values": list("".join(names).encode()),
            }
            for names in names_by_column
        ],
        "feature_segments": [0, *accumulate(map(len, names_by_column))] if names_by_column else [],
        "sorted_idx": [
            index
            for names in names_by_column
            for index in sorted(range(len(names)), key=names.__getitem__)
        ],
    }


def _objective(outputs: int, *, is_classifier: bool) -> dict[str, Any]:
    if outputs > 1:
        return {"name": "multi:softprob", "softmax_multiclass_param": {"num_class": str(outputs)}}
    name = "binary:logistic" if is_classifier else "reg:squarederror"
    return {"name": name, "reg_loss_param": {"scale_pos_weight": "1"}}


def _tree(trees: TreeModel, index: int, offset: float) -> dict[str, Any]:
    """Convert one tree, in breadth-first order, and add `offset` to its leaves."""
    order, parents = [int(trees.roots[index])], [_NO_PARENT]
    rows: list[tuple[int, float, int, int, int, int]] = []
    category_sets: dict[int, list[int]] = {}
    for position, source in enumerate(order):
        node = trees.nodes[source]
        if node[COLUMN] == LEAF:
            rows.append((0, float(np.float32(float(node[VALUE]) + offset)), 0, -1, -1, 0))
            continue
        children, default_left = [int(node[LEFT]), int(node[LEFT]) + 1], int(node[MISSING_LEFT])
        if listed := [int(category) for category in trees.left_categories(node)]:
            category_sets[position] = listed
            # XGBoost sends the listed categories right.
            children, default_left = children[::-1], 1 - default_left
        column, left = int(node[COLUMN]), len(order)
        rows.append((column, float(node[VALUE]), default_left, left, left + 1, int(bool(listed))))
        order.extend(children)
        parents += [position, position]
    keys = "split_indices split_conditions default_left left_children right_children split_type"
    sizes = [len(listed) for listed in category_sets.values()]
    return {
        "id": index,
        **dict(zip(keys.split(), zip(*rows, strict=True), strict=True)),
        "parents": parents,
        **{key: [0.0] * len(rows) for key in ("base_weights", "loss_changes", "sum_hessian")},
        "categories": [category for listed in category_sets.values() for category in listed],
        "categories_nodes": list(category_sets),
        "categories_segments": [0, *accumulate(sizes)][:-1],
        "categories_sizes": sizes,
        "tree_param": {
            "num_nodes": str(len(rows)),
            "num_feature": str(len(trees.importance)),
            "num_deleted": "0",
            "size_leaf_vector": "1",
        },
    }
