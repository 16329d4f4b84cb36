"""Pickling of a checkpoint without copies of its tensors.

The pickle holds references to the model's tensors and to large PyTorch tensors, such as an
optimizer's state. Their values follow it, and the file ends with the position of the first value.
"""

import os
import pickle
import sys
from collections.abc import Callable
from functools import partial
from io import BytesIO
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
from roost.train.frameworks.torch_tensors import TorchTensor
from roost.train.weights.stored_tensors import StoredTensor
from roost.train.weights.tensors import Tensor, Views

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
    open_file = partial(file.absolute().open, "rb", buffering=0)
    with file.open("rb") as content:
        content.seek(-_POSITION_BYTES, os.SEEK_END)
        position = int.from_bytes(content.read(), "little")

    def find(_index: int, offset: int, dtype: str, shape: tuple[int, ...]) -> Tensor:
        return StoredTensor(np.dtype(dtype), shape, open_file, position + offset)

    return _Unpickler(stream, find).load()


def split(value: object, prefix: str) -> tuple[bytes, Views]:
    """Return a value's pickle, and views of its large tensors under numbered names."""
    out = BytesIO()
    pickler = _Pickler(out)
    pickler.dump(value)
    return out.getvalue(), {f"{prefix}{n}": tensor for n, tensor in enumerate(pickler.tensors)}


def join(content: bytes, tensors: Views, prefix: str) -> Any:
    """Return the value that `split` took apart."""
    return _Unpickler(BytesIO(content), lambda index, *_: tensors[f"{prefix}{index}"]).load()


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
    def __init__(self, stream: BinaryIO, find: Callable[..., Tensor]) -> None:
        super().__init__(stream)
        self._find = find
        self._loaded: dict[int, Any] = {}

    def persistent_load(self, pid: Any) -> Any:
        index, offset, dtype, shape, options = pid
        if index not in self._loaded:
            stored = self._find(index, offset, dtype, shape)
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
