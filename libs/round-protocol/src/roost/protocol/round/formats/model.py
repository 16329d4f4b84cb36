"""Model serialization: human-readable JSON or binary safetensors, with one digest for both.

A model's digest covers its tensors rather than its file, so it does not change with the metadata
(rule MODEL-003). It is the SHA-256 of all tensors in name order, each encoded as
``name NUL dtype NUL shape NUL`` (the shape as comma-separated decimal numbers) followed by its
little-endian bytes in C order.
"""

import hashlib
import json
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final, TypeAlias

import numpy as np
from roost.protocol.round.formats.floats import to_floats
from roost.protocol.round.formats.tensorfile import (
    DTYPES,
    MAX_JSON_PARTS,
    MAX_TENSORS,
    Array,
    Buffer,
    check_file,
    check_finite,
    check_tensor_name,
    count_json_parts,
    digest_entry_header,
    make_header,
    view,
)
from roost.protocol.round.refusals import BAD_MODEL, NOT_FINITE
from roost.wire.json import InvalidJsonError, is_all_finite, read_json
from roost.wire.refusal import RejectedError

Tensors: TypeAlias = Mapping[str, Array]

MAX_DEPTH: Final = 8
MAX_JSON_BYTES: Final = 32 * 1024 * 1024
"""Size limit for JSON tensors, which take many times their size in memory during parsing."""
JSON_TENSORS: Final = ("w", "b")
_FLOATS: Final = tuple(DTYPES.values())


class ModelFormat(StrEnum):
    """The serialization format of a model. A model keeps its original format."""

    JSON = "json"
    SAFETENSORS = "safetensors"


@dataclass(frozen=True)
class Model:
    """A parsed model.

    Attributes:
        form: JSON or safetensors.
        tensors: Arrays by name: float64 for JSON, the stored dtype for safetensors. BF16
            arrays do not support arithmetic; see `widened`.
        metadata: All other content of the file. For safetensors, the values are strings.
    """

    form: ModelFormat
    tensors: Tensors
    metadata: Mapping[str, Any] = field(default_factory=dict)

    def widened(self) -> "Model":
        """Return the model with BF16 tensors converted to float32, which changes its digest."""
        tensors = {name: to_floats(array) for name, array in self.tensors.items()}
        return Model(self.form, tensors, self.metadata)


def digest(tensors: Tensors) -> str:
    """Return the hex SHA-256 digest of the tensors (rule MODEL-003)."""
    sha = hashlib.sha256()
    for name, array in sorted(tensors.items()):
        little_endian = np.asarray(array, dtype=array.dtype.newbyteorder("<"), order="C")
        sha.update(digest_entry_header(name, little_endian.dtype.str, little_endian.shape))
        sha.update(little_endian.reshape(-1).view(np.uint8).data)
    return sha.hexdigest()


def is_json(payload: Buffer) -> bool:
    """Return whether a payload is JSON rather than binary, judging by its first bytes.

    JSON starts with ``{`` and contains no NUL. A safetensors file starts with a 64-bit length
    whose highest byte is NUL, and a MessagePack map starts with a byte above 127.
    """
    prefix = bytes(payload[:64])
    return prefix.lstrip()[:1] == b"{" and b"\0" not in prefix[:8]


def parse_model(payload: Buffer) -> Model:
    """Parse a model in JSON or safetensors format.

    Raises:
        RejectedError: If the model is malformed (bad_model) or has NaN or infinity (not_finite).
    """
    return _parse_json_model(payload) if is_json(payload) else parse_safetensors(payload)


def parse_safetensors(payload: Buffer) -> Model:
    """Parse a safetensors file. The arrays are read-only views of the payload.

    Raises:
        RejectedError: If the file is malformed or a tensor is not floating point (bad_model), or if
            a value is NaN or infinite (not_finite).
    """
    layout = check_file(payload)
    tensors = {entry.name: view(payload, entry) for entry in layout.entries}
    return Model(ModelFormat.SAFETENSORS, tensors, layout.metadata)


def check_tensors(tensors: Tensors) -> None:
    """Reject tensors that cannot be averaged.

    Raises:
        RejectedError: If there are no tensors or too many, or one is not floating point
            (bad_model), or if a value is NaN or infinite (not_finite).
    """
    if not 0 < len(tensors) <= MAX_TENSORS:
        raise RejectedError(
            BAD_MODEL, f"a model must have 1 to {MAX_TENSORS} tensors, got {len(tensors)}"
        )
    for name, array in tensors.items():
        if array.dtype.str not in _FLOATS:
            raise RejectedError(
                BAD_MODEL, f"tensor '{name}' is {array.dtype}, not BF16, F16, F32 or F64"
            )
        check_finite(name, array)


