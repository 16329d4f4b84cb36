"""Blockwise access to PyTorch tensors on any device, with any memory layout."""

import sys
from typing import Any

import numpy as np
from roost.train.weights.dtypes import BF16
from roost.train.weights.tensors import Array, ArrayTensor, Tensor, slice_flat


class TorchTensor(Tensor):
    """A view of a PyTorch tensor of real numbers. 8-bit floats are read as float32."""

    def __init__(self, value: Any) -> None:
        self._torch = torch = sys.modules["torch"]
        self._value = value.detach()
        is_8_bit = value.is_floating_point() and value.element_size() == 1
        self._read_as = torch.float32 if is_8_bit else value.dtype
        is_shared = _is_in_host_memory(value) and not is_8_bit
        self._shared = ArrayTensor(self._to_numpy(self._value)) if is_shared else None
        sample = self._shared or self._to_numpy(torch.empty(0, dtype=self._read_as, device="cpu"))
        super().__init__(sample.dtype, tuple(value.shape))

    def read(self, start: int, stop: int) -> Array:
        """Return a range of elements, copying only that range from an accelerator."""
        if self._shared is not None:
            return self._shared.read(start, stop)
        block = self._torch.empty(stop - start, dtype=self._read_as, device="cpu")
        for piece, span in slice_flat(self._value, start, stop):
            block[span].view(piece.shape).copy_(piece)
        return self._to_numpy(block)

    def to_array(self) -> Array:
        """Return the whole tensor, sharing its memory if possible; BF16 becomes float32."""
        return super().to_array() if self._shared is None else self._shared.to_array()

    def assign(self, source: Tensor) -> None:
        """Overwrite the tensor in place with the values of a tensor of the same size."""
        if source.size != self.size:
            raise ValueError(f"cannot load a tensor of shape {source.shape} into {self.shape}")
        if self._shared is not None and source.dtype == self.dtype:
            self._shared.assign(source)
            return
        for start, stop in source.ranges():
            block = to_torch(source.read(start, stop))
            for piece, span in slice_flat(self._value, start, stop):
                piece.copy_(block[span].view(piece.shape))

    def _to_numpy(self, value: Any) -> Array:
        is_bf16 = value.dtype == self._torch.bfloat16
        array: Array = (
            value.view(self._torch.int16).numpy().view(BF16) if is_bf16 else value.numpy()
        )
        return array


def to_torch(array: Array) -> Any:
    """Return an array as a PyTorch tensor that shares its memory, unless it is read-only."""
    torch = sys.modules["torch"]
    array = np.require(array, requirements="W")  # PyTorch warns of arrays that are read-only
    if array.dtype == BF16:
        return torch.from_numpy(array.view(np.int16)).view(torch.bfloat16)
    return torch.from_numpy(array)


def _is_in_host_memory(value: Any) -> bool:
    return bool(value.device.type == "cpu")
