"""Loading gradient-boosted trees."""

import numpy as np
from roost.boosting.errors import BoostingError
from roost.boosting.model import COLUMN, COUNT, LEAF, START, VALUE, TreeModel, output_count
from roost.chassis.user_errors import RoostError, UsageError
from roost.protocol.round.formats.model import Model
from roost.tables import Schema


def read_trees(model: Model, schema: Schema) -> TreeModel:
    """Return a model's trees.

    Raises:
        RoostError: If they are invalid, or do not fit the schema.
    """
    try:
        trees = TreeModel.from_tensors(model.tensors)
    except BoostingError as error:
        raise RoostError(f"{error}; publish the model again") from error
    sizes = len(schema.inputs), output_count(len(schema.output.classes))
    if (len(trees.importance), len(trees.base)) != sizes or not _knows_categories(schema, trees):
        raise RoostError("the model's trees do not fit its columns; publish the model again")
    return trees


def read_trained_trees(model: Model, schema: Schema) -> TreeModel:
    """Return a model's trees for predictions or an export (MODEL-134).

    Raises:
        RoostError: If they are invalid, or do not fit the schema.
        UsageError: If they are untrained, like version 0 or a version that adds a class.
    """
    trees = read_trees(model, schema)
    if trees.base.any() or trees.nodes[:, VALUE].any():
        return trees
    fix = "fit them with `roost experiment start`"
    if (parent := model.metadata.get("parent")) is not None:
        fix = f"use version {parent}, or {fix}"
    raise UsageError(f"this version's boosted trees are untrained; {fix}")


def _knows_categories(schema: Schema, trees: TreeModel) -> bool:
    """Return whether the last category of every categorical split exists in its column."""
    splits = trees.nodes[(trees.nodes[:, COLUMN] != LEAF) & (trees.nodes[:, COUNT] > 0)].astype(int)
    counts = np.array([len(column.words) for column in schema.inputs])
    last = trees.categories[splits[:, START] + splits[:, COUNT] - 1]
    return bool((last < counts[splits[:, COLUMN]]).all())
