"""Arrays that live in temporary files, for computing on models that may be larger than memory."""

import math
import mmap
import os
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, Protocol

import numpy as np
from roost.protocol.round.formats.tensorfile import Array, block_ranges

_BLOCK_VALUES: Final = 2**18
_MAX_IN_MEMORY_BYTES: Final = 2**20
_ALIGNMENT: Final = 8


class Shaped(Protocol):
    """Anything that has a tensor's type and shape."""

    @property
    def dtype(self) -> np.dtype[Any]:
        """The type of the elements."""

    @property
    def shape(self) -> tuple[int, ...]:
        """The dimensions."""


def allocate_like(tensors: Mapping[str, Shaped], folder: Path) -> dict[str, Array]:
    """Return writable arrays of zeros with the same types and shapes, backed by one unnamed file.

    Args:
        tensors: The tensors whose names, types and shapes to use.
        folder: The directory of the file, which disappears with the last array.

    Raises:
        OSError: If the disk is full.
    """
    offsets, size = {}, 0
    for name, array in tensors.items():
        offsets[name] = size
        size += math.prod(array.shape) * array.dtype.itemsize
        size += -size % _ALIGNMENT
    content = bytearray(size) if size <= _MAX_IN_MEMORY_BYTES else _map_temporary(folder, size)
    return {
        name: np.ndarray(array.shape, array.dtype, content, offsets[name])
        for name, array in tensors.items()
    }


def _map_temporary(folder: Path, size: int) -> mmap.mmap:
    with tempfile.TemporaryFile(dir=folder) as file:
        file.truncate(size)
        if hasattr(os, "posix_fallocate"):  # Otherwise a full disk would end in SIGBUS.
            os.posix_fallocate(file.fileno(), 0, size)
        return mmap.mmap(file.fileno(), size)


def iter_blocks(*arrays: Array) -> Iterator[tuple[Array, ...]]:
    """Yield matching flat views of contiguous arrays of one size, a small block at a time."""
    flat = [array.reshape(-1) for array in arrays]
    for start, stop in block_ranges(flat[0].size, _BLOCK_VALUES):
        yield tuple(array[start:stop] for array in flat)
