"""Detection of moments that reveal one dominant person's value (STAT-078)."""

import math
from collections.abc import Mapping, Sequence
from typing import Any

from roost.stats.moments import MOMENTS_SECTION, Moments
from roost.stats.study import Study
from roost.stats.totals import Section


def find_dominated(
    study: Study, columns: Mapping[str, Mapping[int, Moments]], keys: Mapping[str, Any]
) -> set[tuple[str, int]]:
    """Return the column and block index of each summary that an owner's thresholds withhold.

    Args:
        study: The analysis.
        columns: The published moments of each column, by block index.
        keys: The other keys of the query that summed them.
    """
    if not (columns and study.policies.has_thresholds):
        return set()
    dominated = set()
    blocks = range(0 if study.options.per_device else study.block_count)
    for names in study.batches((name, [MOMENTS_SECTION]) for name in columns):
        pooled = [value for i in blocks for n in names for value in _round(columns[n].get(i))]
        query = {"op": "moments", "terms": [{"column": n} for n in names], "dominance": pooled}
        for block in study.sum({**query, **keys}, [Section(len(names), 1)]).blocks:
            flags = zip(names, block.sections[0], strict=True)
            dominated |= {(name, block.index) for name, cell in flags if any(cell.values or ())}
    for name in sorted({name for name, _ in dominated}):
        study.note(
            f"A mean and standard deviation of {name!r} are withheld (*), because one person "
            "dominates them and they would reveal that person's value. Report the median and "
            "quartiles instead."
        )
    return dominated


def _round(moments: Moments | None) -> Sequence[float]:
    """Return the rows, mean and standard deviation, only as precisely as the check needs them."""
    if moments is None or not moments.spread:
        return 0, 0, 0
    decimals = 2 - math.floor(math.log10(moments.spread))
    rows = float(f"{moments.rows:.3g}")
    return rows, round(moments.mean, decimals), round(moments.spread, decimals)