def _parse_json_model(payload: Buffer) -> Model:
    content = load_json(payload)
    tensors = tensors_from_json({k: content[k] for k in JSON_TENSORS if k in content})
    metadata = {key: value for key, value in content.items() if key not in tensors}
    if not is_all_finite(metadata):
        raise RejectedError(NOT_FINITE, "the model's metadata contains NaN or an infinite number")
    return Model(ModelFormat.JSON, tensors, metadata)


def load_json(payload: Buffer, *, unicode: bool = True) -> Any:
    """Parse JSON that contains tensors, allowing NaN and infinite numbers.

    Args:
        payload: The JSON document.
        unicode: If False, strings may contain lone surrogates.

    Raises:
        RejectedError: If the payload is not valid JSON or is too large (bad_model).
    """
    if len(payload) > MAX_JSON_BYTES:
        size, limit = len(payload), MAX_JSON_BYTES
        raise RejectedError(
            BAD_MODEL, f"the JSON is {size} bytes; the limit is {limit}; use safetensors"
        )
    content = bytes(payload)
    parts = count_json_parts(content)
    if parts > MAX_JSON_PARTS:
        raise RejectedError(
            BAD_MODEL,
            f"the JSON has {parts} lists, objects or strings; the limit is {MAX_JSON_PARTS}",
        )
    try:
        return read_json(content, finite=False, unicode=unicode)
    except InvalidJsonError as error:
        raise RejectedError(BAD_MODEL, str(error)) from None


def tensors_from_json(content: Mapping[str, Any]) -> dict[str, Array]:
    """Convert numbers and nested lists to float64 arrays. A scalar has shape ``()``.

    Raises:
        RejectedError: If a value has another type or lists are ragged (bad_model), or if a number
            is NaN or infinite (not_finite).
    """
    tensors = {name: _array_from_json(name, value) for name, value in content.items()}
    check_tensors(tensors)
    return tensors


def _array_from_json(name: str, value: Any) -> Array:
    check_tensor_name(name)
    _check_numbers(name, value, 0)
    try:
        return np.asarray(value, dtype=np.float64)
    except ValueError:
        raise RejectedError(BAD_MODEL, f"'{name}' has lists of different lengths") from None


def _check_numbers(name: str, value: Any, depth: int) -> None:
    if depth > MAX_DEPTH:
        raise RejectedError(BAD_MODEL, f"'{name}' is nested deeper than {MAX_DEPTH}")
    if isinstance(value, list):
        for item in value:
            _check_numbers(name, item, depth + 1)
    elif isinstance(value, bool) or not isinstance(value, int | float):
        hint = "; JavaScript writes NaN and Infinity as null" if value is None else ""
        text = f"'{name}' contains {_describe_value(value)}, which is not a number{hint}"
        raise RejectedError(BAD_MODEL, text)
    elif not is_finite(value):
        raise RejectedError(NOT_FINITE, f"'{name}' contains {value!r:.40}")


def _describe_value(value: object) -> str:
    """Describe a value in JSON's terms. An object is not shown, as it may be nested too deeply."""
    if value is None or isinstance(value, bool):
        return json.dumps(value)
    if isinstance(value, str):
        return repr(value[:40])
    return "an object" if isinstance(value, dict) else type(value).__name__


def is_finite(value: float) -> bool:
    """Return whether a number of any magnitude is finite as a float64."""
    try:
        return math.isfinite(value)
    except OverflowError:
        return False


def encode_model(model: Model) -> bytes:
    """Serialize a model in its own format. JSON floats use the shortest exact representation."""
    if model.form is ModelFormat.JSON:
        content = {name: array.tolist() for name, array in model.tensors.items()}
        return json.dumps({**content, **model.metadata}, separators=(",", ":")).encode()
    return encode_safetensors(model.tensors, {k: str(v) for k, v in model.metadata.items()})


def encode_safetensors(tensors: Tensors, metadata: Mapping[str, str]) -> bytes:
    """Serialize arrays as a safetensors file."""
    return b"".join(iter_safetensors(tensors, metadata))


def iter_safetensors(tensors: Tensors, metadata: Mapping[str, str]) -> Iterator[bytes | memoryview]:
    """Yield a safetensors file's header and tensors. Contiguous arrays are not copied."""
    specs = ((name, a.dtype.newbyteorder("<").str, a.shape) for name, a in tensors.items())
    header, layout = make_header(specs, metadata)
    yield header
    for entry in sorted(layout.entries, key=lambda entry: (entry.start, entry.stop)):
        array = np.asarray(tensors[entry.name], dtype=entry.dtype, order="C")
        yield array.reshape(-1).view(np.uint8).data
