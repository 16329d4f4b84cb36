"""Estimation of quantiles from successively finer bins (STAT-064)."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from roost.client_wasm.stats_vectors import MAX_NUMBERS
from roost.stats.bins import (
    Bins,
    Estimate,
    choose_step,
    estimate_quantile,
    is_bounded_by_bins,
    quantile_range,
)
from roost.stats.columns import Column
from roost.stats.grids import Counts, Grid, count_rows
from roost.stats.moments import Moments
from roost.stats.study import Block, Study
from roost.stats.totals import Cell

_FINE_BINS: Final = 500
_MAX_PASSES: Final = 3
_MIN_ZOOM: Final = 25
"""The ratio of the binned range to the quantiles' range above which they get another pass."""
_MIN_CROWDED_ROWS: Final = 20
"""In a smaller group, the thresholds alone can merge half of the rows."""


@dataclass
class NumericSummary:
    """A numeric column's statistics in each group. Groups are identified by their block's index.

    Attributes:
        column: The column.
        groups: The moments of each group; None if it has too few values.
        dominated: The groups whose moments would reveal one person's value.
        quantiles: The estimates of each group that may be published.
        loose: For each group, whether each estimate has a bound that comes from the moments.
        binned: The bins of the last pass, and each group's cells and moments.
    """

    column: Column
    groups: list[tuple[Block, Moments | None]]
    dominated: set[int] = field(default_factory=set)
    quantiles: dict[int, list[Estimate]] = field(default_factory=dict)
    loose: dict[int, list[bool]] = field(default_factory=dict)
    binned: tuple[Bins, list[tuple[list[Cell], Moments]]] | None = None

    @property
    def published(self) -> dict[int, Moments]:
        """The moments of the groups that have enough values."""
        return {block.index: moments for block, moments in self.groups if moments and moments.rows}

    def estimates(self) -> Iterator[tuple[Estimate, bool]]:
        """Yield the estimates of all groups, each with whether it is loose."""
        for index, estimates in self.quantiles.items():
            yield from zip(estimates, self.loose[index], strict=True)


def estimate_quantiles(
    study: Study,
    summaries: Sequence[NumericSummary],
    quantiles: Sequence[float],
    keys: dict[str, Any],
) -> None:
    """Fill in the quantiles, starting with bins over a range that is certain to contain them."""
    count = max(1, min(_FINE_BINS, MAX_NUMBERS // (2 * study.block_count) - 12))
    pending = []
    for summary in summaries:
        ranges = [quantile_range(m, q) for m in summary.published.values() for q in quantiles]
        if ranges:
            pending.append((summary, min(map(min, ranges)), max(map(max, ranges))))
    for _ in range(_MAX_PASSES):
        binned = [
            (summary, _fine_bins(summary, low, high, count)) for summary, low, high in pending
        ]
        grids = [Grid.of_bins(summary.column.name, bins, fine=True) for summary, bins in binned]
        pending = []
        for (summary, bins), groups in zip(binned, count_rows(study, grids, **keys), strict=True):
            _record_pass(summary, bins, groups, quantiles, study.options.min_count)
            if narrower := _narrower_range(summary, is_single=len(quantiles) == 1):
                pending.append((summary, *narrower))
    _exclude_negative_estimates(study, summaries, keys)
    for summary in summaries:
        for index in summary.dominated:
            if any(summary.loose.get(index, ())):
                del summary.quantiles[index]


def _fine_bins(summary: NumericSummary, low: float, high: float, count: int) -> Bins:
    """Return bins centred on round numbers, so that integers are estimated exactly."""
    step = choose_step(low, high, count, Moments.combine(list(summary.published.values())))
    return Bins.of_width(low, high, step, centred=True)


def _record_pass(
    summary: NumericSummary,
    bins: Bins,
    groups: Sequence[Counts],
    quantiles: Sequence[float],
    min_count: int,
) -> None:
    cells = {counts.block.index: counts.cells for counts in groups}
    summary.binned = bins, [(cells[i], m) for i, m in summary.published.items()]
    for index, moments in summary.published.items():
        arguments = [(bins, cells[index], moments, q, min_count) for q in quantiles]
        constant = None if moments.spread else Estimate(moments.mean, moments.mean, moments.mean)
        estimates = [constant or estimate_quantile(*args) for args in arguments]
        loose = [not is_bounded_by_bins(*args) for args in arguments]
        # A quantile at the end of a narrower range can merge with the cell outside it.
        for at, was_loose in enumerate(summary.loose.get(index, ())):
            if loose[at] and not was_loose:
                _, low, high = summary.quantiles[index][at]
                value = min(max(estimates[at].value, low), high)
                estimates[at], loose[at] = Estimate(value, low, high), False
        summary.quantiles[index], summary.loose[index] = estimates, loose


def _narrower_range(summary: NumericSummary, *, is_single: bool) -> tuple[float, float] | None:
    """Return the range for another pass, or None if the bins are already fine enough."""
    assert summary.binned is not None
    bins, groups = summary.binned
    # If an outlier crowds the other values into a few bins, loose bounds stay far from them.
    has_loose = any(map(any, summary.loose.values()))
    is_crowded = any(
        (cell.is_merged or has_loose) and 2 * (cell.rows or 0) > moments.rows >= _MIN_CROWDED_ROWS
        for cells, moments in groups
        for cell in cells
    )
    step, ends = bins.edges[1] - bins.edges[0], list[float]()
    for (value, low, high), is_loose in summary.estimates():
        ends += (value - step, value + step) if is_loose and is_crowded else (low, high)
    low, high = min(ends), max(ends)
    is_coarse = 0 < (high - low) * _MIN_ZOOM < bins.edges[-1] - bins.edges[0]
    may_narrow = (is_crowded or not is_single) and not summary.column.levels
    return (low, high) if is_coarse and may_narrow else None


def _exclude_negative_estimates(
    study: Study, summaries: Sequence[NumericSummary], keys: dict[str, Any]
) -> None:
    """Raise an extrapolated, negative quantile to zero if its group has no negative value."""
    doubtful = [
        summary
        for summary in summaries
        if any(is_loose and e.value < 0 <= e.high for e, is_loose in summary.estimates())
    ]
    grids = [Grid.of_signs(summary.column.name) for summary in doubtful]
    for summary, groups in zip(doubtful, count_rows(study, grids, **keys), strict=True):
        for counts in groups:
            if counts.cells[0].rows == 0 and (index := counts.block.index) in summary.quantiles:
                summary.quantiles[index] = [
                    Estimate(*(max(0.0, value) for value in estimate))
                    for estimate in summary.quantiles[index]
                ]
