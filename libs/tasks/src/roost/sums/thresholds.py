"""Application of pooled thresholds to the total of a secure sum (SUM-060 ff.)."""

from collections.abc import Iterator, Sequence
from decimal import Decimal
from operator import add

from roost.protocol.task.secure_sum.sum_thresholds import (
    MERGED,
    PEAK,
    WITHHELD,
    CellRange,
    CellRule,
    SumThresholds,
)
from roost.sums.suppression import choose_withheld_cells, is_small

_Counts = tuple[Decimal, ...]


class BelowThresholdError(ValueError):
    """A required count is too small. The message does not contain it."""


class LayoutError(ValueError):
    """The thresholds do not fit the length of the total."""


def apply_thresholds(total: str, thresholds: SumThresholds) -> str:
    """Return a total as it may be published, with one value or placeholder per line.

    Args:
        total: The raw total, as whitespace-separated decimal numbers.
        thresholds: The minimum count and the layout of the cells.

    Raises:
        BelowThresholdError: If a `require` range has a count below the minimum.
        LayoutError: If a range extends beyond the total.
    """
    raw, minimum = total.split(), thresholds.min_count
    needed = max((cells.end for cells in thresholds.ranges), default=0)
    if needed > len(raw):
        raise LayoutError(f"the thresholds cover {needed} values, but the total has {len(raw)}")
    published = raw.copy()
    for cells in thresholds.ranges:
        counts = [
            tuple(map(Decimal, raw[first : first + cells.counts]))
            for first in range(cells.start, cells.end, cells.width)
        ]
        if cells.rule is CellRule.REQUIRE:
            if min(map(min, counts)) < minimum:
                raise BelowThresholdError(
                    f"{cells.label or f'the range at value {cells.start}'} has a pooled count "
                    f"below the minimum of {minimum}, so no total is published"
                )
        elif cells.rule is CellRule.WITHHOLD:
            for cell in choose_withheld_cells([row[0] for row in counts], minimum, cells.columns):
                published[_span(cells, cell, cell + 1)] = [WITHHELD] * cells.width
        else:
            runs = _find_runs(counts, minimum)
            _merge(published, cells, runs)
            if (
                runs
                and cells.marks_peak
                and (peak := _find_peak(counts, runs[-1], minimum)) is not None
            ):
                published[_span(cells, peak, peak + 1)] = [PEAK] * cells.width
    return "".join(f"{value}\n" for value in published)


def _span(cells: CellRange, first: int, stop: int) -> slice:
    return slice(cells.start + first * cells.width, cells.start + stop * cells.width)


def _merge(values: list[str], cells: CellRange, runs: Sequence[range] | None) -> None:
    """Add up each run of cells in its last cell, or withhold the range if `runs` is None."""
    if runs is None:
        values[cells.start : cells.end] = [WITHHELD] * (cells.end - cells.start)
        return
    for run in runs:
        span = _span(cells, run.start, run.stop)
        numbers = list(map(Decimal, values[span]))
        sums = (sum(numbers[n :: cells.width], Decimal()) for n in range(cells.width))
        placeholders = [MERGED] * (len(numbers) - cells.width)
        values[span] = [*placeholders, *(f"{number.normalize():f}" for number in sums)]


def _find_runs(counts: Sequence[_Counts], minimum: int) -> list[range] | None:
    """Return the runs of cells to merge, or None if even the whole range has a small count."""
    runs = list(_split_greedily(counts, minimum))
    if not runs:
        return []
    run, totals = runs.pop()
    while _has_small(totals, minimum):
        if not runs:
            return None
        previous, previous_totals = runs.pop()
        run, totals = range(previous.start, run.stop), tuple(map(add, totals, previous_totals))
    spans = [*(span for span, _ in runs), range(run.start, len(counts))]
    return [span for span in spans if sum(any(counts[cell]) for cell in span) > 1]


def _find_peak(counts: Sequence[_Counts], run: range, minimum: int) -> int | None:
    """Return the largest cell of the final run, if the run's total shows that it is not small.

    The cells before it and those after it each add up to less than the minimum.
    """
    peak = max(run, key=lambda cell: counts[cell])
    is_large = sum(counts[cell][0] for cell in run) >= minimum + 2 * (minimum - 1)
    return (
        peak if is_large and len(counts[peak]) == 1 and peak + 1 < run.stop == len(counts) else None
    )


def _split_greedily(counts: Sequence[_Counts], minimum: int) -> Iterator[tuple[range, _Counts]]:
    """Yield the shortest runs without a small count, with their totals, and then any remainder."""
    start, totals = 0, None
    for cell, row in enumerate(counts):
        if any(row):
            totals = row if totals is None else tuple(map(add, totals, row))
            if not _has_small(totals, minimum):
                yield range(start, cell + 1), totals
                start, totals = cell + 1, None
    if totals is not None:
        yield range(start, len(counts)), totals


def _has_small(counts: _Counts, minimum: int) -> bool:
    return any(is_small(count, minimum) for count in counts)
