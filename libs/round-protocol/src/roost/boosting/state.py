"""The state of a fit between two sums, and the query that it needs next."""

import hashlib
import json
from dataclasses import asdict, dataclass, field
from functools import lru_cache
from typing import Any

from roost.boosting.binning import Distribution, Integers
from roost.boosting.encoding import Encoding, columns_per_tree, count_cells
from roost.boosting.growth import GrowingTree
from roost.boosting.layout import TableLayout
from roost.boosting.model import TreeModel
from roost.boosting.rates import RateScale
from roost.boosting.settings import BoostingSettings
from roost.boosting.totals import HEADER_LENGTH, Header
from roost.boosting.tree import build_model, decode_tree, encode_tree

_DEPTH, _SPARSE_DEPTH = 7, 3


@dataclass(frozen=True, slots=True)
class FitProgress:
    """The progress of a fit. Trees are counted per output.

    Attributes:
        best_trees: The trees up to the lowest held-out loss, which the model keeps.
        skipped_rows: The rows whose class the model lacks, or whose exposure is not positive.
        training_loss: The mean log loss, squared error or deviance of the trees so far or, at the
            end, of those that the model keeps; None before the first.
        held_out_loss: The same for the held-out rows; None if there are none.
        stopped_early: Whether the fit has ended with fewer than `max_trees` trees.
        is_single_class: Whether all training rows have the same class.
    """

    sums: int
    trees: int
    max_trees: int
    best_trees: int
    training_rows: int
    held_out_rows: int
    skipped_rows: int
    training_loss: float | None
    held_out_loss: float | None
    stopped_early: bool
    is_single_class: bool = False


