"""Pickling of a checkpoint without copies of its tensors.

The pickle holds references to the model's tensors and to large PyTorch tensors, such as an
optimizer's state. Their values follow it, and the file ends with the position of the first value.
"""

import os
import pickle
import sys
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
from roost.train.frameworks.torch_tensors import TorchTensor
from roost.train.weights.stored_tensors import StoredTensor
from roost.train.weights.tensors import Tensor

_POSITION_BYTES = 8
_MIN_STREAMED_SIZE = 1024


def dump(value: object, out: BinaryIO) -> None:
    """Write a value, streaming its tensors."""
    pickler = _Pickler(out)
    pickler.dump(value)
    position = out.tell()
    for tensor in pickler.tensors:
        out.writelines(block.view(np.uint8).data for block in tensor.blocks())
    out.write(position.to_bytes(_POSITION_BYTES, "little"))


def load(stream: BinaryIO, file: Path) -> Any:
    """Read a value, or a plain pickle. Each `Tensor` in it becomes a view of the file."""
    return _Unpickler(stream, file).load()


class _Pickler(pickle.Pickler):
    def __init__(self, out: BinaryIO) -> None:
        super().__init__(out, pickle.HIGHEST_PROTOCOL)
        self.tensors: list[Tensor] = []
        self._offset = 0
        # Holding each object keeps its id from being reused.
        self._references: dict[int, tuple[object, tuple[Any, ...]]] = {}

    def persistent_id(self, obj: Any) -> tuple[Any, ...] | None:
        if id(obj) not in self._references:
            if isinstance(obj, Tensor):
                tensor, options = obj, None
            elif _is_plain_torch_tensor(obj):
                tensor, options = TorchTensor(obj), {"dtype": obj.dtype, "device": obj.device}
            else:
                return None
            reference = len(self.tensors), self._offset, tensor.dtype.str, tensor.shape, options
            self._references[id(obj)] = obj, reference
            self.tensors.append(tensor)
            self._offset += tensor.nbytes
        return self._references[id(obj)][1]


class _Unpickler(pickle.Unpickler):
    def __init__(self, stream: BinaryIO, file: Path) -> None:
        super().__init__(stream)
        self._open = partial(file.absolute().open, "rb", buffering=0)
        self._loaded: dict[int, Any] = {}
        with file.open("rb") as content:
            content.seek(-_POSITION_BYTES, os.SEEK_END)
            self._position = int.from_bytes(content.read(), "little")

    def persistent_load(self, pid: Any) -> Any:
        index, offset, dtype, shape, options = pid
        if index not in self._loaded:
            stored = StoredTensor(np.dtype(dtype), shape, self._open, self._position + offset)
            self._loaded[index] = stored
            if options is not None:
                self._loaded[index] = sys.modules["torch"].empty(shape, **options)
                TorchTensor(self._loaded[index]).assign(stored)
        return self._loaded[index]


def _is_plain_torch_tensor(value: Any) -> bool:
    """Return whether a value is a large PyTorch tensor that its values describe completely."""
    torch = sys.modules.get("torch")
    return bool(
        torch is not None
        and type(value) is torch.Tensor
        and value.layout == torch.strided
        and value.is_floating_point()
        and value.numel() >= _MIN_STREAMED_SIZE
        and value.is_contiguous()
        and not (value.requires_grad or value.is_meta or vars(value))
    )
