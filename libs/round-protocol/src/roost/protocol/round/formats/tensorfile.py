"""Zero-copy access to safetensors files, so that memory use does not grow with the model.

The header is validated before any tensor is read (rule MODEL-010): offsets ascend without gaps or
overlaps, lengths match shapes, and the last tensor ends at the end of the file. Arrays are views of
the file's bytes, whether those are in memory or memory-mapped.
"""

import hashlib
import json
import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from mmap import mmap
from typing import Any, Final, NamedTuple, TypeAlias

import numpy as np
from roost.protocol.round.formats import floats
from roost.protocol.round.formats.floats import BF16, max_magnitude
from roost.protocol.round.refusals import BAD_MODEL, NOT_FINITE
from roost.wire.json import InvalidJsonError, read_json
from roost.wire.refusal import RejectedError

Array: TypeAlias = floats.Array
Buffer: TypeAlias = bytes | bytearray | memoryview | mmap

MAX_TENSORS: Final = 32_768
"""A mixture-of-experts model of 60 GB has about 19,000 tensors."""
MAX_DIMENSIONS: Final = 8
MAX_NAME: Final = 256
MAX_HEADER_BYTES: Final = 16 * 1024 * 1024
MAX_JSON_PARTS: Final = 1_000_000
"""Limit on JSON containers and on strings. Empty ones take thirty times their size in memory."""
BLOCK_BYTES: Final = floats.BLOCK_BYTES
DTYPES: Final = {"BF16": BF16, "F16": "<f2", "F32": "<f4", "F64": "<f8"}
"""The dtypes of a model."""
QUANTIZED_DTYPE: Final = "|i1"
"""The dtype of quantized tensors, which hold multiples of a scale (``quantization_scale_of``)."""
UPDATE_DTYPES: Final = {**DTYPES, "I8": QUANTIZED_DTYPE}
"""The dtypes of an update or a quantized model."""
_NAMES: Final = {numpy_name: name for name, numpy_name in UPDATE_DTYPES.items()}
MAX_SCALE: Final = 2.0**120
"""Upper bound on a quantization scale, so that 128 times the scale is a finite float32."""
DIFFERENCES: Final = "differences"
"""Metadata key that marks an update's values as deltas to add to the base model."""
_METADATA: Final = "__metadata__"
_LENGTH_BYTES: Final = 8
_ALIGNMENT: Final = 8
_MAX_CACHED_HEADER_BYTES: Final = 65_536
_MAX_DIGITS: Final = 19
_FIELDS: Final = 3


@dataclass(frozen=True, slots=True)
class TensorEntry:
    """The type, shape and location of one tensor in a file.

    Attributes:
        name: Tensor name.
        dtype: NumPy type string, such as ``<f4`` or `BF16`.
        shape: Dimensions, or ``()`` for a scalar.
        start: Offset of the first byte from the start of the file.
        stop: Offset just past the last byte.
    """

    name: str
    dtype: str
    shape: tuple[int, ...]
    start: int
    stop: int

    @property
    def size(self) -> int:
        """The number of elements in the tensor."""
        return math.prod(self.shape)


@dataclass(frozen=True, slots=True)
class SafetensorsLayout:
    """The parsed header of a safetensors file.

    Attributes:
        entries: All tensors in name order.
        metadata: The file's ``__metadata__``.
    """

    entries: tuple[TensorEntry, ...]
    metadata: Mapping[str, str]


def read_layout(
    content: Buffer, dtypes: Mapping[str, str] = DTYPES, *, file_size: int | None = None
) -> SafetensorsLayout:
    """Parse and validate the header of a safetensors file.

    Args:
        content: The file's bytes.
        dtypes: The allowed types, as a mapping from safetensors names to NumPy type strings.
        file_size: The size of the file, if `content` is only its header.

    Raises:
        RejectedError: If the header is invalid (bad_model).
    """
    text, size = _header_text(content), len(content) if file_size is None else file_size
    parse = _parse_cached if len(text) <= _MAX_CACHED_HEADER_BYTES else _parse_layout
    return parse(text, size, tuple(dtypes.items()))


