"""Attachments: the configuration and tokenizer files that travel with a model (MODEL-080 ff.).

They are stored in the model's metadata, which every later version inherits. A script attaches text
files as `roost.file.NAME`, and `roost model push` attaches a ZIP archive. An archive that would
noticeably enlarge each round's download is stored once, as a separate model.
"""

import base64
import contextlib
import fnmatch
import hashlib
import io
import json
import re
import zipfile
import zlib
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final

import numpy as np
from roost.chassis.user_errors import RoostError
from roost.checkpoints.archive_names import is_archive_model
from roost.protocol.round.formats.model import Model, ModelFormat

CONFIG: Final = "config.json"
ADAPTER_CONFIG: Final = "adapter_config.json"
BUFFERS: Final = "buffers.safetensors"
"""The attachment that holds a checkpoint's integer and Boolean tensors, which are not trained."""
MAX_BYTES: Final = 64 * 2**20
"""The size limit of all attachments together, uncompressed."""
MAX_FILES: Final = 64

_TEXT_PREFIX: Final = "roost.file."
_ARCHIVE: Final = "roost.files"
_ARCHIVE_MODEL: Final = "roost.files_model"
_ARCHIVE_TENSOR: Final = "archive"
_ALWAYS_INLINE_BYTES: Final = 64 * 1024
_MAX_INLINE_BYTES: Final = 2 * 2**20
_MAX_INLINE_SHARE: Final = 0.01
_CODE_KEYS: Final = ("auto_map", "custom_pipelines")
_IMPLEMENTATION_KEY: Final = re.compile(r"\w{1,40}_implementation(_internal)?")
_PLAIN_NAME: Final = re.compile(
    r"(?!(?i:con|prn|aux|nul|com\d|lpt\d)\.)[A-Za-z0-9][\w.-]{0,99}", re.ASCII
)
_NAMES: Final = (
    *(CONFIG, ADAPTER_CONFIG, BUFFERS, "generation_config.json", "*processor_config.json"),
    *("tokenizer*.json", "special_tokens_map.json", "added_tokens.json", "normalizer.json"),
    *("vocab*.json", "vocab*.txt", "merges.txt", "bpe.codes", "tekken.json"),
    *("*.model", "*.spm", "*.tiktoken", "chat_template.jinja", "chat_template.json"),
    *("LICENSE", "LICENSE.txt", "LICENSE.md", "NOTICE"),
)


def is_attachable(name: str) -> bool:
    """Return whether a file name is one of the known data files. Paths and code never are."""
    is_known = any(fnmatch.fnmatchcase(name, pattern) for pattern in _NAMES)
    return is_known and _PLAIN_NAME.fullmatch(name) is not None


def has_archive(metadata: Mapping[str, Any]) -> bool:
    """Return whether a model was pushed as a directory."""
    return _ARCHIVE in metadata or _ARCHIVE_MODEL in metadata


def archive_model_of(metadata: Mapping[str, Any]) -> str | None:
    """Return the name of the separate model that holds a model's attachments, or None."""
    name = str(metadata.get(_ARCHIVE_MODEL))
    return name if is_archive_model(name) else None


def has_attachments(metadata: Mapping[str, Any]) -> bool:
    """Return whether a model has attached files."""
    return any(map(_is_attachment_key, metadata))


def _is_attachment_key(key: str) -> bool:
    return key in (_ARCHIVE, _ARCHIVE_MODEL) or key.startswith(_TEXT_PREFIX)


def attach(model: Model, files: Mapping[str, bytes]) -> tuple[Model, dict[str, Model]]:
    """Replace a model's attachments.

    Returns:
        The model, and the archive model to publish before it, by name, if one is needed.
    """
    metadata = {key: value for key, value in model.metadata.items() if not _is_attachment_key(key)}
    if ADAPTER_CONFIG in files:  # `roost.train` recognizes an adapter by this key.
        metadata[_TEXT_PREFIX + ADAPTER_CONFIG] = files[ADAPTER_CONFIG].decode()
    archive = _pack(files)
    share = _MAX_INLINE_SHARE * sum(array.nbytes for array in model.tensors.values())
    if len(archive) <= min(max(_ALWAYS_INLINE_BYTES, share), _MAX_INLINE_BYTES):
        metadata[_ARCHIVE] = base64.b64encode(archive).decode()
        return replace(model, metadata=metadata), {}
    metadata[_ARCHIVE_MODEL] = name = _archive_model_name(archive)
    # A model holds only finite floats, and F16 represents every byte exactly.
    values = np.frombuffer(archive, np.uint8).astype("<f2")
    holder = Model(ModelFormat.SAFETENSORS, {_ARCHIVE_TENSOR: values}, {"architecture": "files"})
    return replace(model, metadata=metadata), {name: holder}


