"""The tensors of a tree model, and its predictions."""

from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass, fields
from typing import Any, Final, Self, TypeAlias

import numpy as np
from numpy.typing import NDArray
from roost.boosting.errors import BoostingError

Floats: TypeAlias = NDArray[np.float32]

PREFIX: Final = "trees."
COLUMN, VALUE, LEFT, MISSING_LEFT, START, COUNT = range(6)
"""The fields of a row of `TreeModel.nodes`."""
NODE_FIELDS: Final = 6
LEAF: Final = -1
"""The column of a leaf."""
_TWO_CLASSES: Final = 2


def is_tree_model(tensor_names: Container[str]) -> bool:
    """Return whether a model with these tensors consists of boosted trees."""
    return f"{PREFIX}nodes" in tensor_names


def output_count(classes: int) -> int:
    """Return the number of margins for a label with that many classes; 0 means regression."""
    return classes if classes > _TWO_CLASSES else 1


@dataclass(frozen=True, slots=True, eq=False)
class TreeModel:
    """An ensemble of decision trees. Every array is float32, including those that hold indexes.

    Attributes:
        base: The initial margin of each output.
        roots: The first node of each tree. Tree t adds to output t modulo the number of outputs.
        nodes: One row per node. A leaf adds its VALUE. The children of a split are LEFT and
            LEFT + 1. If COUNT is 0, numbers below VALUE go left; otherwise the COUNT categories
            from START do. A missing value follows MISSING_LEFT.
        categories: The category indexes of all categorical splits, ascending within each split.
        importance: Each input's share of the total gain.
    """

    base: Floats
    roots: Floats
    nodes: Floats
    categories: Floats
    importance: Floats

    @classmethod
    def untrained(cls, inputs: int, outputs: int) -> Self:
        """Return a model whose margins are all 0."""
        nodes = np.zeros((outputs, NODE_FIELDS), np.float32)
        nodes[:, COLUMN] = LEAF
        return cls(
            np.zeros(outputs, np.float32),
            np.arange(outputs, dtype=np.float32),
            nodes,
            np.zeros(1, np.float32),
            np.zeros(inputs, np.float32),
        )

    @classmethod
    def from_tensors(cls, tensors: Mapping[str, NDArray[Any]]) -> Self:
        """Read a model from the tensors of its file.

        Raises:
            BoostingError: If the tensors do not form valid trees.
        """
        names = [PREFIX + field.name for field in fields(cls)]
        if set(tensors) != set(names) or any(tensors[name].dtype != np.float32 for name in names):
            raise BoostingError(f"a tree model must have the float32 tensors {', '.join(names)}")
        model = cls(*(tensors[name] for name in names))
        if not (model._has_valid_shapes() and model._has_valid_indexes()):
            raise BoostingError("the tree model is damaged: its nodes do not form valid trees")
        return model

    def to_tensors(self) -> dict[str, Floats]:
        """Return the tensors of the model's file."""
        return {PREFIX + field.name: getattr(self, field.name) for field in fields(self)}

    def margins(self, x: NDArray[Any]) -> NDArray[np.float64]:
        """Return the margins of shape (rows, outputs).

        Args:
            x: One column per input, with numbers or category indexes, and NaN for missing values.
        """
        margins = np.tile(self.base.astype(np.float64), (len(x), 1))
        for tree, leaf, rows in self.route(x):
            margins[rows, tree % len(self.base)] += self.nodes[leaf, VALUE]
        return margins

    def route(self, x: NDArray[Any]) -> Iterator[tuple[int, int, NDArray[np.intp]]]:
        """Yield a tree, a leaf and the rows of `x` in that leaf. Empty leaves may be omitted."""
        x = np.asarray(x, np.float32)
        for tree, root in enumerate(self.roots):
            pending = [(int(root), np.arange(len(x)))]
            while pending:
                index, rows = pending.pop()
                node = self.nodes[index]
                if node[COLUMN] == LEAF:
                    yield tree, index, rows
                elif len(rows):
                    left = self._goes_left(node, x[rows, int(node[COLUMN])])
                    pending += [(int(node[LEFT]), rows[left]), (int(node[LEFT]) + 1, rows[~left])]

    def left_categories(self, node: Floats) -> Floats:
        """Return the categories that a split sends left; none if it compares numbers."""
        return self.categories[int(node[START]) : int(node[START]) + int(node[COUNT])]

    def _goes_left(self, node: Floats, values: Floats) -> NDArray[np.bool_]:
        left = np.isin(values, self.left_categories(node)) if node[COUNT] else values < node[VALUE]
        return np.where(np.isnan(values), bool(node[MISSING_LEFT]), left)

    def _has_valid_shapes(self) -> bool:
        vectors = self.base, self.roots, self.categories, self.importance
        return (
            all(vector.ndim == 1 and vector.size for vector in vectors)
            and self.nodes.shape[1:] == (NODE_FIELDS,)
            and len(self.roots) % len(self.base) == 0
            and all(np.isfinite(array).all() for array in (*vectors, self.nodes))
        )

    def _has_valid_indexes(self) -> bool:
        """Return whether all indexes are in range, and no node has two parents."""
        is_split = self.nodes[:, COLUMN] != LEAF
        splits = self.nodes[is_split]
        reached = np.concatenate([self.roots, splits[:, LEFT], splits[:, LEFT] + 1])
        return bool(
            _are_indexes(reached, len(self.nodes))
            and len(np.unique(reached)) == len(reached)
            and (splits[:, LEFT] > np.flatnonzero(is_split)).all()
            and _are_indexes(splits[:, COLUMN], len(self.importance))
            and _are_indexes(splits[:, MISSING_LEFT], 2)
            and _are_indexes(splits[:, START:], len(self.categories) + 1)
            and (splits[:, START] + splits[:, COUNT] <= len(self.categories)).all()
        )


def _are_indexes(values: Floats, limit: int) -> bool:
    return bool(((values >= 0) & (values < limit) & (values == np.floor(values))).all())


def untrained_tensors(inputs: int, classes: int) -> Mapping[str, NDArray[Any]]:
    """Return the tensors of an untrained model for these numbers of inputs and classes."""
    return TreeModel.untrained(inputs, output_count(classes)).to_tensors()
