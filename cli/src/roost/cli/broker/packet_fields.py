"""Parsing of the MQTT 5 fields that the relay acts on.

The functions raise IndexError for a truncated packet, and ValueError for an invalid field.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from roost.wire.mqtt_properties import read_varint, varint

MESSAGE_EXPIRY: Final = 2
SUBSCRIPTION_ID: Final = 11
SESSION_EXPIRY: Final = 17
WILL_DELAY: Final = 24
TOPIC_ALIAS: Final = 35
_USER_PROPERTY: Final = 38
_INTEGER_BYTES: Final = {1: 1, 2: 4, 17: 4, 23: 1, 24: 4, 25: 1, 33: 2, 34: 2, 35: 2, 39: 4}
_STRINGS: Final = frozenset({3, 8, 9, 21, 22})
_MESSAGE_PROPERTIES: Final = frozenset({1, 3, 8, 9, _USER_PROPERTY})
"""The properties that reach subscribers unchanged (MQTT 5.0, section 3.3.2.3)."""

PropertyList = list[tuple[int, bytes]]
"""Properties as pairs of an identifier and an encoded value."""


class Message(NamedTuple):
    """An application message. Its encoded `properties` exclude the expiry, which may be None."""

    topic: str
    payload: bytes
    properties: bytes = b""
    expiry_s: int | None = None

    @classmethod
    def from_fields(cls, topic: bytes, payload: bytes, properties: PropertyList) -> "Message":
        """Build a message, without the properties that belong to the publisher's connection."""
        encoded = b"".join(
            bytes([k]) + value for k, value in properties if k in _MESSAGE_PROPERTIES
        )
        return cls(topic.decode(), payload, encoded, integer_property(properties, MESSAGE_EXPIRY))

    def publish_body(self, *, packet_id: bytes = b"", subscription_id: bytes = b"") -> bytes:
        """Return the body of a PUBLISH packet, with the encoded IDs that are not empty."""
        properties = self.properties
        if self.expiry_s is not None:
            properties += bytes([MESSAGE_EXPIRY]) + self.expiry_s.to_bytes(4)
        if subscription_id:
            properties += bytes([SUBSCRIPTION_ID]) + subscription_id
        header = encode_string(self.topic) + packet_id + varint(len(properties)) + properties
        return header + self.payload


def encode_string(text: str) -> bytes:
    """Encode a string with its length prefix."""
    encoded = text.encode()
    return len(encoded).to_bytes(2) + encoded


def read_string(body: bytes, start: int) -> tuple[bytes, int]:
    """Return a length-prefixed field and the offset after it."""
    end = start + 2 + int.from_bytes(body[start : start + 2])
    if end > len(body):
        raise IndexError("a string is longer than its packet")
    return body[start + 2 : end], end


def read_properties(body: bytes, start: int) -> tuple[PropertyList, int]:
    """Return the properties of a block and the offset after it."""
    length, offset = read_varint(body, start)
    end, properties = offset + length, []
    while offset < end:
        identifier, start = body[offset], offset + 1
        if identifier in _INTEGER_BYTES:
            offset = start + _INTEGER_BYTES[identifier]
        elif identifier in _STRINGS:
            offset = read_string(body, start)[1]
        elif identifier == _USER_PROPERTY:
            offset = read_string(body, read_string(body, start)[1])[1]
        elif identifier == SUBSCRIPTION_ID:
            offset = read_varint(body, start)[1]
        else:
            raise ValueError(f"property {identifier} is not allowed")
        properties.append((identifier, body[start:offset]))
    if offset > min(end, len(body)):
        raise IndexError("a property is truncated")
    return properties, end


def integer_property(properties: PropertyList, identifier: int) -> int | None:
    """Return the value of a fixed-size property, or None if it is absent."""
    value = dict(properties).get(identifier)
    return None if value is None else int.from_bytes(value)


def read_filters(body: bytes, *, has_options: bool) -> Iterator[tuple[str, int]]:
    """Yield the filters of a SUBSCRIBE with their options, or those of an UNSUBSCRIBE with 0."""
    offset = read_properties(body, 2)[1]
    while offset < len(body):
        name, offset = read_string(body, offset)
        yield name.decode(), body[offset] if has_options else 0
        offset += has_options