def _archive_model_name(archive: bytes) -> str:
    return f"files-{hashlib.sha256(archive).hexdigest()[:24]}"


def _pack(files: Mapping[str, bytes]) -> bytes:
    """Return a ZIP archive without timestamps, so that a repeated push sends the same bytes."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name in sorted(files):
            archive.writestr(zipfile.ZipInfo(name), files[name], zipfile.ZIP_DEFLATED)
    return content.getvalue()


def read_attachments(
    metadata: Mapping[str, Any], load: Callable[[str], Model | None], warn: Callable[[str], None]
) -> dict[str, bytes]:
    """Return a model's attached files by name, except those that are not known data files.

    Args:
        metadata: The model's metadata, which may come from a device and is not trusted.
        load: Returns version 0 of the model with the given name, or None if it does not exist.
        warn: Receives a message for each file that is skipped or missing, or refers to code.

    Raises:
        RoostError: If the archive is damaged or too large.
    """
    try:
        files = {
            key.removeprefix(_TEXT_PREFIX): str(text).encode()
            for key, text in metadata.items()
            if key.startswith(_TEXT_PREFIX)
        }
        if len(files) > MAX_FILES:
            raise ValueError(f"they exceed the limit of {MAX_FILES} files")  # noqa: TRY301
        if _ARCHIVE in metadata:
            files |= _unpack(base64.b64decode(str(metadata[_ARCHIVE]), validate=True))
        elif _ARCHIVE_MODEL in metadata:
            files |= _load_archive(str(metadata[_ARCHIVE_MODEL]), load, warn)
    except (ValueError, EOFError, RuntimeError, zipfile.BadZipFile, zlib.error) as error:
        raise RoostError(
            f"cannot read the files attached to the model: {error}; download only the weights "
            "with `-o FILE.safetensors`"
        ) from error
    if skipped := sorted(name for name in files if not is_attachable(name)):
        shown = ", ".join(f"{name!r:.60}" for name in skipped[:5])
        warn(f"skipped attachments that are not configuration or tokenizer files: {shown}")
    files = {name: content for name, content in files.items() if is_attachable(name)}
    for name, content in files.items():
        if name.endswith("config.json") and (key := _find_code_reference(content)):
            warn(
                f"{name} refers to code ({key}) that loading the model may download and run; "
                "read the file first, unless you trust whoever created version 0"
            )
    return files


def _find_code_reference(config: bytes) -> str | None:
    """Return a key with which a JSON configuration selects custom code, at any depth, or None."""
    found: list[str] = []

    def check(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        for key, value in pairs:
            # An implementation such as `user/repository` is a kernel on the Hub.
            is_kernel = _IMPLEMENTATION_KEY.fullmatch(key) and "/" in str(value)
            if is_kernel or (key in _CODE_KEYS and value):
                found.append(key)
        return dict(pairs)

    with contextlib.suppress(ValueError, RecursionError):
        json.loads(config, object_pairs_hook=check)
    return next(iter(found), None)


def _load_archive(
    name: str, load: Callable[[str], Model | None], warn: Callable[[str], None]
) -> dict[str, bytes]:
    if not is_archive_model(name):
        raise ValueError(f"{name!r:.60} is not the name of an archive")
    holder = load(name)
    if holder is None:
        warn(
            f"the configuration and tokenizer files were stored as the model {name}, which "
            "this Roost does not have; copy them from the original checkpoint"
        )
        return {}
    values = holder.tensors.get(_ARCHIVE_TENSOR)
    if values is None or values.dtype != "<f2" or values.size > 2 * MAX_BYTES:
        raise ValueError(f"the model {name} is not an archive")
    with np.errstate(invalid="ignore"):
        archive = values.astype(np.uint8).tobytes()
    if _archive_model_name(archive) != name:
        raise ValueError(f"the content of the model {name} does not match its name")
    return _unpack(archive)


def _unpack(content: bytes) -> dict[str, bytes]:
    files = {}
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        entries = archive.infolist()
        if len(entries) > MAX_FILES or sum(entry.file_size for entry in entries) > MAX_BYTES:
            raise ValueError(f"they exceed the limit of {MAX_FILES} files and {MAX_BYTES} bytes")
        for entry in entries:
            if entry.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                raise ValueError(f"{entry.filename!r:.60} uses an unsupported compression method")
            with archive.open(entry) as file:  # A read of a given size bounds the decompression.
                files[entry.filename] = file.read(entry.file_size)
    return files
