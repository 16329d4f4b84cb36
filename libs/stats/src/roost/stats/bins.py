"""Bins with round edges, and quantiles with error bounds from binned counts."""

import bisect
import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final, NamedTuple, Self

from roost.stats.moments import Moments
from roost.stats.totals import Cell

_RUNS_PER_CELL: Final = 8
_TAIL_SHARE: Final = 0.25
"""Quantiles are not extrapolated into an outer run with a smaller share of the rows."""
_MIN_RELATIVE_STEP: Final = 1e-6
"""Narrower bins would coincide in a column that is stored as float32."""
_MIN_RELATIVE_STEP_DOUBLE: Final = 1e-13
_FLOAT32_SPREADS: Final = 16
"""A column whose mean is more standard deviations from 0 than this is stored as float64."""


@dataclass(frozen=True)
class Bins:
    """Consecutive intervals. The guest adds a cell below the first and one above the last."""

    edges: tuple[float, ...]

    @classmethod
    def evenly(cls, low: float, high: float, count: int) -> Self:
        """Divide a range into bins of equal width, as NumPy does."""
        step = (high - low) / count
        return cls((*(low + index * step for index in range(count)), high))

    @classmethod
    def of_width(cls, low: float, high: float, step: float, *, centred: bool = False) -> Self:
        """Cover a range with bins whose edges, or else whose centres, are multiples of `step`."""
        exact, shift = Decimal(repr(step)), Decimal("0.5") if centred else Decimal()
        first = math.floor(Decimal(repr(low)) / exact + shift)
        last = max(math.ceil(Decimal(repr(high)) / exact + shift), first + 1)
        return cls(tuple(float((index - shift) * exact) for index in range(first, last + 1)))

    @property
    def cells(self) -> int:
        """The number of the guest's cells: the bins, and the two cells outside them."""
        return len(self.edges) + 1

    def axis(self, column: str) -> dict[str, Any]:
        """Return the guest's binned axis for a column (STAT-011)."""
        return {"column": column, "edges": list(self.edges)}

    def interval(self, cell: Cell) -> tuple[float, float]:
        """Return the ends of a cell or a run of cells, which are infinite outside the bins."""
        low = self.edges[cell.first - 1] if cell.first else -math.inf
        return low, self.edges[cell.last] if cell.last < len(self.edges) else math.inf


def round_step(width: float) -> float:
    """Return the smallest number of the form 1, 2 or 5 times a power of ten that is >= `width`."""
    exponent = math.floor(math.log10(width))
    steps = (float(f"{digit}e{exponent}") for digit in (1, 2, 5, 10))
    return next(step for step in steps if step >= width * (1 - 1e-12))


def choose_step(low: float, high: float, count: int, moments: Moments) -> float:
    """Return a round width that divides a range into at most about `count` distinguishable bins."""
    is_double = abs(moments.mean) > 2 * _FLOAT32_SPREADS * moments.spread > 0
    relative = _MIN_RELATIVE_STEP_DOUBLE if is_double else _MIN_RELATIVE_STEP
    return round_step(max((high - low) / count, relative * max(abs(low), abs(high))) or 1.0)


class Estimate(NamedTuple):
    """An estimate, and the interval that is certain to contain the exact value."""

    value: float
    low: float
    high: float

    @property
    def error(self) -> float:
        """The largest possible distance from the exact value."""
        return max(self.value - self.low, self.high - self.value)


def quantile_range(moments: Moments, probability: float) -> tuple[float, float]:
    """Return an interval that contains a quantile, whatever the distribution."""
    position = (moments.rows - 1) * probability
    return (
        _rank_range(moments, math.floor(position))[0],
        _rank_range(moments, math.ceil(position))[1],
    )


def estimate_quantile(
    bins: Bins,
    cells: Sequence[Cell],
    moments: Moments,
    probability: float,
    min_count: int | None = None,
) -> Estimate:
    """Estimate a quantile as pandas defines it, interpolating between the two nearest values.

    `min_count` is the threshold by which the cells were merged; None assumes nothing about it.
    """
    position = (moments.rows - 1) * probability
    lower, upper = (
        _estimate_rank(bins, cells, moments, rank, min_count or moments.rows)
        for rank in (math.floor(position), math.ceil(position))
    )
    return Estimate(*(a + (b - a) * (position % 1) for a, b in zip(lower, upper, strict=True)))


