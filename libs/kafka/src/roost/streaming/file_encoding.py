"""Encoding files in Kafka records: small files inline, large ones as chunks on a separate topic.

Inline files are `{"json": …}` or `{"base64": "…"}`, which a program in any language can read. A
file over 500 kB, or one that does not fit next to the others, is sent in chunks before its record,
and the record refers to them.
"""

import base64
import hashlib
import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from roost.streaming.record_log import RecordLog
from roost.wire.json import InvalidJsonError, read_json

CHUNKS_TOPIC = "roost-files"
"""The topic that holds the chunks of large files."""
_MAX_INLINE_BYTES = 500_000
_MAX_RECORD_BYTES = 900_000
"""The maximum encoded size of a record's files, in bytes. Kafka's default limit is 1 MB."""


def parse_record(value: bytes) -> dict[str, Any]:
    """Parse a record as a JSON object, or return {} if it is not one. Anyone may write records."""
    try:
        parsed = json.loads(value)
    except (ValueError, RecursionError):
        return {}
    return parsed if isinstance(parsed, dict) else {}


def pack_files(log: RecordLog, files: Iterable[Path]) -> dict[str, Any]:
    """Encode files for a record, keyed by file name.

    Raises:
        LogUnavailableError: If the chunks of a large file cannot be sent.
    """
    packed: dict[str, Any] = {}
    room = _MAX_RECORD_BYTES
    for path in sorted(files, key=lambda file: file.stat().st_size):
        packed[path.name] = pack_file(log, path.read_bytes(), room)
        room -= _size(packed[path.name])
    return packed


def pack_file(log: RecordLog, content: bytes, room: int = _MAX_RECORD_BYTES) -> dict[str, Any]:
    """Encode a file for a record, sending its chunks first if it is too large to inline.

    Args:
        log: The log that the record will be sent to.
        content: The file's contents.
        room: The number of bytes left in the record.

    Raises:
        LogUnavailableError: If the chunks cannot be sent.
    """
    if len(content) <= _MAX_INLINE_BYTES and _size(inline := _encode_inline(content)) <= room:
        return inline
    sha256 = hashlib.sha256(content).hexdigest()
    # All chunks have the same key, so that they go to one partition.
    starts = range(0, len(content), _MAX_INLINE_BYTES)
    positions = log.send(
        CHUNKS_TOPIC, [(sha256, content[at : at + _MAX_INLINE_BYTES]) for at in starts]
    )
    return {
        "sha256": sha256,
        "partition": positions[0][0],
        "offsets": [offset for _, offset in positions],
    }


def _encode_inline(content: bytes) -> dict[str, Any]:
    if content[:1] == b"{":
        try:
            return {"json": read_json(content)}
        except InvalidJsonError:
            pass
    return {"base64": base64.b64encode(content).decode()}


def _size(packed: Mapping[str, Any]) -> int:
    return len(json.dumps(packed, ensure_ascii=False).encode())


def unpack_file(log: RecordLog, packed: object) -> bytes:
    """Decode a file from a record, fetching its chunks if necessary.

    Raises:
        ValueError: If the encoding is invalid, or the chunks no longer match the checksum.
        LogUnavailableError: If the chunks cannot be fetched.
    """
    if not isinstance(packed, Mapping):
        raise ValueError(  # noqa: TRY004 - the record is invalid, not the argument's type
            f"a file must be an object with json, base64 or sha256, got {packed!r:.40}"
        )
    if "json" in packed:
        return json.dumps(packed["json"], ensure_ascii=False, separators=(",", ":")).encode()
    if "base64" in packed:
        return base64.b64decode(str(packed["base64"]), validate=True)
    if not {"sha256", "partition", "offsets"} <= packed.keys():
        raise ValueError(f"a file must have json, base64 or sha256, got {sorted(packed)}")
    partition, offsets = packed["partition"], packed["offsets"]
    if (
        not isinstance(offsets, list)
        or not offsets
        or {type(n) for n in (partition, *offsets)} != {int}
    ):
        raise ValueError("partition must be an integer, and offsets a non-empty list of integers")
    content = b"".join(log.fetch(CHUNKS_TOPIC, partition, offsets))
    if hashlib.sha256(content).hexdigest() != packed["sha256"]:
        raise ValueError(f"the chunks of {packed['sha256']} no longer match their checksum")
    return content
