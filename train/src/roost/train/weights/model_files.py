"""Reading and writing a task's model and update files, one block at a time.

A model is a safetensors file or JSON (``{"w": …, "b": …}``). An update is a MessagePack map whose
``update`` is a safetensors file (rules MODEL-002 and UPDATE-003 of the round protocol). A large
update is a plain safetensors file with the map's other fields in its metadata.
"""

import json
import os
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import msgpack
import numpy as np
from roost.train.errors import InvalidModelError
from roost.train.weights.dtypes import BF16
from roost.train.weights.stored_tensors import StoredTensor
from roost.train.weights.tensors import (
    AnyTensors,
    Array,
    Tensor,
    Views,
    as_views,
    map_blocks,
    to_arrays,
)
from roost.train.weights.writeback import write_blocks
from safetensors import safe_open

Tensors = Mapping[str, Array]

MAX_PACKED_BYTES = 64 * 2**20
"""The size of tensors above which an update is plain safetensors, if the receiver accepts that."""

_JSON_TENSORS = ("w", "b")

# A safetensors file begins with its header's length; the header is padded to a multiple of this.
_LENGTH_BYTES = 8
_METADATA = "__metadata__"
_UPDATE_FIELDS = "roost.update"
# In the order in which the safetensors library stores them.
_DTYPES: dict[str, np.dtype[Any]] = {
    name: np.dtype(code)
    for name, code in {
        "U64": "<u8", "I64": "<i8", "F64": "<f8", "F32": "<f4", "U32": "<u4", "I32": "<i4",
        "BF16": BF16.str, "F16": "<f2", "U16": "<u2", "I16": "<i2", "I8": "i1", "U8": "u1",
        "BOOL": "?",
    }.items()
}  # fmt: skip
_DTYPE_NAMES = {dtype: name for name, dtype in _DTYPES.items()}
# The marker of each MessagePack binary type, by the size of its length field.
_BINARY_MARKERS = {1: b"\xc4", 2: b"\xc5", 4: b"\xc6"}


def open_model(file: Path) -> dict[str, Tensor]:
    """Return views of the tensors of a safetensors or JSON model; JSON values become float64.

    Int8 tensors that have a scale in the metadata are dequantized to float32. The file must not
    change while the views are in use.

    Raises:
        InvalidModelError: If a tensor has an unsupported type.
    """
    if _is_json(file):
        document = json.loads(file.read_bytes())
        names = [name for name in _JSON_TENSORS if name in document]
        return as_views({name: np.asarray(document[name], np.float64) for name in names})
    metadata = read_metadata(file)  # also validates the header
    with file.open("rb") as content:
        length = int.from_bytes(content.read(_LENGTH_BYTES), "little")
        header = json.loads(content.read(length))
    header.pop(_METADATA, None)
    open_file = partial(file.absolute().open, "rb", buffering=0)
    tensors: dict[str, Tensor] = {}
    for name, entry in header.items():
        if entry["dtype"] not in _DTYPES:
            raise InvalidModelError(
                f"cannot read {name!r} in {file}: its type is {entry['dtype']}; convert the model "
                "to BF16, F16, F32 or F64"
            )
        offset = _LENGTH_BYTES + length + entry["data_offsets"][0]
        tensor = StoredTensor(_DTYPES[entry["dtype"]], tuple(entry["shape"]), open_file, offset)
        tensors[name] = tensor
        if tensor.dtype == np.int8 and (scale := metadata.get(f"scale.{name}")):
            dequantize = partial(np.multiply, np.float32(scale), dtype=np.float32)
            tensors[name] = map_blocks(dequantize, _DTYPES["F32"], tensor)
    return tensors


def read_model(file: Path) -> dict[str, Array]:
    """Read a whole model into memory; JSON values become float64, and BF16 becomes float32."""
    return to_arrays(open_model(file))


def read_metadata(file: Path) -> dict[str, str]:
    """Return a safetensors file's metadata; empty for a JSON model."""
    if _is_json(file):
        return {}
    with safe_open(file, "np") as reader:
        return reader.metadata() or {}


