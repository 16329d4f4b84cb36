"""The covers and gains of boosted trees, counted in a local background table (MODEL-135)."""

from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray
from roost.boosting.model import COLUMN, LEAF, LEFT, VALUE, TreeModel
from roost.chassis.user_errors import UsageError
from roost.modeling.export_options import Background
from roost.protocol.round.formats.model import Model
from roost.tables import Schema
from roost.tables.prediction_input import open_prediction_input
from roost.wire.notes import NoteLike

_EMPTY_COVER: Final = 1e-6
"""The cover of a leaf without rows. It must be positive, because SHAP divides by covers."""


class NodeStatistics(NamedTuple):
    """The statistics of each of a model's nodes.

    Attributes:
        covers: The number of rows that reach the node.
        means: The mean output of the node's tree in those rows.
        gains: The sum of squares of that output that the node's split explains; 0 for a leaf.
    """

    covers: NDArray[np.float64]
    means: NDArray[np.float64]
    gains: NDArray[np.float64]


def read_background(
    model: Model, schema: Schema, background: Background, notes: list[NoteLike]
) -> NDArray[np.float64]:
    """Return a background's rows as the model's inputs. It needs no label and no exposure.

    Raises:
        TableError: If the file is not a table, or lacks one of the model's inputs.
        UsageError: If the model cannot predict any of its rows.
    """
    features = schema.without_exposure()
    with open_prediction_input(
        background.file, features, model.metadata, background.options, background.mapping, {}
    ) as table:
        blocks = [np.array(block).T for block in table.blocks]
    notes += table.notes
    x: NDArray[np.float64] = np.concatenate([np.empty((0, len(features.inputs))), *blocks])
    x = x[~np.isinf(x).all(axis=1)]
    if not len(x):
        problem = "the background has no row that the model can predict"
        raise UsageError("\n".join([problem, *map(str, table.notes)]))
    if schema.exposure is None:
        return x
    return np.insert(x, schema.inputs.index(schema.exposure), np.nan, axis=1)


def measure_nodes(trees: TreeModel, x: NDArray[np.float64]) -> NodeStatistics:
    """Return the statistics of the trees' nodes, given the encoded rows of a background."""
    covers, gains = np.full(len(trees.nodes), _EMPTY_COVER), np.zeros(len(trees.nodes))
    means = trees.nodes[:, VALUE].astype(np.float64)
    for _, leaf, rows in trees.route(x):
        covers[leaf] = len(rows) or _EMPTY_COVER
    for index in np.flatnonzero(trees.nodes[:, COLUMN] != LEAF)[::-1]:  # Children come later.
        children = slice(left := int(trees.nodes[index, LEFT]), left + 2)
        covers[index] = covers[children].sum()
        means[index] = covers[children] @ means[children] / covers[index]
        gains[index] = covers[children] @ (means[children] - means[index]) ** 2
    return NodeStatistics(covers, means, gains)
