"""Blockwise weighted average of arrays.

Sums use float64 and follow the given order, so the same updates in the same order always produce
the same bytes, on any machine. Only one block is held in memory at a time.
"""

from collections.abc import Iterable
from typing import Any, TypeAlias

import numpy as np
import numpy.typing as npt

Floats: TypeAlias = npt.NDArray[np.float64]


def weighted_mean(
    blocks: Iterable[npt.NDArray[Any]], weights: Iterable[float], out: Floats, scratch: Floats
) -> Floats:
    """Compute the weighted mean of equal-length blocks into ``out`` and return it.

    Args:
        blocks: The same block from each update, in summation order, of any float type. Each
            block is consumed before the next one is requested.
        weights: One weight per block. Their sum must be positive.
        out: Output buffer, as long as a block.
        scratch: Scratch buffer, as long as a block. It is overwritten.
    """
    total = 0.0
    out.fill(0.0)
    for block, weight in zip(blocks, weights, strict=True):
        np.multiply(block, float(weight), out=scratch, dtype=np.float64)
        np.add(out, scratch, out=out)
        total += weight
    np.divide(out, float(total), out=out)
    return out
