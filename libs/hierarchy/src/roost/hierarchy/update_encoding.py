"""Decoding of an upstream model and encoding of a site's update, a block at a time."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import numpy as np
from roost.checkpoints.disk_arrays import allocate_like
from roost.checkpoints.model_file import map_model
from roost.protocol.round.formats.model import Model, ModelFormat, Tensors
from roost.protocol.round.formats.non_trainable import (
    NON_TRAINABLE,
    declared_non_trainable,
    encode_names,
    find_non_trainable,
)
from roost.protocol.round.formats.tensorfile import UPDATE_DTYPES
from roost.train.updates.quantization import QUANTIZED_TYPES, stream_deltas
from roost.train.updates.topk import stream_top_k
from roost.train.weights.dtypes import widen
from roost.train.weights.model_files import open_model, write_update
from roost.train.weights.tensors import Views, as_views, map_blocks, zeros

_TOP: Final = "topk:"


def open_base_model(file: Path, scratch: Path) -> Model:
    """Open the model that upstream sent. A quantized one is converted to a file in `scratch`."""
    model = map_model(file, UPDATE_DTYPES)
    if all(array.dtype != np.int8 for array in model.tensors.values()):
        return model
    return Model(model.form, _materialize(open_model(file), scratch), model.metadata)


def write_site_update(
    file: Path,
    base: Model,
    trained: Model,
    env: Mapping[str, str],
    *,
    samples: int,
    metrics: Mapping[str, Any],
    scratch: Path,
    base_digest: str = "",
) -> Tensors:
    """Write a site's trained model as an update: parameters or compressed deltas, as requested.

    Args:
        file: The destination.
        base: The model received from upstream, possibly quantized.
        trained: The model after local training.
        env: The upstream task's environment, which names the round and the update's encoding.
        samples: The number of samples that the site trained on.
        metrics: The training metrics.
        scratch: The directory for temporary files.
        base_digest: The digest of the upstream version that was loaded; empty if unknown.

    Returns:
        The trained parameters, minus the residual that top-k sparsification left out.
    """
    known, update_type = trained.tensors, env.get("UPDATE_TYPE", "F32")
    old, new = as_views(base.tensors), as_views(trained.tensors)
    sent, metadata = new, dict[str, str]()
    if base.form is not ModelFormat.JSON:
        fixed = find_non_trainable(new, [declared_non_trainable(trained.metadata)], base.metadata)
        if update_type.startswith(_TOP):
            share = float(update_type.removeprefix(_TOP))
            no_residual = {name: zeros(tensor.shape) for name, tensor in new.items()}
            sent, metadata, rest = stream_top_k(old, new, share, no_residual, fixed, scratch)
            known = _materialize(_without_residuals(new, rest), scratch)
        elif update_type in QUANTIZED_TYPES:
            sent, metadata = stream_deltas(old, new, update_type, fixed)
        metadata[NON_TRAINABLE] = encode_names(fixed)
    header = {
        "round_id": env["ROUND_ID"],
        "base_model_uri": env["MODEL_URI"],
        **({"base_digest": base_digest} if base_digest else {}),
        "num_samples": samples,
    }
    is_accepted = env.get("UPDATE_FORMAT") == "safetensors"
    write_update(file, header, metrics, sent, metadata, accepts_safetensors=is_accepted)
    return known


def _without_residuals(tensors: Views, residuals: Views) -> Views:
    return {
        name: map_blocks(
            lambda values, rest: np.subtract(widen(values), rest, dtype=np.float64),
            np.dtype(np.float64),
            tensor,
            residuals[name],
        ).astype(tensor.dtype)
        for name, tensor in tensors.items()
    }


def _materialize(tensors: Views, scratch: Path) -> Tensors:
    """Compute lazy tensors into arrays that are backed by a temporary file."""
    arrays = allocate_like(tensors, scratch)
    for name, tensor in tensors.items():
        tensor.read_into(arrays[name].reshape(-1))
    return arrays
