"""The framing and the fields of MQTT packets.

The functions raise IndexError for a truncated packet, and ValueError for an invalid field.
"""

import math
from collections.abc import Iterator
from enum import IntEnum
from functools import lru_cache
from typing import Final, NamedTuple

from roost.wire.mqtt_properties import read_varint, varint
from roost.wire.topic_syntax import find_filter_error, find_mqtt_string_error, find_topic_error

MAX_PACKET_BYTES: Final = 4 * 1024 * 1024
# The first byte of each packet type, and its bit fields (section 2.1).
CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL = 0x10, 0x20, 0x30, 0x40, 0x50, 0x62
PUBCOMP, SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK = 0x70, 0x82, 0x90, 0xA2, 0xB0
PINGREQ, PINGRESP, DISCONNECT = 0xC0, 0xD0, 0xE0
TYPE, DUPLICATE, QOS, QOS_2, RETAIN = 0xF0, 0x08, 0x06, 0x04, 0x01
_CONTINUATION: Final = 0x80
_MAX_LENGTH_BYTES: Final = 4
_SHARED: Final = "$share/"

MESSAGE_EXPIRY: Final = 2
SUBSCRIPTION_ID: Final = 11
SESSION_EXPIRY: Final = 17
TOPIC_ALIAS: Final = 35
_USER_PROPERTY: Final = 38
_INTEGER_BYTES: Final = {1: 1, 2: 4, 17: 4, 23: 1, 24: 4, 25: 1, 33: 2, 34: 2, 35: 2, 39: 4}
_TEXTS: Final = frozenset({3, 8, 21, 28, 31})
_BINARY: Final = frozenset({9, 22})
_MESSAGE_PROPERTIES: Final = frozenset({1, 3, 8, 9, _USER_PROPERTY})
"""The properties that reach subscribers unchanged (MQTT 5.0, section 3.3.2.3)."""

PropertyList = list[tuple[int, bytes]]
"""Properties as pairs of an identifier and an encoded value."""


class Reason(IntEnum):
    """The reason codes that the broker uses (section 2.4)."""

    NO_SUBSCRIPTION = 0x11
    FAILURE = 0x80
    MALFORMED_PACKET = 0x81
    KEEP_ALIVE_TIMEOUT = 0x8D
    SESSION_TAKEN_OVER = 0x8E
    PACKET_TOO_LARGE = 0x95


class PacketTooLargeError(ValueError):
    """A packet exceeds `MAX_PACKET_BYTES`."""


class Message(NamedTuple):
    """An application message.

    Attributes:
        flags: The first byte of its packet, which holds the QoS and the retain flag.
        properties: The encoded properties, without the expiry.
        deadline: The time of its expiry in seconds, or infinity.
    """

    topic: str
    encoded_topic: bytes
    payload: bytes
    flags: int
    properties: bytes
    deadline: float

    @classmethod
    def from_fields(
        cls, topic: bytes, payload: bytes, flags: int, properties: PropertyList, now: float
    ) -> "Message":
        """Build a message, without the properties that belong to the publisher's connection."""
        if flags & QOS == QOS:
            raise ValueError("its QoS is 3")
        forwarded, deadline = bytearray(), math.inf
        for identifier, value in properties:
            if identifier == MESSAGE_EXPIRY:
                deadline = now + (int.from_bytes(value) or 1)  # 0 would expire before delivery.
            elif identifier in _MESSAGE_PROPERTIES:
                forwarded += identifier.to_bytes() + value
        return cls(*_decode_topic(topic), payload, flags, bytes(forwarded), deadline)

    def encode_properties(self, now: float, subscription_id: bytes) -> bytes:
        """Return the property block for a subscriber, with the remaining lifetime."""
        properties = self.properties
        if self.deadline != math.inf:
            # The margin keeps a rounding error from adding a second.
            remaining_s = max(1, math.ceil(self.deadline - now - 0.001))
            properties += MESSAGE_EXPIRY.to_bytes() + remaining_s.to_bytes(4)
        if subscription_id:
            properties += SUBSCRIPTION_ID.to_bytes() + subscription_id
        return varint(len(properties)) + properties


