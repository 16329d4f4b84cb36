"""Tensors whose values stay on disk until a block is read."""

import os
import tempfile
import weakref
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path
from typing import Any

import numpy as np
from roost.train.weights.tensors import Array, DType, Tensor

_MAX_SPOOL_MEMORY = 8 * 2**20


class StoredTensor(Tensor):
    """A tensor in a file, in C order.

    Args:
        dtype: The type of its elements.
        shape: Its dimensions.
        open_file: Returns a context manager for the binary file.
        offset: The position of its first byte.
    """

    def __init__(
        self,
        dtype: DType,
        shape: tuple[int, ...],
        open_file: Callable[[], AbstractContextManager[Any]],
        offset: int,
    ) -> None:
        super().__init__(dtype, shape)
        self._open_file = open_file
        self._offset = offset

    def read(self, start: int, stop: int) -> Array:
        """Read a range of elements from the file."""
        block = np.empty(stop - start, self.dtype)
        self._fill(block, start)
        return block

    def read_into(self, out: Array) -> None:
        """Read the file straight into the array if their types match."""
        if out.dtype == self.dtype:
            self._fill(out, 0)
        else:
            super().read_into(out)

    def _fill(self, out: Array, start: int) -> None:
        remaining = out.view(np.uint8).data
        with self._open_file() as file:
            file.seek(self._offset + start * self.dtype.itemsize)
            while remaining.nbytes:
                count = file.readinto(remaining)
                if not count:
                    raise OSError(f"{file.name} was truncated while its tensors were in use")
                remaining = remaining[count:]


class TensorSpool:
    """Temporary storage for tensors: in memory up to 8 MiB, and in an unnamed file beyond that.

    The file disappears with the last of its tensors, or when the process exits or is killed.

    Args:
        folder: Where to create the file. If it is None or not writable, the system's temporary
            folder is used, which may be backed by memory.
    """

    def __init__(self, folder: Path | None = None) -> None:
        if folder is not None:
            with suppress(OSError):
                folder.mkdir(parents=True, exist_ok=True)
        usable = str(folder) if folder is not None and os.access(folder, os.W_OK) else None
        self._file = tempfile.SpooledTemporaryFile(_MAX_SPOOL_MEMORY, dir=usable)  # noqa: SIM115 - closed below
        weakref.finalize(self, self._file.close)

    def add(self, tensor: Tensor) -> Tensor:
        """Store a copy of a tensor and return it."""
        offset, _ = self._append(tensor.blocks())
        return StoredTensor(tensor.dtype, tensor.shape, self._open, offset)

    def add_rows(self, blocks: Iterable[Array], dtype: DType, columns: int) -> Tensor:
        """Store a matrix whose number of rows is not known in advance, and return it."""
        offset, size = self._append(blocks)
        return StoredTensor(dtype, (size // columns, columns), self._open, offset)

    def _append(self, blocks: Iterable[Array]) -> tuple[int, int]:
        offset, size = self._file.seek(0, os.SEEK_END), 0
        for block in blocks:
            self._file.write(block.reshape(-1).view(np.uint8).data)
            size += block.size
        self._file.flush()
        return offset, size

    def _open(self) -> AbstractContextManager[Any]:
        return nullcontext(self._file)