def is_bounded_by_bins(
    bins: Bins, cells: Sequence[Cell], moments: Moments, probability: float, min_count: int
) -> bool:
    """Return whether a quantile's bounds come from the bins alone, and not from the moments."""
    position = (moments.rows - 1) * probability
    for rank in (math.floor(position), math.ceil(position)):
        least, most = _rank_range(moments, rank)
        _, low, high = _estimate_rank(bins, cells, moments, rank, min_count)
        if low <= least or most <= high:
            return False
    return True


def estimate_pooled_quantile(
    bins: Bins, groups: Sequence[tuple[Sequence[Cell], Moments]], probability: float, min_count: int
) -> Estimate:
    """Estimate a quantile of all groups together from their cells, which may merge differently."""
    runs: list[tuple[Estimate, int]] = []
    for cells, moments in groups:
        before = 0
        for cell in cells:
            rows = cell.rows or 0
            # The estimates within a merged cell differ, so it is divided into short runs of ranks.
            step = max(1, rows // _RUNS_PER_CELL)
            for first in range(before, before + rows, step):
                last = min(first + step, before + rows) - 1
                a, b = (
                    _estimate_in_cell(bins, cell, moments, r, before, min_count)
                    for r in (first, last)
                )
                runs.append((Estimate((a.value + b.value) / 2, a.low, b.high), last - first + 1))
            before += rows
        if before < moments.rows:  # The counts are withheld.
            low, high = _rank_range(moments, 0)[0], _rank_range(moments, moments.rows - 1)[1]
            runs.append((Estimate(moments.mean, low, high), moments.rows - before))
    columns = (sorted((estimate[at], rows) for estimate, rows in runs) for at in range(3))
    return Estimate(*(_weighted_quantile(column, probability) for column in columns))


def _weighted_quantile(runs: Sequence[tuple[float, int]], probability: float) -> float:
    ends = list(itertools.accumulate(rows for _, rows in runs))
    position = (ends[-1] - 1) * probability
    low, high = (
        runs[bisect.bisect(ends, r)][0] for r in (math.floor(position), math.ceil(position))
    )
    return low + (high - low) * (position % 1)


def _rank_range(moments: Moments, rank: int) -> tuple[float, float]:
    """Bound the value with a zero-based rank by Cantelli's inequality."""
    above = moments.rows - 1 - rank
    return (
        moments.mean - moments.spread * math.sqrt(above / (rank + 1)),
        moments.mean + moments.spread * math.sqrt(rank / (above + 1)),
    )


def _estimate_rank(
    bins: Bins, cells: Sequence[Cell], moments: Moments, rank: int, min_count: int
) -> Estimate:
    before = 0
    for cell in cells:
        if before + (cell.rows or 0) > rank:
            return _estimate_in_cell(bins, cell, moments, rank, before, min_count)
        before += cell.rows or 0
    least, most = _rank_range(moments, rank)
    return Estimate((least + most) / 2, least, most)


def _estimate_in_cell(
    bins: Bins, cell: Cell, moments: Moments, rank: int, before: int, min_count: int
) -> Estimate:
    """Estimate the value with a zero-based rank, in a cell that follows `before` rows."""
    assert cell.values is not None
    (people, rows), (low, high) = cell.values[:2], bins.interval(cell)
    is_bounded = math.isfinite(high - low)
    if is_bounded and not cell.is_merged:
        return Estimate(_middle(low, high), low, high)
    least, most = _rank_range(moments, rank)
    least, most = max(low, least), min(high, most)
    value = least + (most - least) * (rank - before + 0.5) / rows
    if is_bounded:
        return Estimate(value, least, most)
    # The moments bound an outer run loosely, so interpolation could leave the range of the data.
    # All but a few of its people are in the cell that completed it (SUM-066).
    is_last = before + rows == moments.rows
    index = cell.peak if is_last else cell.last
    inner = None if index is None else bins.interval(Cell(index, index, None))
    is_tail = rows < _TAIL_SHARE * moments.rows
    if inner and math.isfinite(inner[1] - inner[0]) and (is_tail or people >= 3 * min_count - 2):
        strays = min_count - 1 + rows - people
        least = max(least, inner[0]) if rank >= before + strays else least
        most = min(most, inner[1]) if not is_last or rank < before + rows - strays else most
        value = _middle(*inner)
    elif is_tail:
        value = low if is_last else high
    return Estimate(min(max(value, least), most), least, most)


def _middle(low: float, high: float) -> float:
    return float((Decimal(repr(low)) + Decimal(repr(high))) / 2)
