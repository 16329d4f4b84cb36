"""A checksum of a model's parameters that a training script can log as a metric."""

import zlib
from collections.abc import Iterable

import numpy as np


def checksum(arrays: Iterable[np.ndarray]) -> int:
    """Return a 20-bit checksum, small enough that the mean over the devices is exact."""
    crc = 0
    for array in arrays:
        crc = zlib.crc32(array.tobytes(), crc)
    return crc % 2**20
