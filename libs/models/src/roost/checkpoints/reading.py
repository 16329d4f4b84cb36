"""Reading a checkpoint to publish: a model file, or a Hugging Face directory."""

import contextlib
import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from roost.chassis.user_errors import UsageError
from roost.checkpoints import attachments
from roost.checkpoints.adapter_names import FILE_NAMES, to_file_name, to_module_name
from roost.checkpoints.attachments import ADAPTER_CONFIG, BUFFERS, CONFIG
from roost.checkpoints.model_file import map_file
from roost.protocol.round.formats.model import (
    Model,
    ModelFormat,
    check_tensors,
    is_json,
    parse_model,
)
from roost.protocol.round.formats.tensorfile import (
    DTYPES,
    MAX_HEADER_BYTES,
    Array,
    Buffer,
    header_end,
    read_header,
    read_layout,
    view,
)
from roost.wire.name_lists import abbreviate_names
from roost.wire.quantities import format_count, format_size
from roost.wire.refusal import RejectedError
from safetensors.numpy import save

WEIGHTS: Final = "model.safetensors"
ADAPTER_WEIGHTS: Final = "adapter_model.safetensors"
INDEX: Final = "model.safetensors.index.json"

_BUFFER_DTYPES: Final = {
    "BOOL": "|b1",
    "U8": "|u1",
    "I8": "|i1",
    **{f"{kind}{8 * size}": f"<{kind.lower()}{size}" for kind in "IU" for size in (2, 4, 8)},
}
_LFS_POINTER: Final = b"version https://git-lfs"
_SHARD: Final = re.compile(r".*-\d+-of-\d+\.safetensors")
_PICKLE_SUFFIXES: Final = (".bin", ".pt", ".pth", ".ckpt")
_OTHER_SUFFIXES: Final = (".gguf", ".h5", ".msgpack", ".onnx")
_COMPUTED: Final = re.compile(r".*\.(masked_bias|rotary_emb\.inv_freq|embeddings\.position_ids)")
_CAUSAL_MASK: Final = re.compile(r".*\.(attn|attention|crossattention)\.(bias|causal_mask)")
_CONFIG_SUFFIXES: Final = (".json", ".yaml", ".yml", ".toml", ".jinja", ".py")
# Hidden files, shard indexes, the records of a training run, and exports to other formats.
_NOT_LOADED: Final = re.compile(
    r"\..*|.*\.index\.json|trainer_state\.json|.*_results\.json|checkpoint-\d+"
    r"|onnx|openvino|coreml|original"
)
_DOWNLOAD_AGAIN: Final = "download the checkpoint again, for example with `hf download`"
_CONVERT: Final = (
    "load the model with `from_pretrained` and write it to a new directory with `save_pretrained`"
)
_DEQUANTIZE: Final = "push the original BF16, F16 or F32 checkpoint"


@dataclass(frozen=True)
class Checkpoint:
    """A checkpoint that is ready to publish.

    Attributes:
        model: The model. Its tensors are views of the checkpoint's files.
        archives: The models that hold its attachments, by name. They must be published first.
    """

    model: Model
    archives: Mapping[str, Model] = field(default_factory=dict)


def read_checkpoint(path: Path, warn: Callable[[str], None]) -> Checkpoint:
    """Open and validate a model file or a Hugging Face directory.

    Args:
        path: A safetensors or JSON file, a checkpoint directory, or a model's folder in the hub
            cache.
        warn: Receives a message for each part of the checkpoint that is left out.

    Raises:
        UsageError: If the checkpoint is unreadable, incomplete or unsupported.
    """
    try:
        if path.is_dir():
            return _read_directory(_resolve_snapshot(path), warn)
        return Checkpoint(_read_file(path))
    except OSError as error:
        raise UsageError(f"cannot read {error.filename or path}: {error.strerror}") from error
    except RejectedError as error:
        raise UsageError(f"{path} is not a model: {error}") from error