@dataclass(frozen=True, slots=True)
class Fit:
    """A fit of boosted trees. It first counts rows to choose the bins, and then sums gradients.

    Attributes:
        schema_json: The model's schema.
        sums: The number of totals that were applied.
        header: The header of the latest total.
        distributions: While counting: those of the inputs, and then that of the label.
        encoding: None while counting.
        trees: The finished trees, encoded, in groups of one per output.
        growing: Each output's current tree.
        depth: The number of levels that the current trees have received.
        losses: The training and held-out loss before the first trees, and after each group.
        gains: The total gain of each input in the finished trees.
        best_trees: The number of groups that the model keeps.
        best_gains: The gains of those groups.
        is_single_class: Whether all training rows have the same class, once they are counted.
        directions: Each input's monotone constraint on the margin; empty without constraints.
        rate_scale: The scale of a Poisson or Tweedie fit, once its rows are counted; or None.
    """

    fit_id: str
    schema_json: str
    layout: TableLayout
    settings: BoostingSettings
    sums: int = 0
    header: Header = field(default_factory=Header)
    distributions: tuple[Distribution, ...] = ()
    encoding: Encoding | None = None
    trees: tuple[str, ...] = ()
    growing: tuple[GrowingTree, ...] = ()
    depth: int = 0
    losses: tuple[tuple[float, float | None], ...] = ()
    gains: tuple[float, ...] = ()
    best_trees: int = 0
    best_gains: tuple[float, ...] = ()
    is_done: bool = False
    is_single_class: bool = False
    directions: tuple[int, ...] = ()
    rate_scale: RateScale | None = None

    @property
    def tree_count(self) -> int:
        """The number of finished trees per output."""
        return len(self.trees) // self.layout.outputs

    @property
    def max_depth(self) -> int:
        """The maximum depth of a tree. Deep trees would fit the noise of rare claims."""
        is_sparse = self.rate_scale is not None and self.rate_scale.is_sparse
        return self.settings.depth or (_SPARSE_DEPTH if is_sparse else _DEPTH)

    @property
    def progress(self) -> FitProgress:
        """The figures to report."""
        header, limit = self.header, self.settings.trees
        index = self.best_trees if self.is_done else -1
        training_loss, held_out_loss = self.losses[index] if self.losses else (None, None)
        return FitProgress(
            self.sums,
            self.tree_count,
            limit,
            self.best_trees,
            header.training_rows,
            header.held_out_rows,
            header.skipped_rows,
            training_loss,
            held_out_loss,
            stopped_early=self.is_done and self.tree_count < limit,
            is_single_class=self.is_single_class,
        )

    @property
    def columns(self) -> list[int]:
        """The inputs that the current trees may split on."""
        inputs = [at for at in range(len(self.layout.categories)) if at != self.layout.exposure]
        prefix = f"{self.settings.seed} {self.tree_count}"
        shuffled = sorted(inputs, key=lambda column: _sha256(f"{prefix} {column}"))
        return sorted(shuffled[: columns_per_tree(len(inputs))])

    @property
    def count_edges(self) -> list[tuple[float, ...]]:
        """The edges that the next sum counts: those of each input, and then of the label."""
        kinds = *self.layout.categories, self.layout.classes or None
        return [
            distribution.next_edges() if categories is None else ()
            for distribution, categories in zip(self.distributions, kinds, strict=True)
        ]

    @property
    def cell_counts(self) -> Integers:
        """The number of cells of each of `columns`."""
        assert self.encoding is not None
        return count_cells(self.layout, self.encoding.edges)[self.columns]

    @property
    def total_length(self) -> int:
        """The number of int32 values in the next total."""
        if self.encoding is None:
            *edges, label_edges = self.count_edges
            label = self.layout.classes or len(label_edges) + 1
            return HEADER_LENGTH + int(count_cells(self.layout, edges).sum()) + label
        nodes = sum(len(tree.pending) for tree in self.growing)
        return HEADER_LENGTH + nodes * int(self.cell_counts.sum()) * 2

    def query(self, full: bool = False) -> str:
        """Return the statistics guest's next query. A `full` one does not rely on its cache."""
        query: dict[str, Any] = {"v": 1, "data": self.settings.dataset, "op": "trees"}
        holdout = self.settings.holdout
        if self.encoding is None:
            *edges, label_edges = self.count_edges
            label = {} if self.layout.classes else {"label_edges": label_edges}
            setup = _format_setup(self.fit_id, self.schema_json, holdout, edges=edges, **label)
            return _to_json(query | {"step": "counts", "setup": setup})
        setup = _format_gradient_setup(self.fit_id, self.schema_json, holdout, self.encoding)
        query["step"] = "gradients"
        if full or not self.losses:
            query |= {"setup": setup, "trees": self.trees}
        else:
            cached = len(self.trees) - (0 if self.depth else self.layout.outputs)
            digest = _sha256(setup)
            for tree in self.trees[:cached]:
                digest = _sha256(digest + tree)
            query |= {"after": digest, "trees": self.trees[cached:]}
        query["growing"] = [encode_tree(tree.nodes) for tree in self.growing]
        query["nodes"] = [
            (output, node) for output, tree in enumerate(self.growing) for node in tree.pending
        ]
        return _to_json(query | {"columns": self.columns, "loss": not self.depth})

    def model(self) -> TreeModel:
        """Return the trees up to the lowest held-out loss. The bins must have been chosen."""
        assert self.encoding is not None
        trees = [decode_tree(text) for text in self.trees[: self.best_trees * self.layout.outputs]]
        return build_model(trees, self.layout, self.encoding, self.best_gains)


def _format_setup(fit_id: str, schema_json: str, holdout: float | None, **fields: Any) -> str:
    share = {} if holdout is None else {"holdout": holdout}
    return _to_json({"fit": fit_id, "schema": json.loads(schema_json), **share, **fields})


@lru_cache(maxsize=4)
def _format_gradient_setup(
    fit_id: str, schema_json: str, holdout: float | None, encoding: Encoding
) -> str:
    """Return the setup that all of a fit's gradient queries share, with thousands of edges."""
    return _format_setup(fit_id, schema_json, holdout, **asdict(encoding))


def _to_json(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def _sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
