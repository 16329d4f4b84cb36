"""Element types and conversions, including bfloat16, which NumPy lacks."""

from typing import Any

import numpy as np
import numpy.typing as npt

BF16: np.dtype[Any] = np.dtype("V2")
"""The type of bfloat16 blocks. It is opaque, so arithmetic without `widen` raises an error."""

_FLOAT32 = np.dtype(np.float32)
_BF16_NAN = 0x7FC0
_MAGNITUDE_BITS = 0x7FFF
_INFINITY_BITS = {BF16: 0x7F80, np.dtype(np.float16): 0x7C00}


def storage_dtype(dtype: np.dtype[Any]) -> np.dtype[Any]:
    """Return the type in which an array's blocks are read.

    The bfloat16 type of JAX and TensorFlow becomes `BF16`, and their 8-bit floats become float32.
    """
    if dtype.kind == "V" and "float" in dtype.name:
        return BF16 if dtype.name == "bfloat16" else _FLOAT32
    return dtype.newbyteorder("<") if dtype.byteorder == ">" else dtype


def is_float(dtype: np.dtype[Any]) -> bool:
    """Return whether a type is floating point."""
    return dtype.kind == "f" or dtype == BF16


def widen(block: npt.NDArray[Any]) -> npt.NDArray[Any]:
    """Convert a BF16 block to float32, which is exact; return other blocks unchanged."""
    if block.dtype != BF16:
        return block
    bits = block.view(np.uint16).astype(np.uint32)
    bits <<= 16
    return bits.view(np.float32)


def cast(block: npt.NDArray[Any], dtype: np.dtype[Any]) -> npt.NDArray[Any]:
    """Convert a flat block, rounding to the nearest even value. Overflow gives infinity."""
    if block.dtype == dtype:
        return block
    with np.errstate(over="ignore"):
        values = widen(block).astype(_FLOAT32 if dtype == BF16 else dtype, copy=False)
    if dtype != BF16:
        return values
    bits = values.view(np.uint32)
    rounded = bits >> 16
    rounded &= 1
    rounded += 0x7FFF
    rounded += bits
    rounded >>= 16
    rounded[np.isnan(values)] = _BF16_NAN  # rounding could turn NaN into zero or infinity
    return rounded.astype(np.uint16).view(BF16)


def is_finite(block: npt.NDArray[Any]) -> bool:
    """Return whether a block has no NaN or infinity."""
    if infinity := _INFINITY_BITS.get(block.dtype):
        return bool(np.max(block.view(np.uint16) & _MAGNITUDE_BITS) < infinity)
    return bool(np.isfinite(block).all())