class PacketSplitter:
    """A buffer that splits a byte stream into packets."""

    def __init__(self) -> None:
        """Start with an empty buffer."""
        self._buffer = bytearray()

    def feed(self, data: bytes | memoryview) -> Iterator[tuple[int, bytes]]:
        """Yield the first byte and the body of each packet that `data` completes."""
        buffer = self._buffer
        buffer += data
        while len(buffer) > 1:
            header, size, start = buffer[0], buffer[1], 2
            if size & _CONTINUATION:
                try:
                    size, start = read_varint(buffer[: 1 + _MAX_LENGTH_BYTES], 1)
                except IndexError:
                    if len(buffer) <= _MAX_LENGTH_BYTES:
                        return
                    raise ValueError("its length field has more than 4 bytes") from None
            if size > MAX_PACKET_BYTES:
                raise PacketTooLargeError(f"it has {size} bytes; the limit is {MAX_PACKET_BYTES}")
            if len(buffer) < start + size:
                return
            body = bytes(memoryview(buffer)[start : start + size])
            del buffer[: start + size]
            yield header, body


def frame(header: int, fields: bytes, payload: bytes = b"") -> bytes:
    """Return a packet with its length field."""
    size = len(fields) + len(payload)
    length = size.to_bytes() if size < _CONTINUATION else varint(size)
    return b"".join((header.to_bytes(), length, fields, payload))


@lru_cache(maxsize=1024)
def _decode_topic(topic: bytes) -> tuple[str, bytes]:
    """Validate a message's topic, and return it as text and with its length prefix."""
    text = topic.decode()
    if not text or "+" in text or "#" in text:
        raise ValueError(f"its topic {text!r} is empty or has a wildcard")
    if problem := find_topic_error(text):
        raise ValueError(f"topic {text!r}: {problem}")
    return text, len(topic).to_bytes(2) + topic


def read_string(body: bytes, start: int) -> tuple[bytes, int]:
    """Return a length-prefixed field and the offset after it."""
    end = start + 2 + int.from_bytes(body[start : start + 2])
    if end > len(body):
        raise IndexError("a string is longer than its packet")
    return body[start + 2 : end], end


def read_properties(body: bytes, start: int, *, is_mqtt5: bool) -> tuple[PropertyList, int]:
    """Return the properties of a block and the offset after it. MQTT 3 has no such blocks."""
    length, offset = _read_integer(body, start) if is_mqtt5 else (0, start)
    end, properties, seen = offset + length, [], set()
    while offset < end:
        identifier, start = body[offset], offset + 1
        if identifier in seen and identifier != _USER_PROPERTY:
            raise ValueError(f"property {identifier} is repeated")
        seen.add(identifier)
        if identifier in _INTEGER_BYTES:
            offset = start + _INTEGER_BYTES[identifier]
        elif identifier in _TEXTS:
            offset = _skip_text(body, start)
        elif identifier in _BINARY:
            offset = read_string(body, start)[1]
        elif identifier == _USER_PROPERTY:
            offset = _skip_text(body, _skip_text(body, start))
        elif identifier == SUBSCRIPTION_ID:
            offset = _read_integer(body, start)[1]
        else:
            raise ValueError(f"property {identifier} is not allowed")
        properties.append((identifier, body[start:offset]))
    if offset > min(end, len(body)):
        raise IndexError("a property is truncated")
    return properties, end


def _skip_text(body: bytes, start: int) -> int:
    """Validate a property's UTF-8 string, and return the offset after it."""
    encoded, end = read_string(body, start)
    if problem := find_mqtt_string_error(encoded.decode(errors="surrogateescape")):
        raise ValueError(f"property text {encoded[:40]!r}: {problem}")
    return end


def _read_integer(body: bytes, start: int) -> tuple[int, int]:
    """Return a variable byte integer and the offset after it."""
    number, length = read_varint(body[start : start + _MAX_LENGTH_BYTES], 0)
    return number, start + length


def integer_property(properties: PropertyList, identifier: int) -> int | None:
    """Return the value of a fixed-size property, or None if it is absent."""
    value = dict(properties).get(identifier)
    return None if value is None else int.from_bytes(value)


def read_filters(body: bytes, offset: int, *, has_options: bool) -> Iterator[tuple[str, int]]:
    """Yield the filters of a SUBSCRIBE with their options, or those of an UNSUBSCRIBE with 0."""
    while offset < len(body):
        encoded, offset = read_string(body, offset)
        name = encoded.decode()
        if problem := find_filter_error(name):
            raise ValueError(f"filter {name!r}: {problem}")
        yield name, body[offset] if has_options else 0
        offset += has_options


def split_shared(name: str) -> tuple[str, str]:
    """Return a subscription's group, which is empty unless it is shared, and its filter."""
    if not name.startswith(_SHARED):
        return "", name
    group, _, topic_filter = name.removeprefix(_SHARED).partition("/")
    if not group or not topic_filter:
        raise ValueError(f"filter {name!r} must have the form $share/GROUP/FILTER")
    return group, topic_filter
