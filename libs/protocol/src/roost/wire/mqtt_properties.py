"""Encoding and decoding of PUBLISH properties (MQTT 5.0, section 2.2.2).

A general-purpose encoder costs more than all other work on a message, and a client that holds
thousands of messages would hold a table of all possible properties for each. The sender controls
the properties, so decoding takes time linear in their length.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Any, Final

MAX_BYTES: Final = 65_536
"""Size limit of a message's properties. Longer ones are ignored."""

_EXPIRY, _CONTENT_TYPE, _CORRELATION, _USER = 2, 3, 9, 38
_NUMBERS: Final = {1: ("PayloadFormatIndicator", 1), _EXPIRY: ("MessageExpiryInterval", 4)}
_TEXTS: Final = {_CONTENT_TYPE: "ContentType", 8: "ResponseTopic"}
_SUBSCRIPTION: Final = 11
_U32: Final = Struct("!BI")
_LENGTH: Final = Struct("!BH")
_INNER_LENGTH: Final = Struct("!H")


def pack_properties(
    user: Iterable[tuple[str, str]] = (),
    content_type: str | None = None,
    correlation: bytes | None = None,
    expiry_s: int | None = None,
) -> bytes:
    """Encode properties, prefixed with their length.

    Args:
        user: User properties, in order.
        content_type: Content type of the payload.
        correlation: Correlation data.
        expiry_s: Message expiry interval in seconds.
    """
    parts: list[bytes] = []
    if expiry_s is not None:
        parts.append(_U32.pack(_EXPIRY, expiry_s))
    if content_type is not None:
        parts.append(_length_prefixed(_CONTENT_TYPE, content_type.encode()))
    if correlation is not None:
        parts.append(_length_prefixed(_CORRELATION, correlation))
    parts += [_pair(name, value) for name, value in user]
    body = b"".join(parts)
    return varint(len(body)) + body


def _length_prefixed(identifier: int, data: bytes) -> bytes:
    return _LENGTH.pack(identifier, len(data)) + data


def _pair(name: str, value: str) -> bytes:
    encoded = value.encode()
    return _length_prefixed(_USER, name.encode()) + _INNER_LENGTH.pack(len(encoded)) + encoded


def unpack_properties(data: bytes) -> dict[str, Any]:
    """Decode the properties of a PUBLISH, keyed by their MQTT names without spaces.

    Args:
        data: The encoded properties, without the length prefix.

    Returns:
        The properties, with ``UserProperty`` as a list of pairs. The result is empty if any
        property is malformed, or if the data is longer than ``MAX_BYTES``.
    """
    if len(data) > MAX_BYTES:
        return {}
    try:
        return _unpack(data)
    except (IndexError, KeyError, ValueError):
        return {}


def _unpack(data: bytes) -> dict[str, Any]:
    properties: dict[str, Any] = {}
    user: list[tuple[str, str]] = []
    offset = 0
    while offset < len(data):
        identifier, offset = data[offset], offset + 1
        if identifier == _USER:
            name, offset = _binary(data, offset)
            value, offset = _binary(data, offset)
            user.append((name.decode(), value.decode()))
        elif identifier in _NUMBERS:
            label, size = _NUMBERS[identifier]
            properties[label], offset = int.from_bytes(data[offset : offset + size]), offset + size
        elif identifier == _CORRELATION:
            properties["CorrelationData"], offset = _binary(data, offset)
        elif identifier == _SUBSCRIPTION:
            _, offset = read_varint(data, offset)
        else:
            text, offset = _binary(data, offset)
            properties[_TEXTS[identifier]] = text.decode()
    if offset > len(data):
        raise ValueError("the last property is truncated")
    return {**properties, "UserProperty": user} if user else properties


def _binary(data: bytes, at: int) -> tuple[bytes, int]:
    """Read a length-prefixed field, and return it with the offset just past it."""
    start = at + 2
    end = start + int.from_bytes(data[at:start])
    return data[start:end], end


def read_varint(data: bytes | bytearray | memoryview, at: int) -> tuple[int, int]:
    """Decode a variable byte integer, and return it with the offset just past it.

    Raises:
        IndexError: If the data is truncated.
    """
    number, shift = 0, 0
    while data[at] & 128:
        number |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
    return number | data[at] << shift, at + 1


def varint(number: int) -> bytes:
    """Encode a variable byte integer (MQTT 5.0, section 1.5.5)."""
    encoded = bytearray()
    while True:
        number, low = divmod(number, 128)
        encoded.append(low | 128 if number else low)
        if not number:
            return bytes(encoded)