def _parse_layout(text: bytes, size: int, types: tuple[tuple[str, str], ...]) -> SafetensorsLayout:
    header, data_start, dtypes = _parse_header(text), _LENGTH_BYTES + len(text), dict(types)
    metadata = header.pop(_METADATA, {})
    if not isinstance(metadata, dict) or not all(
        isinstance(value, str) for value in metadata.values()
    ):
        raise _invalid_file("the metadata must map names to strings")
    if not 0 < len(header) <= MAX_TENSORS:
        raise _invalid_file(f"expected 1 to {MAX_TENSORS} tensors, got {len(header)}")
    entries = [_entry(name, fields, data_start, size, dtypes) for name, fields in header.items()]
    _check_contiguous(entries, data_start, size)
    return SafetensorsLayout(tuple(sorted(entries, key=lambda entry: entry.name)), metadata)


_parse_cached: Final = lru_cache(maxsize=4)(_parse_layout)
"""The updates of a round usually have identical headers, and each is read twice."""


def _invalid_file(problem: str) -> RejectedError:
    return RejectedError(BAD_MODEL, f"invalid safetensors file: {problem}")


def has_whole_header(head: bytes) -> bool:
    """Return whether the first bytes of a safetensors file contain its whole header."""
    return header_end(head) <= len(head)


def header_end(head: Buffer) -> int:
    """Return the offset at which a safetensors file's header ends, given its first 8 bytes."""
    return _LENGTH_BYTES + int.from_bytes(bytes(head[:_LENGTH_BYTES]), "little")


class RawHeader(NamedTuple):
    """The JSON values of a safetensors header, which are not validated."""

    tensors: dict[str, Any]
    metadata: Any


def read_header(head: Buffer) -> RawHeader:
    """Parse a header without checking its tensors, so that the file may be incomplete.

    Raises:
        RejectedError: If the header is truncated, or is not a JSON object (bad_model).
    """
    header = _parse_header(_header_text(head))
    metadata = header.pop(_METADATA, {})
    return RawHeader(header, metadata)


def _header_text(content: Buffer) -> bytes:
    length = int.from_bytes(bytes(content[:_LENGTH_BYTES]), "little")
    data_start = _LENGTH_BYTES + length
    if len(content) < _LENGTH_BYTES or length > MAX_HEADER_BYTES or data_start > len(content):
        raise _invalid_file(f"header length {length} is invalid for a file of {len(content)} bytes")
    return bytes(content[_LENGTH_BYTES:data_start])


def _parse_header(text: bytes) -> dict[str, Any]:
    if not text.lstrip().startswith(b"{"):
        raise _invalid_file("the header is not a JSON object")
    if (parts := count_json_parts(text)) > MAX_JSON_PARTS:
        raise _invalid_file(
            f"the header has {parts} lists, objects or strings; the limit is {MAX_JSON_PARTS}"
        )
    try:
        header: dict[str, Any] = read_json(text, number=_parse_integer)
    except InvalidJsonError as error:
        raise _invalid_file(f"cannot parse the header: {error}") from None
    return header


