"""Pooled counts, means and variances, computed exactly from the devices' sums."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Any, Final, Self

from roost.client.errors import RoostError
from roost.client_wasm.stats_vectors import WIDE_DIGITS, decode_number
from roost.stats.study import Block, Study, Total
from roost.stats.totals import Cell, single_cell

MOMENTS_SECTION: Final = single_cell(2 + 2 * WIDE_DIGITS)
_ROUNDING: Final = Fraction(1, 10**29)
"""A variance below this fraction of the mean square is a rounding error."""


@dataclass(frozen=True)
class Moments:
    """The number of rows that have a value, and the sums of the values and of their squares."""

    rows: int
    total: Fraction
    squares: Fraction

    @classmethod
    def from_cell(cls, cell: Cell) -> Self | None:
        """Decode a cell of a `moments` query; return None if it is withheld."""
        if cell.values is None:
            return None
        digits = cell.values[2:]
        return cls(
            cell.values[1], *map(decode_number, (digits[:WIDE_DIGITS], digits[WIDE_DIGITS:]))
        )

    @classmethod
    def combine(cls, parts: Sequence[Self]) -> Self:
        """Return the moments of several groups together."""
        return cls(
            sum(part.rows for part in parts),
            sum((part.total for part in parts), Fraction()),
            sum((part.squares for part in parts), Fraction()),
        )

    @property
    def mean(self) -> float:
        """The mean; NaN without rows."""
        return float(self.total / self.rows) if self.rows else math.nan

    @property
    def minority(self) -> int:
        """The number of rows with the rarer of the values 0 and 1, free of rounding errors."""
        return round(min(self.total, self.rows - self.total))

    @property
    def spread(self) -> float:
        """The standard deviation with the divisor n; 0 for a constant or without rows."""
        deviations = self.squares - self.total**2 / self.rows if self.rows else Fraction()
        return math.sqrt(deviations / self.rows) if deviations > _ROUNDING * self.squares else 0.0

    @property
    def std(self) -> float:
        """The sample standard deviation, with the divisor n - 1; NaN with fewer than two rows."""
        return self.spread * math.sqrt(self.rows / (self.rows - 1)) if self.rows > 1 else math.nan


def sum_moments(
    study: Study, terms: Sequence[Mapping[str, Any]], *, grouped: bool = True, **keys: Any
) -> Total:
    """Run a `moments` query.

    Raises:
        RoostError: If the values are too large to add up.
    """
    query = {"op": "moments", "terms": list(terms), **keys}
    return require_no_overflow(study.sum(query, [MOMENTS_SECTION] * len(terms), grouped=grouped))


def require_no_overflow(total: Total) -> Total:
    """Return a total of moments, or raise `RoostError` if its values were too large to add up."""
    if total.has_overflow:
        raise RoostError(
            "a column has values that are too large to add up; analyse the columns separately to "
            "find it, and exclude those values with --where"
        )
    return total


def block_moments(block: Block) -> list[Moments | None]:
    """Return the moments of each term in one group; None where they are withheld."""
    return [Moments.from_cell(cell) for (cell,) in block.sections]


def pooled_moments(study: Study, names: Sequence[str], *, required: bool = True) -> list[Moments]:
    """Return the moments of numeric columns over all selected rows.

    Raises:
        RoostError: If a column has too few values and is `required`. Otherwise it has no rows.
    """
    for name in names:
        study.column(name).require_numeric()
    total = sum_moments(study, [{"column": name} for name in names], grouped=False)
    by_column = zip(*map(block_moments, total.blocks), strict=True)
    pooled = [Moments.combine([part for part in parts if part]) for parts in by_column]
    for name, moments in zip(names, pooled, strict=True):
        if required and not moments.rows:
            raise RoostError(
                f"{name!r} has a value for fewer than {study.options.min_count} of the selected "
                "people; widen --where, or lower --min-count"
            )
    return pooled