def _read_file(path: Path) -> Model:
    if path.name == INDEX or (_SHARD.fullmatch(path.name) and path.with_name(INDEX).exists()):
        raise UsageError(f"{path} is part of a sharded checkpoint; push its directory instead")
    content = _open(path)
    try:
        return parse_model(content)
    except RejectedError:
        if path.suffix in (*_PICKLE_SUFFIXES, *_OTHER_SUFFIXES):
            raise _unsupported_format(path) from None
        _check_complete(path, content)
        raise


def _resolve_snapshot(folder: Path) -> Path:
    """Return the current snapshot of a model's folder in the hub cache, or the folder itself."""
    snapshots, main = folder / "snapshots", folder / "refs" / "main"
    if not snapshots.is_dir() or any(folder.glob("*.safetensors")):
        return folder
    revisions = {entry.name: entry for entry in snapshots.iterdir() if entry.is_dir()}
    if main.is_file() and (current := revisions.get(main.read_text(errors="replace").strip())):
        return current
    if len(revisions) != 1:
        raise UsageError(f"{snapshots} has {len(revisions)} snapshots; push the one that you want")
    return revisions.popitem()[1]


def _read_directory(folder: Path, warn: Callable[[str], None]) -> Checkpoint:
    shards = _find_shards(folder)
    is_adapter = list(shards) == [folder / ADAPTER_WEIGHTS]
    config_name = ADAPTER_CONFIG if is_adapter else CONFIG
    skipped = {BUFFERS, CONFIG, ADAPTER_CONFIG} - {config_name}
    files = _read_small_files(folder, skipped)
    config = _check_config(folder / config_name, files, warn)
    if omitted := _find_omitted_configuration(folder, {*files, *skipped}):
        warn(
            "left out files that may affect how the model loads: "
            f"{abbreviate_names(omitted)}; copy them into any directory that "
            "you pull"
        )
    tensors, metadata = _read_shards(shards)
    weights, buffers = _split_tensors(folder, tensors, warn)
    if is_adapter and buffers:
        raise UsageError(
            f"cannot push the adapter in {folder}: devices would not receive its integer tensor "
            f"{min(buffers)!r}. Load the adapter in the script, which then creates version 0"
        )
    if is_adapter and config.get("peft_type") == "LORA":
        saved = [str(module) for module in config.get("modules_to_save") or ()]
        weights = {to_module_name(name, saved): array for name, array in weights.items()}
    elif is_adapter and (verbatim := {n: n for n in weights if to_file_name(n) != n}):
        metadata[FILE_NAMES] = json.dumps(verbatim)
    check_tensors(weights)
    _check_attachment_size(folder, sum(map(len, files.values())), buffers)
    if buffers:
        files[BUFFERS] = save(buffers, {"format": "pt"})
    model = Model(ModelFormat.SAFETENSORS, weights, {"format": "pt", **metadata})
    return Checkpoint(*attachments.attach(model, files))


def _find_shards(folder: Path) -> dict[Path, set[str] | None]:
    """Return the weight files, each with the tensors that the index assigns to it, if any."""
    names = sorted(entry.name for entry in folder.iterdir() if not entry.name.startswith("."))
    if WEIGHTS in names:  # The same precedence as in `from_pretrained`.
        return {folder / WEIGHTS: None}
    if INDEX in names:
        return dict(_read_index(folder / INDEX))
    if ADAPTER_WEIGHTS in names:
        return {folder / ADAPTER_WEIGHTS: None}
    candidates = [name for name in names if name.endswith(".safetensors")]
    if any(map(_SHARD.fullmatch, candidates)):
        raise UsageError(f"{folder} has shards but no {INDEX}; {_DOWNLOAD_AGAIN}")
    if len(candidates) == 1:
        return {folder / candidates[0]: None}
    if candidates:
        raise UsageError(
            f"{folder} has several weight files ({', '.join(candidates[:5])}) and no {INDEX}; "
            f"rename the one to push to {WEIGHTS}"
        )
    others = [name for name in names if name.endswith((*_PICKLE_SUFFIXES, *_OTHER_SUFFIXES))]
    if others:
        raise _unsupported_format(folder / min(others, key=lambda n: "pytorch_model" not in n))
    raise UsageError(
        f"{folder} has no {WEIGHTS}, {INDEX} or {ADAPTER_WEIGHTS}; specify a directory that "
        "`save_pretrained` or `hf download` wrote"
    )


