"""Reading and writing model files without holding their tensors in memory."""

import mmap
import os
from collections.abc import Mapping
from pathlib import Path
from typing import BinaryIO

from roost.protocol.round.formats.model import (
    Model,
    ModelFormat,
    encode_model,
    is_json,
    iter_safetensors,
    parse_model,
)
from roost.protocol.round.formats.tensorfile import DTYPES, Buffer, read_layout, view


def map_file(path: Path) -> Buffer:
    """Memory-map a file until the last reference to its content is gone. Read a pipe instead."""
    with path.open("rb") as file:
        # Windows cannot delete or rename a file while it is mapped, so small files are read.
        if os.fstat(file.fileno()).st_size <= 2**20:
            return file.read()
        return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


def map_model(path: Path, dtypes: Mapping[str, str] = DTYPES) -> Model:
    """Open a model file, reading only its header. The tensors are read-only views of the file.

    Unlike `parse_model`, this does not check that a safetensors file's values are finite.

    Args:
        path: The file, which must not change while the tensors are in use.
        dtypes: The allowed types, as for `read_layout`.

    Raises:
        OSError: If the file cannot be read.
        RejectedError: If it is not a model.
    """
    content = map_file(path)
    if is_json(content):
        return parse_model(content)
    layout = read_layout(content, dtypes)
    tensors = {entry.name: view(content, entry) for entry in layout.entries}
    return Model(ModelFormat.SAFETENSORS, tensors, layout.metadata)


def write_model(out: BinaryIO, model: Model) -> None:
    """Write the same bytes as `encode_model` returns, without copying the tensors."""
    if model.form is ModelFormat.JSON:
        out.write(encode_model(model))
        return
    metadata = {key: str(value) for key, value in model.metadata.items()}
    out.writelines(iter_safetensors(model.tensors, metadata))
