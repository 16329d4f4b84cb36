"""Writing a downloaded model as a Hugging Face directory that `from_pretrained` loads."""

import json
import shutil
import stat
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from roost.chassis.files import open_atomic, sync, write_atomic
from roost.client.checkpoints.adapter_names import to_file_name
from roost.client.checkpoints.attachments import ADAPTER_CONFIG, BUFFERS
from roost.client.checkpoints.model_file import map_model, write_model
from roost.client.checkpoints.reading import ADAPTER_WEIGHTS, INDEX, WEIGHTS
from roost.client.errors import RoostError
from safetensors import SafetensorError, deserialize

_WEIGHTS_SHARD: Final = "model-00001-of-00002.safetensors"
_BUFFERS_SHARD: Final = "model-00002-of-00002.safetensors"


def link_or_copy(source: Path, target: Path) -> None:
    """Atomically replace `target` with a hard link to `source`, or with a copy of it."""
    link = target.with_name(f".{target.name}.link")
    link.unlink(missing_ok=True)
    try:
        link.hardlink_to(source)
    except OSError:
        with source.open("rb") as content, open_atomic(target) as out:
            shutil.copyfileobj(content, out, 2**20)
    else:
        link.chmod(stat.S_IMODE(target.stat().st_mode) if target.exists() else _default_mode(link))
        sync(link)
        link.replace(target)
        link.unlink(missing_ok=True)  # Renaming does nothing if both names are the same file.


def _default_mode(near: Path) -> int:
    """Return the permissions of a new file. Reading the umask would change it for other threads."""
    probe = near.with_name(f"{near.name}.mode")
    probe.touch()
    try:
        return stat.S_IMODE(probe.stat().st_mode)
    finally:
        probe.unlink()


def write_directory(weights: Path, files: Mapping[str, bytes], folder: Path) -> None:
    """Write a checkpoint directory. Files of the same names are replaced, and others stay.

    Args:
        weights: The model's safetensors file, which is hard-linked if possible.
        files: The model's attachments by name.
        folder: The directory, which is created if necessary.

    Raises:
        OSError: If the directory cannot be written.
        RoostError: If the attached buffers are damaged.
    """
    model = stored = map_model(weights)
    contents = dict(files)
    buffers, name = contents.pop(BUFFERS, None), WEIGHTS
    if ADAPTER_CONFIG in contents:
        name = ADAPTER_WEIGHTS
        model = replace(model, tensors={to_file_name(n): a for n, a in model.tensors.items()})
    elif buffers is not None:  # A shard of their own saves copying the weights.
        name = _WEIGHTS_SHARD
        shards = dict.fromkeys(_tensor_names(buffers), _BUFFERS_SHARD)
        shards |= dict.fromkeys(model.tensors, _WEIGHTS_SHARD)
        size = len(buffers) + weights.stat().st_size
        index = {"metadata": {"total_size": size}, "weight_map": shards}
        contents |= {_BUFFERS_SHARD: buffers, INDEX: json.dumps(index, indent=2).encode()}
    if "format" not in model.metadata:  # Versions of transformers before 5 require it.
        model = replace(model, metadata={"format": "pt", **model.metadata})
    folder.mkdir(parents=True, exist_ok=True)
    if model is stored:
        link_or_copy(weights, folder / name)
    else:
        with open_atomic(folder / name) as out:
            write_model(out, model)
    for file_name, content in contents.items():
        write_atomic(folder / file_name, content)
    # Files from an earlier checkpoint must not take precedence over this one.
    stale = {WEIGHTS, INDEX, ADAPTER_CONFIG} if name != ADAPTER_WEIGHTS else set()
    for file_name in stale - {name, *contents}:
        (folder / file_name).unlink(missing_ok=True)


def _tensor_names(content: bytes) -> list[str]:
    try:
        return sorted(name for name, _ in deserialize(content))  # type: ignore[no-untyped-call]
    except SafetensorError as error:
        raise RoostError(
            f"cannot read the buffers attached to the model: {error}; download only the weights "
            "with `-o FILE.safetensors`"
        ) from error
