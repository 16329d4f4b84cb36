"""Encoders that build a whole update in memory, as a device would send it."""

import json

from roost.protocol.round.model import Tensors, encode_safetensors
from roost.protocol.round.tensorfile import Buffer
from roost.protocol.round.update import Metrics, UpdateHeader, _header_fields, packed_prefix


def encode_update(header: UpdateHeader, metrics: Metrics, tensors: Tensors) -> bytes:
    """Serialize an update as JSON."""
    content = {
        **_header_fields(header, metrics),
        "update": {n: a.tolist() for n, a in tensors.items()},
    }
    return json.dumps(content, separators=(",", ":")).encode()


def encode_binary_update(header: UpdateHeader, metrics: Metrics, tensors: Tensors) -> bytes:
    """Serialize an update as MessagePack, encoding its tensors as a safetensors file."""
    return pack_update(header, metrics, encode_safetensors(tensors, {}))


def pack_update(header: UpdateHeader, metrics: Metrics, file: Buffer) -> bytes:
    """Serialize an update as MessagePack, embedding an existing safetensors file."""
    return b"".join((packed_prefix(header, metrics, len(file)), file))
