"""Downloading model versions to files and directories, in bounded memory."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from roost.checkpoints.attachments import ADAPTER_CONFIG, CONFIG, has_attachments, read_attachments
from roost.checkpoints.model_file import map_model
from roost.checkpoints.writing import check_complete, link_or_copy, write_directory
from roost.client.errors import RoostError, UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.queries import model_index
from roost.client.version_download import names_directory, temporary_download
from roost.protocol.round.formats.model import Model, ModelFormat, parse_model
from roost.protocol.round.formats.tensorfile import MAX_HEADER_BYTES, header_end, read_header
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.topics import MODEL
from roost.wire.notes import Note, NoteCallback
from roost.wire.refusal import RejectedError

_MAX_VERIFIED_FOR_HEADER: Final = 8 * 2**20
_USUAL_HEADER_BYTES: Final = 256 * 1024
_MAX_HEADER_END: Final = 8 + MAX_HEADER_BYTES
_TOKENIZER_FILE: Final = re.compile(r"tokenizer|vocab|spiece|sentencepiece")
_FILE_SUFFIXES: Final = (".safetensors", ".json", ".bin", ".pt", ".pth", ".st", ".model")
_FORMAT_SUFFIXES: Final = frozenset(
    {".ckpt", ".gguf", ".h5", ".joblib", ".json", ".keras", ".npy", ".npz", ".onnx", ".pkl", ".pt",
     ".pth", ".safetensors", ".tflite"}
)  # fmt: skip


class ModelHeader(NamedTuple):
    """The description of a model file, without its values.

    Attributes:
        dtypes: The safetensors type of each tensor, such as `BF16`, by name; empty for JSON.
        metadata: The file's metadata.
    """

    dtypes: Mapping[str, str]
    metadata: Mapping[str, Any]


def fetch_header(wire: BrokerConnection, version: ModelVersion, timeout_s: float) -> ModelHeader:
    """Return a version's header. Of a large version, download only that, which is not verified.

    Raises:
        WaitTimeoutError: If the download makes no progress for `timeout_s` seconds.
        RoostError: If the data is corrupt.
    """
    if version.size <= _MAX_VERIFIED_FOR_HEADER or version.form == ModelFormat.JSON:
        content = wire.fetch(version.topic, timeout_s)
        if version.form == ModelFormat.JSON:
            return ModelHeader({}, parse_model(content).metadata)
    else:
        content = wire.fetch_prefix(version.topic, _USUAL_HEADER_BYTES, timeout_s)
    if len(content) < (end := header_end(content)):
        content = wire.fetch_prefix(version.topic, min(end, _MAX_HEADER_END), timeout_s)
    try:
        tensors, metadata = read_header(content)
        return ModelHeader(
            {name: entry["dtype"] for name, entry in tensors.items()}, dict(metadata)
        )
    except (RejectedError, ValueError, LookupError, TypeError) as error:
        raise RoostError(f"cannot read the header of {version.topic}: {error}") from error


def open_version(wire: BrokerConnection, version: ModelVersion, timeout_s: float) -> Model:
    """Download a version to a temporary file, and return a model whose tensors are views of it.

    The disk space is released with the last reference to the tensors.

    Raises:
        WaitTimeoutError: If the download makes no progress for `timeout_s` seconds.
        RoostError: If the data is corrupt, or there is not enough disk space.
    """
    with temporary_download(wire, version, timeout_s) as file:
        return map_model(file)


def save_model(
    wire: BrokerConnection, file: Path, target: str | Path, timeout_s: float, warn: NoteCallback
) -> bool:
    """Save a downloaded model as a file or as a Hugging Face directory.

    Args:
        wire: The broker connection, for attachments that are stored separately.
        file: The downloaded model file. It must not be modified afterwards.
        target: A directory if it is one or ends with a slash, or if the model has attachments and
            the path is new and has no suffix such as `.safetensors`. Otherwise a file.
        timeout_s: How long a download may stall.
        warn: Receives a message for each problem that the usual reader would have.

    Returns:
        Whether a directory was written.

    Raises:
        UsageError: If a JSON model or a partial one is to be saved as a directory.
        RoostError: If the attachments are damaged.
        OSError: If `target` cannot be written.
    """
    model, path = map_model(file), Path(target)
    is_file_name = path.exists() or path.suffix in _FILE_SUFFIXES
    if not names_directory(target) and (is_file_name or not has_attachments(model.metadata)):
        link_or_copy(file, path.resolve())  # Preserve symbolic links.
        if path.suffix.lower() in _FORMAT_SUFFIXES - {f".{model.form}"}:
            warn(
                f"{path} is a {model.form} file, which readers of {path.suffix} files cannot load. "
                "To convert it, load it with `fl.load`, and save it with the model's library"
            )
        return False
    if model.form is ModelFormat.JSON:
        raise UsageError(f"cannot save a JSON model as the directory {path}; specify a file name")

    def load(name: str) -> Model | None:
        index = model_index(wire)
        version = index.find(MODEL.format(name=name, version=0)) if index else None
        return open_version(wire, version, timeout_s) if version else None

    files = read_attachments(model.metadata, load, warn)
    if not {CONFIG, ADAPTER_CONFIG} & files.keys():
        check_complete(model, path)
        modules = {name.partition(".")[0] for name in model.tensors}
        is_converted = find_model_type(model.metadata.get("architecture")).takes_samples
        if is_converted and {"backbone", "head"} <= modules:
            warn(
                "`from_pretrained` cannot load this converted model, and would use random weights; "
                "load it into its module with `fl.load`, or write ONNX with `roost model export`"
            )
        elif not (path / CONFIG).exists():
            warn(
                f"the model has no {CONFIG}; if it includes all weights, copy the original one "
                f"into {path} for `from_pretrained`"
            )
    has_tokenizer = any(map(_TOKENIZER_FILE.match, [*files, *(f.name for f in path.glob("*"))]))
    if b'"vocab_size"' in files.get(CONFIG, b"") and not has_tokenizer:
        warn(
            Note.warning(
                f"{path} has no tokenizer, and `AutoTokenizer` may load an empty one from it; "
                "load the tokenizer from the original model, as the training script does"
            )
        )
    write_directory(file, files, path, warn)
    return True
