"""Writing a downloaded model as a Hugging Face directory that `from_pretrained` loads."""

import itertools
import json
import shutil
import stat
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from roost.chassis.files import open_atomic, sync, write_atomic
from roost.chassis.user_errors import RoostError, UsageError
from roost.checkpoints.adapter_names import FILE_NAMES, PROMPT, plan_adapter_file
from roost.checkpoints.attachments import ADAPTER_CONFIG, BUFFERS
from roost.checkpoints.model_file import map_file, map_model, write_model
from roost.checkpoints.reading import ADAPTER_WEIGHTS, INDEX, WEIGHTS
from roost.protocol.round.formats.model import Model
from roost.protocol.round.formats.tensorfile import read_header
from roost.wire.refusal import RejectedError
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
        sync(target.parent)


def _default_mode(near: Path) -> int:
    """Return the permissions of a new file. Reading the umask would change it for other threads."""
    probe = near.with_name(f"{near.name}.mode")
    probe.touch()
    try:
        return stat.S_IMODE(probe.stat().st_mode)
    finally:
        probe.unlink()


def check_complete(model: Model, folder: Path) -> None:
    """Check that a model without a configuration is not known to be part of a larger one.

    `from_pretrained` would initialize the missing weights randomly.

    Raises:
        UsageError: If it lacks its frozen parameters, or tensors of the checkpoint in `folder`.
    """
    if "frozen" in model.metadata:
        problem = "its frozen parameters (keep_frozen=True)"
    elif missing := _stored_names(folder) - model.tensors.keys():
        problem = f"{min(missing)!r}, which the checkpoint there has"
    else:
        return
    raise UsageError(
        f"cannot save the model in the directory {folder}: it lacks {problem}. Save it with "
        "`-o FILE.safetensors`, and load that into the complete model with `fl.load`"
    )


def _stored_names(folder: Path) -> set[str]:
    """Return the names of the tensors in a checkpoint directory; empty if it has no valid one."""
    with suppress(OSError, RejectedError, ValueError, LookupError, TypeError):
        if not (folder / WEIGHTS).exists():
            return set(json.loads((folder / INDEX).read_bytes())["weight_map"])
        return set(read_header(map_file(folder / WEIGHTS)).tensors)
    return set()


def write_directory(
    weights: Path,
    files: Mapping[str, bytes],
    folder: Path,
    warn: Callable[[str], None] = lambda _message: None,
) -> None:
    """Write a checkpoint directory. Files of the same names are replaced, and others stay.

    Args:
        weights: The model's safetensors file, which is hard-linked if possible.
        files: The model's attachments by name.
        folder: The directory, which is created if necessary.
        warn: Receives a message for each renamed file, and for an incomplete adapter.

    Raises:
        OSError: If the directory cannot be written.
        RoostError: If the attached buffers are damaged, or only PEFT can write the adapter.
    """
    model = stored = map_model(weights)
    contents = dict(files)
    buffers, name = contents.pop(BUFFERS, None), WEIGHTS
    if ADAPTER_CONFIG in contents:
        name = ADAPTER_WEIGHTS
        model = _as_adapter(model, weights, folder, warn)
    elif buffers is not None:  # A separate shard saves copying the weights.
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
    for file_name in sorted(stale - {name, *contents}):
        if (file := folder / file_name).exists():
            backup = file.rename(_unused_path(file, ".bak"))
            warn(f"renamed {file} to {backup.name}, so that `from_pretrained` loads the new model")


def _unused_path(stem: Path, suffix: str) -> Path:
    numbers = itertools.chain([""], (f".{number}" for number in itertools.count(2)))
    paths = (stem.with_name(f"{stem.name}{number}{suffix}") for number in numbers)
    return next(path for path in paths if not path.exists())


def _as_adapter(model: Model, weights: Path, folder: Path, warn: Callable[[str], None]) -> Model:
    """Return a model under the names that PEFT loads."""
    sources = plan_adapter_file(model.tensors, model.metadata)
    missing = [name for name, source in sources.items() if source is None]
    fix = "load it into the script's model with `fl.load`, and call `save_pretrained`"
    if PROMPT in missing:
        folder.mkdir(parents=True, exist_ok=True)
        link_or_copy(weights, copy := _unused_path(folder / "prompt_encoder", ".safetensors"))
        raise RoostError(
            "cannot write this adapter: only PEFT can compute its prompt. The trained encoder is "
            f"in {copy}; {fix}"
        )
    if missing:
        warn(
            f"the adapter lacks tensors that stayed on the devices, such as {missing[0]!r}. For a "
            f"complete one, save the model with `-o FILE.safetensors`, {fix}"
        )
    return Model(
        model.form,
        {name: model.tensors[source] for name, source in sources.items() if source},
        {key: value for key, value in model.metadata.items() if key != FILE_NAMES},
    )


def _tensor_names(content: bytes) -> list[str]:
    try:
        return sorted(name for name, _ in deserialize(content))  # type: ignore[no-untyped-call]
    except SafetensorError as error:
        raise RoostError(
            f"cannot read the buffers attached to the model: {error}; download only the weights "
            "with `-o FILE.safetensors`"
        ) from error