def _unsupported_format(file: Path) -> UsageError:
    is_pickle = file.suffix in _PICKLE_SUFFIXES
    reason = "is a pickle file, which can run code" if is_pickle else "is in another format"
    return UsageError(f"{file} {reason}; Roost reads only safetensors. To convert it, {_CONVERT}")


def _read_index(index: Path) -> dict[Path, set[str]]:
    weight_map = _parse_json(index, _open(index)).get("weight_map")
    if not isinstance(weight_map, dict) or not weight_map:
        raise UsageError(f"{index} has no weight_map; {_DOWNLOAD_AGAIN}")
    shards: dict[Path, set[str]] = {}
    for tensor, name in weight_map.items():
        # Check the name, not the link's target: a hub snapshot consists of links to other folders.
        if not isinstance(name, str) or name in ("", ".", "..") or re.search(r"[/\\:\0]", name):
            raise UsageError(
                f"{index} points outside its directory, to {name!r:.100}; shards must be files "
                "next to the index"
            )
        shards.setdefault(index.with_name(name), set()).add(tensor)
    if missing := sorted(shard.name for shard in shards if not shard.exists()):
        raise UsageError(
            f"{index.parent} lacks {len(missing)} of {format_count(len(shards), 'shard')}, such as "
            f"{missing[0]}; {_DOWNLOAD_AGAIN}"
        )
    return shards


def _open(file: Path) -> Buffer:
    """Return a file's content, or explain why it is only a placeholder."""
    if file.is_symlink() and not file.exists():
        raise UsageError(
            f"{file} is a broken link to {file.readlink()}; copy a hub cache snapshot with "
            f"`cp -rL`, or {_DOWNLOAD_AGAIN}"
        )
    content = map_file(file)
    if content[: len(_LFS_POINTER)] == _LFS_POINTER:
        raise UsageError(
            f"{file} is a Git LFS pointer, not the file itself; run `git lfs pull` in {file.parent}"
        )
    return content


def _parse_json(file: Path, content: Buffer) -> dict[str, Any]:
    try:
        document = json.loads(bytes(content).decode())
    except (ValueError, RecursionError) as error:
        raise UsageError(f"{file} is not valid JSON ({error}); {_DOWNLOAD_AGAIN}") from error
    if not isinstance(document, dict):
        raise UsageError(f"{file} is not a JSON object; {_DOWNLOAD_AGAIN}")
    return document


def _check_complete(file: Path, content: Buffer) -> None:
    """Raise `UsageError` if a safetensors file is shorter than its header declares."""
    expected = header_end(content)
    if expected > 8 + MAX_HEADER_BYTES or is_json(content):
        return
    with contextlib.suppress(RejectedError, ValueError, LookupError, TypeError):
        expected += max(entry["data_offsets"][1] for entry in read_header(content).tensors.values())
    if len(content) < expected:
        raise UsageError(
            f"{file} is truncated: it has {len(content):,} bytes but needs at least {expected:,}; "
            f"{_DOWNLOAD_AGAIN}"
        )


def _read_shards(shards: Mapping[Path, set[str] | None]) -> tuple[dict[str, Array], dict[str, str]]:
    tensors: dict[str, Array] = {}
    metadata: dict[str, str] = {}
    for shard, listed in sorted(shards.items()):
        content = _open(shard)
        try:
            layout = read_layout(content, {**DTYPES, **_BUFFER_DTYPES})
        except RejectedError as error:
            _check_complete(shard, content)
            fix = _DEQUANTIZE if "'F8_" in error.detail else _DOWNLOAD_AGAIN
            raise UsageError(f"cannot read {shard}: {error.detail}; {fix}") from error
        stored = {entry.name: view(content, entry) for entry in layout.entries}
        if missing := (listed or set()) - stored.keys():
            raise UsageError(
                f"{shard} lacks the tensor {min(missing)!r}, which {INDEX} assigns to it; the "
                f"files may be from different revisions, so {_DOWNLOAD_AGAIN}"
            )
        # Of a tensor that several shards hold, the index names the copy to use.
        tensors = {**stored, **tensors, **{name: stored[name] for name in listed or ()}}
        metadata |= layout.metadata
    return tensors, metadata