def _is_json(file: Path) -> bool:
    with file.open("rb") as content:
        start = content.read(_LENGTH_BYTES)
    return start.lstrip()[:1] == b"{" and b"\0" not in start


def write_model(file: Path, tensors: AnyTensors, metadata: Mapping[str, str] | None = None) -> None:
    """Write a model as a safetensors file."""
    views = _in_file_order(tensors)
    _write(file, _encode_header(views, metadata or {}), views)


def write_update(
    file: Path,
    header: Mapping[str, Any],
    metrics: Mapping[str, Any],
    tensors: AnyTensors,
    metadata: Mapping[str, str] | None = None,
    *,
    accepts_safetensors: bool = False,
) -> None:
    """Write a device's model update to the task's output file.

    Args:
        file: The destination path.
        header: ``round_id``, ``base_model_uri`` and ``num_samples``.
        metrics: Training metrics by name, with the base model's evaluation under ``base``.
        tensors: The new parameters in the base model's dtypes, or their deltas from it.
        metadata: Specifies whether the tensors are deltas, and how to decode them.
        accepts_safetensors: Whether the receiver accepts a plain safetensors file. An update of
            4 GiB or more is always written as one, because MessagePack cannot hold it.
    """
    views, metadata = _in_file_order(tensors), metadata or {}
    fields = {**header, "metrics": dict(metrics)}
    size = sum(tensor.nbytes for tensor in views.values())
    start = _encode_header(views, metadata)
    envelope = _encode_envelope(fields, len(start) + size)
    if envelope is None or (accepts_safetensors and size > MAX_PACKED_BYTES):
        _write(file, _encode_header(views, {**metadata, _UPDATE_FIELDS: json.dumps(fields)}), views)
    else:
        _write(file, envelope + start, views)


def _encode_envelope(fields: Mapping[str, Any], length: int) -> bytes | None:
    """Return the MessagePack map up to the content of ``update``; None if that is too long."""
    for width, marker in _BINARY_MARKERS.items():
        if length < 256**width:
            packed: bytes = msgpack.packb({**fields, "update": None})
            return packed[:-1] + marker + length.to_bytes(width, "big")  # replaces the nil byte
    return None


def _in_file_order(tensors: AnyTensors) -> dict[str, Tensor]:
    """Sort tensors by type, widest first so that all are aligned, and then by name."""
    views, order = as_views(tensors), list(_DTYPE_NAMES)
    for name, tensor in views.items():
        if tensor.dtype not in _DTYPE_NAMES:
            raise InvalidModelError(
                f"cannot store {name!r}: safetensors has no type {tensor.dtype}; use float32"
            )
    return dict(sorted(views.items(), key=lambda item: (order.index(item[1].dtype), item[0])))


def _encode_header(tensors: Views, metadata: Mapping[str, str]) -> bytes:
    """Encode a safetensors header deterministically, so that a repeated update has one digest."""
    header: dict[str, Any] = {_METADATA: dict(sorted(metadata.items()))} if metadata else {}
    offset = 0
    for name, tensor in tensors.items():
        header[name] = {
            "dtype": _DTYPE_NAMES[tensor.dtype],
            "shape": tensor.shape,
            "data_offsets": (offset, offset + tensor.nbytes),
        }
        offset += tensor.nbytes
    # Every release escapes non-ASCII names under this condition.
    text = json.dumps(header, separators=(",", ":"), ensure_ascii=len(metadata) > 1).encode()
    text += b" " * (-len(text) % _LENGTH_BYTES)
    return len(text).to_bytes(_LENGTH_BYTES, "little") + text


def _write(file: Path, start: bytes, tensors: Views) -> None:
    """Write a file atomically. If reading a tensor raises an error, nothing is left behind."""
    unfinished = file.with_name(f".{file.name}.part")
    try:
        with unfinished.open("wb") as out:
            out.write(start)
            blocks = (block for tensor in tensors.values() for block in tensor.blocks())
            write_blocks(out, (block.view(np.uint8).data for block in blocks))
        os.replace(unfinished, file)  # noqa: PTH105 - says that it replaces
    finally:
        unfinished.unlink(missing_ok=True)
