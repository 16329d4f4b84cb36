"""Quantization of an update's deltas to 16 or 8 bits per value."""

from collections.abc import Container
from functools import partial

import numpy as np
from roost.train.weights.dtypes import BF16, cast, widen
from roost.train.weights.tensors import Array, Tensor, Views, map_blocks, max_magnitude, subtract

QUANTIZED_TYPES = ("F16", "BF16", "I8")
MAX_INT8 = 127
ROUNDING_MARGIN = 1 - 2.0**-20
"""Factor that shrinks the largest magnitude to allow for rounding the step size to float32."""

_MAX_MAGNITUDE = 2.0**120
_MAX_F16 = float(np.finfo(np.float16).max)
_MAX_F16_BITS = 0x7BFF


def stream_deltas(
    base: Views, new: Views, kind: str, non_trainable: Container[str] = ()
) -> tuple[dict[str, Tensor], dict[str, str]]:
    """Return views of the quantized deltas from the base model, and the metadata to decode them.

    Args:
        base: The round's model.
        new: The trained tensors, all finite.
        kind: `F16`, `BF16`, or `I8` for one byte per value with a scale per tensor.
        non_trainable: Tensors whose deltas are rounded toward zero, such as variances, which could
            otherwise become negative.
    """
    deltas: dict[str, Tensor] = {}
    metadata = {"differences": "true"}
    for name, tensor in new.items():
        change, truncate = subtract(tensor, base[name]), name in non_trainable
        if kind in ("F16", "BF16"):
            dtype = BF16 if kind == "BF16" else np.dtype(np.float16)
            deltas[name] = map_blocks(partial(_to_16_bits, dtype, truncate), dtype, change)
            continue
        largest = min(max_magnitude(change), _MAX_MAGNITUDE) * (ROUNDING_MARGIN if truncate else 1)
        step = float(np.float32(largest / MAX_INT8)) or 1.0
        deltas[name] = map_blocks(partial(to_int8, step, truncate), np.dtype(np.int8), change)
        metadata[f"scale.{name}"] = repr(step)
    return deltas, metadata


def to_int8(step: float | np.float32, truncate: bool, values: Array) -> Array:
    """Return values as multiples of a step, rounded toward zero or else to the nearest."""
    scaled = np.clip(values / step, -MAX_INT8, MAX_INT8)
    steps: Array = (np.trunc if truncate else np.rint)(scaled).astype(np.int8)
    return steps


def is_f16_saturated(difference: Array) -> bool:
    """Return whether an F16 delta saturated at the largest value of that type."""
    if difference.dtype != np.float16:
        return False
    return bool(((difference.view(np.uint16) & 0x7FFF) == _MAX_F16_BITS).any())


def _to_16_bits(dtype: np.dtype[np.generic], truncate: bool, change: Array) -> Array:
    limit = _MAX_MAGNITUDE if dtype == BF16 else _MAX_F16
    rounded = cast(np.clip(change, -limit, limit), dtype)
    if truncate:
        # The next value toward zero has the next lower bit pattern.
        rounded.view(np.uint16)[np.abs(widen(rounded)) > np.abs(change)] -= 1
    return rounded
