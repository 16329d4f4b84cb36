"""The growth of one tree by one level.

Devices sum only each left child's histograms. The right child's are the parent's minus those.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from roost.boosting.binning import Integers
from roost.boosting.encoding import Encoding
from roost.boosting.settings import BoostingSettings
from roost.boosting.splits import UNBOUNDED, Bounds, Monotonicity, SplitFinder, SplitRules
from roost.boosting.tree import Node, Tree

_MAX_LOG_ODDS_STEP: Final = 10.0
_MAX_LOG_RATE_STEP: Final = 1.0
"""A Newton step overshoots where a leaf has many times its expected claims."""


@dataclass(frozen=True, slots=True)
class GrowingTree:
    """A tree and the histograms that it needs next.

    Attributes:
        nodes: The tree so far.
        pending: The leaves whose histograms the next sum computes: the root, or left children.
        parents: The int32 histograms of those leaves' parents; empty for the root.
        row_hessian: The mean Hessian of a row, known after the root's sum.
        gains: The column and gain of each split.
        bounds: With monotone constraints, the lowest and highest step of each node.
    """

    nodes: Tree = (Node(),)
    pending: tuple[int, ...] = (0,)
    parents: bytes = b""
    row_hessian: float = 0.0
    gains: tuple[tuple[int, float], ...] = ()
    bounds: tuple[Bounds, ...] = ()


@dataclass(frozen=True, slots=True)
class Level:
    """The values that all trees of one sum share.

    Attributes:
        columns: The inputs that the histograms cover.
        rows: The number of training rows.
        variance: A regression's mean squared residual, or its mean deviance; None for classes.
        width: The maximum number of pending leaves per tree afterwards; 0 at the last level.
        dispersion: See `RateScale`; None unless the loss is Poisson or Tweedie.
        directions: Each input's monotone constraint; empty without constraints.
    """

    settings: BoostingSettings
    encoding: Encoding
    finder: SplitFinder
    columns: Sequence[int]
    rows: int
    variance: float | None
    width: int
    dispersion: float | None = None
    directions: Sequence[int] = ()

    @property
    def l2(self) -> float:
        """The penalty that is added to a leaf's Hessian."""
        return self.settings.l2 * (self.dispersion or 1)

    def noise(self, row_hessian: float) -> float:
        """Return the variance of a gradient, per unit of Hessian."""
        if self.variance is None:
            return 1.0
        if self.dispersion is None or not row_hessian:
            return self.variance
        return self.dispersion * min(1, self.variance / row_hessian)  # Large counts vary less.

    def step(self, gradient: float, hessian: float, bounds: Bounds = UNBOUNDED) -> float:
        """Return the limited Newton step for these sums."""
        step = -gradient / (hessian + self.l2) if hessian > 0 else 0.0
        limit = _MAX_LOG_ODDS_STEP if self.variance is None else math.inf
        limit = limit if self.dispersion is None else _MAX_LOG_RATE_STEP
        return min(max(step, -limit, bounds[0]), limit, bounds[1])

    def leaf(self, gradient: float, hessian: float, bounds: Bounds = UNBOUNDED) -> Node:
        """Return the leaf that takes a shrunken step for these sums."""
        step = self.step(gradient, hessian, bounds)
        return Node(round(self.settings.lr * step / self.encoding.margin_unit))


def grow(tree: GrowingTree, histograms: Integers, level: Level) -> GrowingTree:
    """Split a tree's newest leaves, given the pending ones' histograms: (leaves, cells, 2)."""
    units = np.array([level.encoding.gradient_unit, level.encoding.hessian_unit])
    nodes, gains, row_hessian = list(tree.nodes), list(tree.gains), tree.row_hessian
    if tree.pending == (0,):
        sums = level.finder.node_sums(histograms[0] / units)
        nodes[0], row_hessian = level.leaf(*sums), sums[1] / level.rows
    rules = SplitRules(level.settings.min_rows, row_hessian, level.l2, level.noise(row_hessian))
    bounds = list(tree.bounds or [UNBOUNDED] * len(nodes))
    directions = np.array(level.directions)[list(level.columns)] if level.directions else None
    candidates = []
    for index, histogram in _with_siblings(tree, histograms):
        monotonicity = None if directions is None else Monotonicity(directions, bounds[index])
        if (split := level.finder.find(histogram / units, rules, monotonicity)) is None:
            continue
        column, left = level.columns[split.position], len(nodes)
        nodes[index] = Node(0, column, left, split.missing_left, split.cells)
        sides = split.left, split.right
        nodes += (level.leaf(*sums, bounds[index]) for sums in sides)
        if monotonicity is None:
            bounds += UNBOUNDED, UNBOUNDED
        else:
            middle = sum(level.step(*sums, bounds[index]) for sums in sides) / 2
            bounds += monotonicity.divide(split.position, middle)
        gains.append((column, split.gain))
        if max(split.left[1], split.right[1]) >= 2 * rules.min_rows * row_hessian:
            candidates.append((split.gain, left, histogram))
    chosen = sorted(candidates, key=lambda candidate: -candidate[0])[: level.width]
    parents = b"".join(histogram.astype("<i4").tobytes() for _, _, histogram in chosen)
    pending = tuple(left for _, left, _ in chosen)
    stored = tuple(bounds) if level.directions else ()
    return GrowingTree(tuple(nodes), pending, parents, row_hessian, tuple(gains), stored)


def _with_siblings(tree: GrowingTree, histograms: Integers) -> Iterator[tuple[int, Integers]]:
    """Yield each pending leaf and its sibling, with their histograms."""
    yield from zip(tree.pending, histograms, strict=True)
    if tree.parents:
        siblings = np.frombuffer(tree.parents, "<i4").reshape(histograms.shape) - histograms
        yield from zip((left + 1 for left in tree.pending), siblings, strict=True)
