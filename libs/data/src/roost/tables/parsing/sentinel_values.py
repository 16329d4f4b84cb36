"""Detecting sentinel values: extreme numbers in a column that may mean "missing"."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import islice, product
from typing import Final

__all__ = ["ExtremeValues"]

_TRACKED_VALUES: Final = 10
"""The number of distinct values tracked at each end. A column with fewer is discrete."""
_MIN_REPEATS: Final = 2
_MIN_NEGATIVE_COUNT: Final = 10
_MAX_SENTINELS: Final = 3
"""The maximum number of sentinels at one end, as with 97, 98 and 99."""
_MIN_GAP_RATIO: Final = 1.5
"""The minimum gap to a sentinel, as a multiple of the range of all other values."""
_CODE: Final = re.compile(r"9+|9*[78]|-\d+")
"""Matches survey codes for a non-answer, used with scales that start at 0 or 1.

Steps such as 1, 2, 5, 10, 100 contain no such code.
"""
_FAR_CODE: Final = 5
"""In other discrete columns, the minimum gap to a code, as a multiple of the others' range."""
_FAR, _GAP = 3.5, 1.2
"""The minimum mean and smallest value of the rest, in standard deviations, for a sentinel zero."""

_Counts = list[tuple[float, int]]


@dataclass(slots=True)
class ExtremeValues:
    """The smallest and largest values of a column, sorted, with their counts."""

    count: int = 0
    counts: Counter[float] = field(default_factory=Counter)

    @property
    def low(self) -> _Counts:
        """The smallest values, in ascending order."""
        return [*self.counts.items()][:_TRACKED_VALUES]

    @property
    def high(self) -> _Counts:
        """The largest values, in descending order."""
        return [*reversed(self.counts.items())][:_TRACKED_VALUES]

    def observe(self, values: Sequence[float]) -> None:
        """Process a batch of values, none of which may be NaN."""
        self.count += len(values)
        if len(self.counts) == 2 * _TRACKED_VALUES:  # most values are between those kept
            low, high = islice(self.counts, _TRACKED_VALUES - 1, _TRACKED_VALUES + 1)
            values = [value for value in values if value <= low or value >= high]
        self.counts.update(values)
        ordered = sorted(self.counts)
        kept = ordered[:_TRACKED_VALUES] + ordered[_TRACKED_VALUES:][-_TRACKED_VALUES:]
        self.counts = Counter({value: self.counts[value] for value in kept})

    def find_sentinels(self, total: float, spread: float) -> list[float]:
        """Return the likely sentinels: values that repeat and lie far from all others.

        Args:
            total: The sum of all values.
            spread: The sum of squared deviations from the mean.
        """
        candidates = self._groups() or self._zero(total, spread) or self._negative()
        return [value for value, times in candidates.items() if times >= _MIN_REPEATS]

    def _groups(self) -> dict[float, int]:
        """Return the groups of lowest or highest values that a wide gap separates from the rest."""
        cuts = sorted(product(range(_MAX_SENTINELS + 1), repeat=2), key=sum, reverse=True)
        for below, above in cuts[:-1]:  # the last one leaves nothing out
            if max(below, above) >= len(self.low):
                continue
            least, most = self.low[below][0], self.high[above][0]
            low, high = self.low[:below], self.high[:above]
            gaps = [(low, least - low[-1][0])] if low else []
            gaps += [(high, high[-1][0] - most)] if high else []
            if least < most and all(
                self._is_apart(*group_and_gap, least, most) for group_and_gap in gaps
            ):
                return dict(low + high)
        return {}

    def _is_apart(self, group: _Counts, gap: float, least: float, most: float) -> bool:
        """Return whether repeated extreme values lie far enough from the rest to be sentinels."""
        if max(times for _, times in group) < _MIN_REPEATS:
            return False
        if len(self.low) < _TRACKED_VALUES:
            last, rest = group[-1][0], most - least
            are_codes = all(_CODE.fullmatch(f"{v:g}".replace(".", "")) for v, _ in group)
            # With a scale that starts at 0 or 1, a code may be as close as in 1, 2, 3, 4, 5, 9.
            is_wide = gap > rest or (gap == rest and last > 0)
            return are_codes and (gap > _FAR_CODE * rest or (is_wide and least in (0, 1)))
        # Zero is a real value for a machine that is off most of the time.
        is_off = any(value == 0 and 2 * times > self.count for value, times in group)
        return gap > _MIN_GAP_RATIO * (most - least) and not is_off

    def _zero(self, total: float, spread: float) -> dict[float, int]:
        """Return zero and its count if it likely means "missing", such as a pressure of 0."""
        if (
            len(self.low) < _TRACKED_VALUES
            or self.low[0][0] != 0
            or 2 * self.low[0][1] > self.count
        ):
            return {}
        times = self.low[0][1]
        rest = self.count - times
        mean = total / rest
        variance = spread / rest - times / self.count * mean * mean
        deviation = math.sqrt(max(variance, 0.0))
        is_far = mean > _FAR * deviation and self.low[1][0] > _GAP * deviation
        return {0.0: times} if is_far else {}

    def _negative(self) -> dict[float, int]:
        """Return a column's only negative value, if far more frequent than the next lowest."""
        if len(self.low) < _TRACKED_VALUES:
            return {}
        (least, times), (following, others), *_ = self.low
        is_alone = least < 0 <= following and times >= max(_MIN_NEGATIVE_COUNT, 5 * others)
        return {least: times} if is_alone else {}
