"""Loading gradient-boosted trees, and their scores and feature importance."""

import numpy as np
from numpy.typing import NDArray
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


def compute_tree_scores(
    trees: TreeModel, schema: Schema, x: NDArray[np.float64]
) -> NDArray[np.float64]:
    """Return what a table's MLP would: a logit per class, or the standardized prediction.

    Args:
        trees: The model.
        schema: Its columns.
        x: The raw inputs, of shape (rows, inputs). A row that is all infinite gets NaN.
    """
    with np.errstate(over="ignore"):
        scores = trees.margins(x)
    output = schema.output
    if not output.classes:
        scores = (scores - output.mean) / output.scale
    elif scores.shape[1] < len(output.classes):
        scores = np.hstack([np.zeros_like(scores), scores])
    scores[np.isinf(x).all(axis=1)] = np.nan
    return scores


def feature_importance(model: Model, schema: Schema) -> dict[str, float]:
    """Return each column's share of the total gain of a tree model's splits, largest first."""
    shares = zip(schema.inputs, read_trees(model, schema).importance.tolist(), strict=True)
    return {column.name: share for column, share in sorted(shares, key=lambda pair: -pair[1])}