def _split_tensors(
    folder: Path, tensors: Mapping[str, Array], warn: Callable[[str], None]
) -> tuple[dict[str, Array], dict[str, Array]]:
    """Return the tensors to train and the integer buffers, without those that models compute."""
    computed = [name for name, array in tensors.items() if _is_computed(name, array)]
    if computed:
        warn(
            f"left out {format_count(len(computed), 'legacy buffer')} that the model computes when "
            f"it loads, such as {computed[0]}"
        )
    kept = {name: tensors[name] for name in sorted(tensors.keys() - computed)}
    buffers = {name: array for name, array in kept.items() if array.dtype.kind in "biu"}
    if quantized := [name for name in buffers if name.endswith((".weight", ".qweight"))]:
        raise UsageError(
            f"{folder} is quantized ({quantized[0]} is {buffers[quantized[0]].dtype}), and "
            f"quantized weights cannot be averaged; {_DEQUANTIZE}"
        )
    return {name: array for name, array in kept.items() if name not in buffers}, buffers


def _is_computed(name: str, array: Array) -> bool:
    """Return whether a tensor is a constant that only old versions of transformers saved."""
    is_mask = array.shape[:2] == (1, 1) and _CAUSAL_MASK.fullmatch(name)
    return bool(is_mask or _COMPUTED.fullmatch(f".{name}"))


def _read_small_files(folder: Path, skip: set[str]) -> dict[str, bytes]:
    contents = {
        entry.name: _open(entry)
        for entry in sorted(folder.iterdir())
        if attachments.is_attachable(entry.name) and entry.name not in skip
        if entry.is_file() or not entry.exists()
    }
    if len(contents) >= attachments.MAX_FILES:
        raise UsageError(
            f"{folder} has {len(contents)} configuration and tokenizer files; remove those that "
            f"the model does not need, so that fewer than {attachments.MAX_FILES} remain"
        )
    _check_attachment_size(folder, sum(map(len, contents.values())), {})
    return {name: bytes(content) for name, content in contents.items()}


def _find_omitted_configuration(folder: Path, known: set[str]) -> list[str]:
    """Return the configuration and code files not in `known`, and subdirectories that hold any."""
    omitted = []
    for entry in sorted(folder.iterdir()):
        if entry.name in known or _NOT_LOADED.fullmatch(entry.name):
            continue
        with contextlib.suppress(OSError):  # An inaccessible entry cannot affect loading.
            if not entry.is_dir():
                omitted += [entry.name] if entry.suffix in _CONFIG_SUFFIXES else []
            elif any(file.suffix in _CONFIG_SUFFIXES for file in entry.iterdir()):
                omitted.append(f"{entry.name}/")
    return omitted


def _check_attachment_size(folder: Path, file_bytes: int, buffers: Mapping[str, Array]) -> None:
    header_bytes = sum(len(name.encode()) + 256 for name in buffers)
    size = file_bytes + header_bytes + sum(array.nbytes for array in buffers.values())
    if size > attachments.MAX_BYTES:
        raise UsageError(
            f"the configuration, tokenizer files and integer tensors in {folder} take "
            f"{format_size(size)}; the limit is {format_size(attachments.MAX_BYTES)}. Remove those "
            "that the model does not need"
        )


def _check_config(
    file: Path, files: Mapping[str, bytes], warn: Callable[[str], None]
) -> dict[str, Any]:
    """Return a checkpoint's parsed configuration; empty if it has none."""
    if file.name not in files:
        warn(f"{file.parent} has no {file.name}, which `from_pretrained` needs to load the model")
        return {}
    config = _parse_json(file, files[file.name])
    if config.get("quantization_config"):
        raise UsageError(
            f"{file.parent} is quantized ({file.name} has a quantization_config), and quantized "
            f"weights cannot be averaged; {_DEQUANTIZE}"
        )
    if config.get("auto_map"):
        warn(
            f"{file.name} refers to custom code (auto_map), which Roost never sends; copy the .py "
            "files to the devices, and into any directory that you pull"
        )
    return config
