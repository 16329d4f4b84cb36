"""Pickles whose large arrays are mapped copy-on-write, so that each load is a cheap private copy.

A file holds the page-aligned buffers, the pickle, a JSON list of their ranges, and the length of
that list in eight bytes.
"""

import io
import json
import mmap
import pickle
import sys
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import IO, Any, Final

import numpy as np

_ALIGNMENT: Final = 4096
_LENGTH_BYTES: Final = 8


class ArrayPickler(pickle.Pickler):
    """A pickler that stores CPU tensors as arrays, and so independently of their addresses."""

    def __init__(
        self, file: IO[bytes], on_buffer: Callable[[pickle.PickleBuffer], object] | None
    ) -> None:
        super().__init__(file, 5, buffer_callback=on_buffer)
        self._storages: dict[tuple[int, int], Any] = {}

    def reducer_override(self, obj: Any) -> Any:
        """Reduce a dense tensor to its storage, which its views share."""
        torch = sys.modules.get("torch")
        if torch is None or type(obj) is not torch.Tensor:
            return NotImplemented
        is_dense = obj.is_cpu and obj.layout is torch.strided and not obj.is_nested
        is_special = obj.requires_grad or obj.is_quantized or obj.is_conj() or obj.is_neg()
        if not is_dense or is_special or vars(obj) or not obj.numel():
            return NotImplemented
        storage = obj.untyped_storage()
        if (key := (storage.data_ptr(), storage.nbytes())) not in self._storages:
            self._storages[key] = torch.empty(0, dtype=torch.uint8).set_(storage).numpy()
        layout = obj.storage_offset(), tuple(obj.shape), obj.stride()
        return _rebuild_tensor, (self._storages[key], obj.dtype, layout)


def _rebuild_tensor(data: Any, dtype: Any, layout: tuple[Any, ...]) -> Any:
    torch = sys.modules["torch"]  # Unpickling the dtype imported it.
    storage = torch.from_numpy(data).untyped_storage()
    if data.nbytes < _ALIGNMENT:  # It was not mapped, and may lack PyTorch's alignment.
        storage = storage.clone()
    return torch.empty(0, dtype=dtype, device="cpu").set_(storage, *layout)


def _owner(array: Any) -> Any:
    """Return the array whose memory a view uses, or the array itself."""
    return array.base if type(array.base) is np.ndarray and array.base.flags.forc else array


def _overlapping_owners(arrays: list[Any]) -> set[int]:
    """Return the ids of the owners of which two of these arrays may share memory."""
    ordered = sorted(arrays, key=lambda array: (id(_owner(array)), array.ctypes.data))
    return {
        id(_owner(first))
        for first, second in pairwise(ordered)
        if _owner(first) is _owner(second) and np.may_share_memory(first, second)
    }


def freeze(value: object, file: IO[bytes], reference: Callable[[Any], Any]) -> None:
    """Write a value to an empty file. Arrays that overlap keep sharing their memory.

    Args:
        value: The value.
        file: The file.
        reference: Returns an id for an object that is stored elsewhere, or None to pickle it.
    """
    ranges: list[tuple[int, int]] = []
    arrays, shared = list[Any](), set[int]()

    def append(content: memoryview) -> None:
        file.write(bytes(-file.tell() % _ALIGNMENT))
        ranges.append((file.tell(), file.tell() + content.nbytes))
        file.write(content)

    def is_inline(buffer: pickle.PickleBuffer) -> bool:
        if not (is_small := buffer.raw().nbytes < _ALIGNMENT):
            append(buffer.raw())
        return is_small

    class Pickler(ArrayPickler):
        def persistent_id(self, obj: Any) -> Any:
            return reference(obj)

        def reducer_override(self, obj: Any) -> Any:
            if type(obj) is not np.ndarray or obj.dtype.kind not in "biufc" or not obj.size:
                return super().reducer_override(obj)
            arrays.append(obj)
            if (owner := _owner(obj)) is obj or id(owner) not in shared:
                return NotImplemented
            offset = obj.ctypes.data - owner.ctypes.data
            return np.ndarray, (obj.shape, obj.dtype, owner, offset, obj.strides)

    Pickler(stream := io.BytesIO(), is_inline).dump(value)
    if shared := _overlapping_owners(arrays):
        file.truncate(file.seek(0))
        ranges.clear()
        Pickler(stream := io.BytesIO(), is_inline).dump(value)
    append(stream.getbuffer())
    index = json.dumps(ranges).encode()
    file.write(index + len(index).to_bytes(_LENGTH_BYTES))
    file.flush()


def thaw(file: IO[bytes], resolve: Callable[[Any], Any]) -> Any:
    """Return a private copy of a frozen value. `resolve` is the inverse of `reference`."""
    content = memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY))
    index = content[-_LENGTH_BYTES - int.from_bytes(content[-_LENGTH_BYTES:]) : -_LENGTH_BYTES]
    *buffers, stream = (content[start:end] for start, end in json.loads(bytes(index)))

    class Unpickler(pickle.Unpickler):
        def persistent_load(self, pid: Any) -> Any:
            return resolve(pid)

    return Unpickler(io.BytesIO(stream), buffers=buffers).load()


def load_values(scope: dict[str, Any], suffix: str = ".values") -> dict[str, Any]:
    """Return the variables that `simulate` saved beside a generated module, given its globals."""
    with Path(scope["__file__"]).with_suffix(suffix).open("rb") as file:
        return dict(thaw(file, scope.__getitem__))


def is_readonly_mapping(value: object) -> bool:
    """Return whether a value is an array in a read-only file, which needs no copy."""
    return isinstance(value, np.memmap) and value.mode == "r"
