"""The best split of a node, from its histograms of gradients and Hessians."""

import math
from dataclasses import dataclass
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray
from roost.boosting.binning import Integers

_CATEGORY_SMOOTHING_ROWS: Final = 10
"""Shrinks a rare category's mean gradient towards that of its node."""
_GAIN_PER_CATEGORY: Final = 0.5
"""About the gain that each category adds by chance alone, in units of the noise's variance."""
_MIN_GAIN: Final = 1e-6

Bounds: TypeAlias = tuple[float, float]
"""The lowest and the highest Newton step of a node and of all leaves below it."""
UNBOUNDED: Final[Bounds] = (-math.inf, math.inf)


@dataclass(frozen=True, slots=True)
class Monotonicity:
    """The monotone constraints at a node (BOOST-011).

    Attributes:
        directions: For each of the histograms' columns, 1 if steps must rise, -1 if fall, or 0.
        bounds: The steps that the splits above the node allow.
    """

    directions: Integers
    bounds: Bounds

    def divide(self, position: int, middle: float) -> tuple[Bounds, Bounds]:
        """Return the bounds of a split's left and right child, given the mean of their steps."""
        if not (direction := self.directions[position]):
            return self.bounds, self.bounds
        lower, upper = (self.bounds[0], middle), (middle, self.bounds[1])
        return (lower, upper) if direction > 0 else (upper, lower)


@dataclass(frozen=True, slots=True)
class SplitRules:
    """The regularization of a tree.

    Attributes:
        min_rows: The smallest number of rows in a leaf, as estimated from its sum of Hessians.
        row_hessian: The mean Hessian of a row, from which a leaf's rows are estimated.
        l2: The penalty that is added to a leaf's Hessian.
        noise: The variance of a gradient, per unit of Hessian.
    """

    min_rows: int
    row_hessian: float
    l2: float
    noise: float


@dataclass(frozen=True, slots=True)
class Split:
    """A division of a node's rows.

    Attributes:
        position: The column's position among the histograms.
        cells: The last cell that goes left for a number; all that go left for categories.
        missing_left: Whether missing values go left.
        gain: The reduction of the loss, doubled.
        left: The sums of the gradients and of the Hessians that go left.
        right: Those that go right.
    """

    position: int
    cells: tuple[int, ...]
    missing_left: bool
    gain: float
    left: tuple[float, float]
    right: tuple[float, float]


class SplitFinder:
    """The search over histograms that hold several columns' cells, one column after the other."""

    def __init__(self, sizes: Integers, is_categorical: NDArray[np.bool_]) -> None:
        """Prepare for columns with `sizes` cells each, of which the first is for missing values."""
        self._starts = np.cumsum(sizes) - sizes
        self._sizes = sizes
        self._position = np.repeat(np.arange(len(sizes)), sizes)
        self._is_missing = np.arange(sizes.sum()) == self._starts[self._position]
        self._is_categorical = is_categorical
        self._is_category = is_categorical[self._position] & ~self._is_missing
        self._category_cells = np.flatnonzero(self._is_category)

    def node_sums(self, histogram: NDArray[np.float64]) -> tuple[float, float]:
        """Return the sums of a node's gradients and Hessians."""
        gradient, hessian = histogram[: self._sizes[0]].sum(axis=0)
        return float(gradient), float(hessian)

    def find(
        self,
        histogram: NDArray[np.float64],
        rules: SplitRules,
        monotonicity: Monotonicity | None = None,
    ) -> Split | None:
        """Return the split with the largest gain, if any. `histogram` has the shape (cells, 2)."""
        node = np.array(self.node_sums(histogram))
        min_hessian = rules.min_rows * rules.row_hessian
        if node[1] < 2 * min_hessian or not min_hessian:
            return None
        order = self._order_cells(histogram, node, rules)
        # Gradients and Hessians are computed as rows, because NumPy is slow on an axis of two.
        rows, total = histogram.T, node[:, None]
        with_missing = rows.take(order, axis=1).cumsum(axis=1) - total * self._position
        missing = rows[:, self._starts].repeat(self._sizes, axis=1)
        sides = np.stack([with_missing - missing, with_missing])
        left, right = sides.transpose(0, 2, 1), (total - sides).transpose(0, 2, 1)
        is_valid = (np.minimum(left[..., 1], right[..., 1]) >= min_hessian) & ~self._is_missing

        def score(sums: NDArray[np.float64]) -> NDArray[np.float64]:
            return np.asarray(
                sums[..., 0] ** 2 / (np.maximum(sums[..., 1], min_hessian) + rules.l2)
            )

        gains = score(left) + score(right) - score(node)
        if monotonicity is not None:
            gains = self._constrain_gains(left, right, node, rules, monotonicity)
        occupied = np.add.reduceat(self._is_category & (histogram[:, 1] > 0), self._starts)
        chance = np.maximum(occupied - 2, 0) * _GAIN_PER_CATEGORY * rules.noise
        adjusted = np.where(is_valid, gains - chance[self._position], 0)
        side, cell = np.unravel_index(np.argmax(adjusted), adjusted.shape)
        if adjusted[side, cell] <= _MIN_GAIN * rules.noise:
            return None
        sums = left[side, cell], right[side, cell]
        position = int(self._position[cell])
        start = self._starts[position]
        has_rows = histogram[start : start + self._sizes[position], 1] > 0
        is_left_larger = bool(sums[0][1] > sums[1][1])  # Values that were not seen go there.
        if self._is_categorical[position]:
            goes_left = np.zeros(len(has_rows), bool)
            goes_left[order[start : cell + 1] - start] = True
            cells = np.flatnonzero(np.where(has_rows, goes_left, is_left_larger)[1:]) + 1
        else:
            cells = np.array([cell - start])
        return Split(
            position,
            tuple(cells.tolist()),
            bool(side) if has_rows[0] else is_left_larger,
            float(gains[side, cell]),
            tuple(sums[0].tolist()),
            tuple(sums[1].tolist()),
        )

    def _constrain_gains(
        self,
        left: NDArray[np.float64],
        right: NDArray[np.float64],
        node: NDArray[np.float64],
        rules: SplitRules,
        monotonicity: Monotonicity,
    ) -> NDArray[np.float64]:
        """Return the gains of bounded steps, and 0 for a split against its column's direction."""
        steps, scores = [], []
        for sums in (left, right, node):
            curvature = np.maximum(sums[..., 1], rules.min_rows * rules.row_hessian) + rules.l2
            steps.append(step := np.clip(-sums[..., 0] / curvature, *monotonicity.bounds))
            scores.append(-step * (2 * sums[..., 0] + curvature * step))
        is_allowed = monotonicity.directions[self._position] * (steps[1] - steps[0]) >= 0
        return np.where(is_allowed, scores[0] + scores[1] - scores[2], 0.0)

    def _order_cells(
        self, histogram: NDArray[np.float64], node: NDArray[np.float64], rules: SplitRules
    ) -> Integers:
        """Sort each column's categories by mean gradient, so that the best subset is a prefix."""
        order, cells = np.arange(len(histogram)), self._category_cells
        gradients, hessians = histogram[cells].T
        smoothing = _CATEGORY_SMOOTHING_ROWS * rules.row_hessian
        means = (gradients - hessians * node[0] / node[1]) / (np.abs(hessians) + smoothing)
        means = np.where(hessians > 0, means, np.inf)
        order[cells] = cells[np.lexsort((means, self._position[cells]))]
        return order
