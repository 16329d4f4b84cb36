"""Tensors that are read in blocks, so that no operation needs a copy of the model.

A `Tensor` is a view of a script's parameter, of part of a file, or of a computation on other
tensors. Its values are produced on demand, as flat blocks in C order.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import numpy as np
import numpy.typing as npt
from roost.train.weights.dtypes import BF16, cast, storage_dtype, widen

Array = npt.NDArray[Any]
DType = np.dtype[Any]

BLOCK_SIZE = 2**18
"""The number of elements in a block, which is small enough to stay in the CPU cache."""


class Tensor(ABC):
    """A tensor whose values are read on demand.

    Attributes:
        dtype: The little-endian type of its blocks, or `BF16`.
        shape: Its dimensions.
        size: Its number of elements.
    """

    def __init__(self, dtype: DType, shape: tuple[int, ...]) -> None:
        self.dtype = dtype
        self.shape = shape
        self.size = math.prod(shape)

    @property
    def nbytes(self) -> int:
        """The size of the values in bytes."""
        return self.size * self.dtype.itemsize

    @abstractmethod
    def read(self, start: int, stop: int) -> Array:
        """Return a nonempty range of elements as a flat, contiguous array, which may be a view."""

    def read_into(self, out: Array) -> None:
        """Copy all elements into a flat, contiguous array, converting them to its type."""
        for start, stop in self.ranges():
            out[start:stop] = cast(self.read(start, stop), out.dtype)

    def ranges(self) -> Iterator[tuple[int, int]]:
        """Yield the start and stop index of each block."""
        for start in range(0, self.size, BLOCK_SIZE):
            yield start, min(start + BLOCK_SIZE, self.size)

    def blocks(self) -> Iterator[Array]:
        """Yield all elements, one block at a time."""
        for start, stop in self.ranges():
            yield self.read(start, stop)

    def to_array(self) -> Array:
        """Return the whole tensor as an array, which may be a view; BF16 becomes float32."""
        array = np.empty(self.shape, np.float32 if self.dtype == BF16 else self.dtype)
        self.read_into(array.reshape(-1))
        return array

    def astype(self, dtype: DType) -> "Tensor":
        """Return a view that converts each block to another type."""
        if dtype == self.dtype:
            return self
        return map_blocks(lambda block: cast(block, dtype), dtype, self)


Views = Mapping[str, Tensor]
AnyTensors = Mapping[str, Array | Tensor]


class ComputedTensor(Tensor):
    """A tensor whose blocks come from a function of their start and stop index."""

    def __init__(
        self, dtype: DType, shape: tuple[int, ...], compute: Callable[[int, int], Array]
    ) -> None:
        super().__init__(dtype, shape)
        self._compute = compute

    def read(self, start: int, stop: int) -> Array:
        """Compute a range of elements."""
        return self._compute(start, stop)


class ArrayTensor(Tensor):
    """A view of a NumPy array with any memory layout and byte order."""

    def __init__(self, array: Array) -> None:
        super().__init__(storage_dtype(array.dtype), array.shape)
        self._array = array.view(BF16) if self.dtype == BF16 else array
        is_flat = self._array.flags.c_contiguous and self._array.dtype == self.dtype
        self._flat = self._array.reshape(-1) if is_flat else None

    def read(self, start: int, stop: int) -> Array:
        """Return a range of elements, without copying them if the array is contiguous."""
        if self._flat is not None:
            return self._flat[start:stop]
        block = np.empty(stop - start, self.dtype)
        for piece, span in slice_flat(self._array, start, stop):
            block[span].reshape(piece.shape)[...] = piece
        return block

    def to_array(self) -> Array:
        """Return the array itself, unless NumPy lacks its type."""
        return self._array if self._array.dtype.kind != "V" else super().to_array()

    def assign(self, source: Tensor) -> None:
        """Overwrite the array with the values of a tensor of the same size."""
        if source.size != self.size:
            raise ValueError(f"cannot load a tensor of shape {source.shape} into {self.shape}")
        if self._flat is not None:
            source.read_into(self._flat)
            return
        for start, stop in source.ranges():
            block = cast(source.read(start, stop), self.dtype)
            for piece, span in slice_flat(self._array, start, stop):
                piece[...] = block[span].reshape(piece.shape)


def slice_flat(array: Any, start: int, stop: int, offset: int = 0) -> Iterator[tuple[Any, slice]]:
    """Yield the views that cover a flat range of a strided NumPy array or PyTorch tensor.

    Args:
        array: The array, which need not be contiguous.
        start: The index of the range's first element, in C order.
        stop: The index after its last element.
        offset: The position in the block at which the range begins.

    Yields:
        Each view, with the positions of its elements in the block.
    """
    size = math.prod(array.shape)
    if stop - start == size:
        yield array, slice(offset, offset + size)
        return
    row_size = size // array.shape[0]
    while start < stop:
        row, column = divmod(start, row_size)
        rows = 0 if column else (stop - start) // row_size
        count = rows * row_size or min(row_size - column, stop - start)
        if rows:
            yield array[row : row + rows], slice(offset, offset + count)
        else:
            yield from slice_flat(array[row], column, column + count, offset)
        start, offset = start + count, offset + count


def as_tensor(value: Array | Tensor) -> Tensor:
    """Return a tensor as it is, or a view of an array."""
    return value if isinstance(value, Tensor) else ArrayTensor(np.asarray(value))


def as_views(tensors: AnyTensors) -> dict[str, Tensor]:
    """Apply `as_tensor` to each value."""
    return {name: as_tensor(value) for name, value in tensors.items()}


def to_arrays(tensors: Views) -> dict[str, Array]:
    """Read whole tensors into memory; BF16 becomes float32."""
    return {name: tensor.to_array() for name, tensor in tensors.items()}


def map_blocks(function: Callable[..., Array], dtype: DType, *tensors: Tensor) -> Tensor:
    """Return a view that applies an elementwise function to the blocks of same-shaped tensors."""
    return ComputedTensor(
        dtype,
        tensors[0].shape,
        lambda start, stop: function(*(tensor.read(start, stop) for tensor in tensors)),
    )


def zeros(shape: tuple[int, ...]) -> Tensor:
    """Return a float32 tensor of zeros that takes no memory."""
    dtype = np.dtype(np.float32)
    return ComputedTensor(dtype, shape, lambda start, stop: np.zeros(stop - start, dtype))


def subtract(new: Tensor, base: Tensor) -> Tensor:
    """Return a view of ``new - base`` in float64."""
    return map_blocks(
        lambda after, before: np.subtract(widen(after), widen(before), dtype=np.float64),
        np.dtype(np.float64),
        new,
        base,
    )


def max_magnitude(tensor: Tensor) -> float:
    """Return the largest absolute value of a finite tensor, or 0 if it is empty."""
    blocks = map(widen, tensor.blocks())
    return max((abs(float(max(block.max(), -block.min()))) for block in blocks), default=0.0)


def are_equal(first: Tensor, second: Tensor, *, equal_nan: bool = False) -> bool:
    """Return whether two tensors have the same shape and values, stopping at the first change."""
    if first.shape != second.shape:
        return False
    for left, right in zip(first.blocks(), second.blocks(), strict=True):
        if left.dtype == right.dtype == BF16 and np.array_equal(left.view("u2"), right.view("u2")):
            continue
        if not np.array_equal(widen(left), widen(right), equal_nan=equal_nan):
            return False
    return True