def count_json_parts(text: bytes) -> int:
    """Estimate the number of containers or of strings in a JSON document, whichever is larger."""
    return max(text.count(b"[") + text.count(b"{"), text.count(b'"') // 2)


def _parse_integer(text: str) -> int:
    if not text.isdigit():  # the reference library rejects even "-0"
        raise _invalid_file(f"header numbers must be non-negative integers, got {text:.20}")
    if len(text) > _MAX_DIGITS:
        raise _invalid_file("the header has a number that is too large")
    return int(text)


def is_valid_unicode(value: str) -> bool:
    """Return whether a string can be encoded as UTF-8, that is, has no lone surrogates."""
    return value.isascii() or not any("\ud800" <= char <= "\udfff" for char in value)


def check_tensor_name(name: str) -> None:
    """Reject a tensor name that cannot be encoded in a model's digest (rule MODEL-012).

    Raises:
        RejectedError: If the name is empty or too long, or has a NUL or lone surrogate (bad_model).
    """
    if not 0 < len(name) <= MAX_NAME or "\0" in name or not is_valid_unicode(name):
        shown = repr(name[:40])
        raise RejectedError(
            BAD_MODEL,
            f"a tensor name must have 1 to {MAX_NAME} Unicode characters and no NUL, "
            f"got {len(name)}: {shown}",
        )


def _entry(
    name: str, fields: Any, data_start: int, size: int, dtypes: Mapping[str, str]
) -> TensorEntry:
    check_tensor_name(name)
    try:
        dtype, shape, (begin, end) = fields["dtype"], fields["shape"], fields["data_offsets"]
    except (KeyError, TypeError, ValueError):
        raise _invalid_file(f"tensor '{name}' lacks dtype, shape or data_offsets") from None
    if len(fields) != _FIELDS:
        raise _invalid_file(f"tensor '{name}' has fields other than dtype, shape and data_offsets")
    if not isinstance(dtype, str) or dtype not in dtypes:
        shown = repr(dtype[:40]) if isinstance(dtype, str) else type(dtype).__name__
        raise _invalid_file(f"tensor '{name}' is {shown}, not {', '.join(dtypes)}")
    numbers = [*shape, begin, end] if isinstance(shape, list) else [None]
    if not all(type(number) is int and 0 <= number <= size for number in numbers):
        raise _invalid_file(f"tensor '{name}' has an invalid shape or offset")
    # Check this first: multiplying thousands of large dimensions would take minutes.
    if len(shape) > MAX_DIMENSIONS:
        raise _invalid_file(
            f"tensor '{name}' has {len(shape)} dimensions; the limit is {MAX_DIMENSIONS}"
        )
    entry = TensorEntry(name, dtypes[dtype], tuple(shape), data_start + begin, data_start + end)
    if entry.stop - entry.start != entry.size * np.dtype(entry.dtype).itemsize:
        raise _invalid_file(f"tensor '{name}' has a byte length that does not match its shape")
    return entry


def _check_contiguous(entries: Iterable[TensorEntry], data_start: int, size: int) -> None:
    offset = data_start
    for entry in sorted(entries, key=lambda entry: (entry.start, entry.stop)):
        if entry.start != offset:
            raise _invalid_file(
                f"tensor '{entry.name}' does not start where the previous tensor ends"
            )
        offset = entry.stop
    if offset != size:
        raise _invalid_file(f"the tensors end at byte {offset}, but the file has {size} bytes")


def quantization_scale_of(layout: SafetensorsLayout, name: str) -> np.float32:
    """Return the quantization scale of an I8 tensor.

    Raises:
        RejectedError: If the metadata has no valid scale for the tensor (bad_model).
    """
    text = layout.metadata.get(f"scale.{name}", "")
    try:
        scale = np.float32(text)
    except ValueError:
        scale = np.float32("nan")
    if not 0 < scale < MAX_SCALE:
        raise _invalid_file(
            f"tensor '{name}' is I8, but its metadata has scale.{name} = {text!r:.40}"
        )
    return scale


def view(content: Buffer, entry: TensorEntry) -> Array:
    """Return a tensor as a read-only view of the file's bytes."""
    array = np.frombuffer(content, dtype=entry.dtype, count=entry.size, offset=entry.start)
    array.flags.writeable = False
    return array.reshape(entry.shape)


def check_finite(name: str, array: Array, largest: float = math.inf) -> float:
    """Reject a tensor that contains NaN or infinity, and return its largest magnitude.

    Args:
        name: Tensor name, for the error message.
        array: The tensor's values.
        largest: Also reject values whose magnitude exceeds this.

    Raises:
        RejectedError: If a value is rejected (not_finite).
    """
    magnitude = max_magnitude(array)
    if not math.isfinite(magnitude):
        raise RejectedError(NOT_FINITE, f"tensor '{name}' contains NaN or infinity")
    if magnitude > largest:
        raise RejectedError(NOT_FINITE, f"tensor '{name}' has a magnitude above {largest:.3g}")
    return magnitude


def check_file(content: Buffer) -> SafetensorsLayout:
    """Parse a model file's header and check that every value is finite.

    Raises:
        RejectedError: If the file is malformed (bad_model) or a value is rejected (not_finite).
    """
    layout = read_layout(content)
    for entry in layout.entries:
        check_finite(entry.name, view(content, entry))
    return layout


def digest_entry_header(name: str, dtype: str, shape: tuple[int, ...]) -> bytes:
    """Return the prefix hashed before a tensor's bytes in a model's digest (rule MODEL-003)."""
    label = "BF16" if dtype == BF16 else dtype
    return f"{name}\0{label}\0{','.join(map(str, shape))}\0".encode()


def digest_file(content: Buffer, layout: SafetensorsLayout) -> str:
    """Compute a model's digest from its file: the SHA-256 of the tensors in name order."""
    sha = hashlib.sha256()
    for entry in layout.entries:
        sha.update(digest_entry_header(entry.name, entry.dtype, entry.shape))
        with memoryview(content) as buffer, buffer[entry.start : entry.stop] as tensor_bytes:
            sha.update(tensor_bytes)
    return sha.hexdigest()


def shapes_digest(tensors: Iterable[tuple[str, tuple[int, ...]]]) -> str:
    """Return the SHA-256 of the tensors' names and shapes, ignoring their dtypes."""
    sha = hashlib.sha256()
    for name, shape in sorted(tensors):
        sha.update(digest_entry_header(name, "", shape))
    return sha.hexdigest()


def make_header(
    tensors: Iterable[tuple[str, str, tuple[int, ...]]],
    metadata: Mapping[str, str],
    padding: int = 0,
) -> tuple[bytes, SafetensorsLayout]:
    """Build a safetensors header, and return it with the layout of the tensors that follow it.

    Args:
        tensors: Name, NumPy type string and shape of each tensor. As in the reference library, the
            widest types are placed first so that every tensor is aligned.
        metadata: String metadata to store in the header.
        padding: The number of spaces to append, which leave room for more metadata.
    """
    ordered = sorted(tensors, key=lambda spec: (-np.dtype(spec[1]).itemsize, spec[0]))
    header: dict[str, Any] = {_METADATA: dict(metadata)} if metadata else {}
    spans: list[tuple[str, str, tuple[int, ...], int, int]] = []
    offset = 0
    for name, dtype, shape in ordered:
        end = offset + math.prod(shape) * np.dtype(dtype).itemsize
        header[name] = {"dtype": _NAMES[dtype], "shape": list(shape), "data_offsets": [offset, end]}
        spans.append((name, dtype, shape, offset, end))
        offset = end
    text = json.dumps(header, separators=(",", ":"), ensure_ascii=False).encode()
    text += b" " * (-len(text) % _ALIGNMENT + padding - padding % _ALIGNMENT)
    start = _LENGTH_BYTES + len(text)
    entries = (TensorEntry(n, d, s, start + begin, start + end) for n, d, s, begin, end in spans)
    layout = SafetensorsLayout(tuple(sorted(entries, key=lambda entry: entry.name)), dict(metadata))
    return len(text).to_bytes(_LENGTH_BYTES, "little") + text, layout


def block_ranges(size: int, step: int) -> Iterator[tuple[int, int]]:
    """Yield ``(start, stop)`` ranges of at most ``step`` elements that cover ``size`` elements."""
    for start in range(0, size, step):
        yield start, min(start + step, size)
