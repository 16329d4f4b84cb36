"""Several inputs of a module, stored as one row per sample (rule DATASET-071)."""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray
from roost.chassis.user_errors import UsageError

_MAX_EXACT_INTEGER: Final = 1 << 24


class PackedInput(NamedTuple):
    """One argument of `forward`.

    Attributes:
        key: Its position or its name.
        shape: The shape of one sample.
        kind: NumPy's code for the kind of its values, such as `f`.
    """

    key: int | str
    shape: tuple[int, ...]
    kind: str


def pack_inputs(
    arrays: Mapping[int | str, NDArray[Any]],
) -> tuple[NDArray[np.float32], tuple[PackedInput, ...]]:
    """Flatten and concatenate the inputs of each sample, and return the rows and their layout.

    Raises:
        UsageError: If the arrays are not batches of numbers with the same number of samples.
    """
    counts = {
        len(x) if x.ndim and x.size and x.dtype.kind in "biuf" else 0 for x in arrays.values()
    }
    if len(counts) != 1 or 0 in counts:
        shapes = ", ".join(f"{key}: {x.dtype} {x.shape}" for key, x in arrays.items())
        raise UsageError(f"the inputs must be batches of numbers of equal length, got {shapes}")
    for key, x in arrays.items():
        if x.dtype.kind in "iu" and np.abs(x).max() > _MAX_EXACT_INTEGER:
            raise UsageError(f"input {key} exceeds {_MAX_EXACT_INTEGER:,}; number its ids from 0")
    rows = np.hstack([x.reshape(len(x), -1) for x in arrays.values()], dtype=np.float32)
    return rows, tuple(PackedInput(key, x.shape[1:], x.dtype.kind) for key, x in arrays.items())


def describe_packing(inputs: Sequence[PackedInput]) -> str:
    """Return the layout that the devices' data must have."""
    parts = ", ".join(f"{math.prod(shape)} of input {key}" for key, shape, _ in inputs)
    return f"each row of a device's x.npy must hold float32 values in this order: {parts}"
