"""Quantile bins of a numeric column, from pooled counts alone.

Each pass counts the rows below some edges, and the next one subdivides the intervals that hold many
rows. Edges are handled as *keys*: integers in the order of the float32 values that they encode.
"""

from dataclasses import dataclass
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import ArrayLike, NDArray

Integers: TypeAlias = NDArray[np.int64]

PASSES: Final = 3
_EDGES_PER_PASS: Final = 1000
_MIN_ROWS_TO_SUBDIVIDE: Final = 5
_LARGEST_KEY: Final = 0x7F7FFFFF
_POWERS: Final = 2.0 ** np.arange(-30, 67)


def _to_keys(values: ArrayLike) -> Integers:
    bits = np.asarray(values, np.float32).view(np.int32).astype(np.int64)
    return np.where(bits < 0, -(bits & 0x7FFFFFFF), bits)


def _to_values(keys: Integers | tuple[int, ...]) -> NDArray[np.float64]:
    magnitudes = np.abs(keys).astype(np.int32).view(np.float32).astype(np.float64)
    return np.asarray(np.copysign(magnitudes, keys))


def _to_edges(values: ArrayLike) -> tuple[float, ...]:
    """Return the shortest decimals that round to these float32 values."""
    return tuple(float(str(value)) for value in np.asarray(values, np.float32))


@dataclass(frozen=True, slots=True)
class Distribution:
    """The known points of a column's cumulative distribution.

    Attributes:
        keys: Ascending edges. They are empty before the first pass.
        below: The number of rows below each edge.
    """

    keys: tuple[int, ...] = ()
    below: tuple[int, ...] = ()

    def next_edges(self) -> tuple[float, ...]:
        """Return the edges that the next pass should count.

        Sparse intervals are not subdivided, so extreme values are located only roughly.
        """
        if not self.keys:
            return _to_edges(np.concatenate([-_POWERS[::-1], [0], _POWERS]))
        keys, rows = np.array(self.keys), np.diff(self.below)
        counts = np.minimum(rows * _EDGES_PER_PASS // max(int(rows.sum()), 1), rows // 2)
        counts = np.where(rows < _MIN_ROWS_TO_SUBDIVIDE, 0, np.minimum(counts, np.diff(keys) - 1))
        edges = [
            low + (high - low) * step // (count + 1)
            for low, high, count in zip(keys[:-1], keys[1:], counts, strict=True)
            for step in range(1, int(count) + 1)
        ]
        return _to_edges(_to_values(np.array(edges, np.int64)))

    def refined(self, edges: tuple[float, ...], counts: Integers) -> "Distribution":
        """Add a pass's counts: of the rows below `edges`, between each two of them, and above."""
        cumulative = np.cumsum(counts)
        points = dict(zip(self.keys, self.below, strict=True))
        if points:  # The table may have grown or shrunk since the first pass.
            cumulative = cumulative * self.below[-1] // max(int(cumulative[-1]), 1)
        else:
            points = {-_LARGEST_KEY: 0, _LARGEST_KEY: int(cumulative[-1])}
        points |= zip(_to_keys(edges).tolist(), cumulative[:-1].tolist(), strict=True)
        keys = np.array(sorted(points))
        below = np.maximum.accumulate([points[key] for key in keys.tolist()])
        is_occupied = np.diff(below) > 0
        is_needed = np.append(True, is_occupied) | np.append(is_occupied, True)
        return Distribution(tuple(keys[is_needed].tolist()), tuple(below[is_needed].tolist()))

    def _intervals(self) -> tuple[NDArray[np.float64], NDArray[np.float64], Integers]:
        """Return the lower bounds, upper bounds and row counts of the intervals with rows."""
        values, rows = _to_values(self.keys), np.diff(self.below)
        return values[:-1][rows > 0], values[1:][rows > 0], rows[rows > 0]

    def bin_edges(self, bins: int) -> tuple[float, ...]:
        """Return the edges of at most `bins` bins with similar numbers of rows."""
        low, high, rows = self._intervals()
        cuts = np.arange(len(rows) - 1)
        if len(rows) > bins:
            # A frequent value needs only one bin, so it must not use up the others' share.
            weights = rows.astype(np.float64)
            for _ in range(8):
                weights = np.minimum(weights, weights.sum() / bins)
            targets = weights.sum() * np.arange(1, bins) / bins
            centers = np.cumsum(weights) - weights / 2
            cuts = np.intersect1d(cuts, np.searchsorted(centers, targets) - 1)
        return _to_edges((high[cuts] + low[cuts + 1]) / 2)

    def moments(self) -> tuple[float, float]:
        """Return the approximate mean and mean square."""
        low, high, rows = self._intervals()
        centers = (low + high) / 2
        return float(np.average(centers, weights=rows)), float(np.average(centers**2, weights=rows))

    def median(self) -> float:
        """Return a lower bound on the median."""
        low, _, rows = self._intervals()
        return float(low[np.searchsorted(rows.cumsum(), rows.sum() / 2)])

    def center_and_spread(self) -> tuple[float, float]:
        """Return the approximate mean, and an upper bound on the RMS distance from it."""
        low, high, rows = self._intervals()
        center = np.average((low + high) / 2, weights=rows)
        distances = np.maximum(center - low, high - center)
        return float(center), float(np.sqrt(np.average(distances**2, weights=rows)))
