"""Blockwise reading of a top-k sparsified update."""

from collections.abc import Callable, Mapping
from typing import Final

import numpy as np
import numpy.typing as npt
from roost.protocol.round.formats.sparse_updates import SparseTensor

_MAX_PAIRS_PER_READ: Final = 65_536
_PAIR_BYTES: Final = 2
_NO_POSITION: Final = (-1, 0, 0, -1)

Fill = Callable[[memoryview, int], None]
"""A callback that fills a buffer with a file's bytes, starting at an offset."""


class SparseBlockReader:
    """A block reader for one sparse update. Sequential reads are fast, and any order is correct."""

    def __init__(self, tensors: Mapping[int, SparseTensor], fill: Fill) -> None:
        """Create a reader positioned before the first block.

        Args:
            tensors: The location of each sparse tensor's deltas in the file, by tensor index.
            fill: Reads from the update's file.
        """
        self._tensors, self._fill = tensors, fill
        # The last block's tensor, start offset, first pair and the element index before that pair.
        self._last = _NO_POSITION

    def read(self, tensor: int, start: int, stop: int) -> npt.NDArray[np.float32]:
        """Return elements ``start`` to ``stop`` of a tensor's deltas as a dense array."""
        source, block = self._tensors[tensor], np.zeros(stop - start, np.float32)
        last_tensor, last_start, pair, index = self._last
        if last_tensor != tensor or last_start > start:
            pair, index = 0, -1
        self._last = (tensor, start, pair, index)
        while pair < source.pairs and index < stop - 1:
            # Each pair advances by at least one element.
            pairs = self._pairs(source, pair, min(stop - 1 - index, _MAX_PAIRS_PER_READ))
            indices = index + np.cumsum(pairs[:, 0], dtype=np.int64)
            first, end = np.searchsorted(indices, (start, stop)).tolist()
            block[indices[first:end] - start] = pairs[first:end, 1] * source.scale
            if index < start:
                before = int(indices[first - 1]) if first else index
                self._last = (tensor, start, pair + first, before)
            pair, index = pair + len(pairs), int(indices[-1])
        return block

    def _pairs(self, source: SparseTensor, first: int, most: int) -> npt.NDArray[np.int8]:
        count = min(most, source.pairs - first)
        buffer = bytearray(count * _PAIR_BYTES)
        self._fill(memoryview(buffer), source.start + first * _PAIR_BYTES)
        return np.frombuffer(buffer, np.int8).reshape(count, _PAIR_BYTES)
