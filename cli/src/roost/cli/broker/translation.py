"""Translation of packets between MQTT clients and the embedded broker's MQTT 5 listener.

MQTT 5 mostly adds property blocks and reason codes to the packets of 3.1.1. These functions insert
empty properties on the way to the broker, and remove both on the way back. They raise IndexError
for a truncated packet, and ValueError for a topic that the broker does not support.
"""

import re
from enum import IntEnum
from typing import Final, NamedTuple

from roost.cli.broker.packet_fields import (
    SESSION_EXPIRY,
    WILL_DELAY,
    Message,
    integer_property,
    read_properties,
    read_string,
)
from roost.wire.mqtt_properties import read_varint, varint

_MQTT5: Final = b"\0\4MQTT\5"
_MQTT3: Final = (b"\0\4MQTT\4", b"\0\6MQIsdp\3")
_NO_PROPERTIES: Final = b"\0"
_CLEAN_FLAG, _WILL_FLAG = 0x02, 0x04
_WILL_QOS, _WILL_RETAIN = 0x18, 0x20
PUBLISH_QOS: Final = 0x06
_MAX_KEEPALIVE_S: Final = 0xFFFF
_FAILURE: Final = 0x80
_CONNACK_CODES: Final = {0: 0, 0x85: 2}
"""The MQTT 3.1.1 codes for success and for a rejected client ID."""
_SERVER_UNAVAILABLE: Final = 3


class PacketType(IntEnum):
    """The packet types that need translation (MQTT 5.0, section 2.1.2)."""

    CONNECT = 1
    CONNACK = 2
    PUBLISH = 3
    SUBSCRIBE = 8
    SUBACK = 9
    UNSUBSCRIBE = 10
    UNSUBACK = 11
    DISCONNECT = 14


class Packet(NamedTuple):
    """An MQTT packet: its first byte, and the bytes after its length."""

    header: int
    body: bytes

    @property
    def type(self) -> int:
        """The packet type."""
        return self.header >> 4

    def encode(self) -> bytes:
        """Return the packet's bytes."""
        return bytes([self.header]) + varint(len(self.body)) + self.body


UNSUPPORTED_VERSION: Final = Packet(PacketType.CONNACK << 4, b"\0\1")


class Will(NamedTuple):
    """A last will, which is published `delay_s` seconds after its connection is lost."""

    message: Message
    retain: bool
    delay_s: int


class Handshake(NamedTuple):
    """A client's connection options, and the CONNECT packet for the broker, without the will."""

    is_mqtt3: bool
    is_clean: bool
    client_id: bytes
    will: Will | None
    connect: Packet


def translate_connect(packet: Packet) -> Handshake | None:
    """Translate a CONNECT packet. Return None for another packet or an unknown protocol version."""
    protocol = next(filter(packet.body.startswith, (_MQTT5, *_MQTT3)), None)
    if packet.type != PacketType.CONNECT or protocol is None:
        return None
    is_mqtt3, body = protocol != _MQTT5, packet.body.removeprefix(protocol)
    if is_mqtt3:
        body = _add_properties(body, 3)
    flags, id_start = body[0], _properties_end(body, 3)
    id_end = read_string(body, id_start)[1]
    if is_mqtt3 and flags & _WILL_FLAG:
        body = _add_properties(body, id_end)
    will, will_end = _read_will(body, id_end) if flags & _WILL_FLAG else (None, id_end)
    flags &= ~(_WILL_FLAG | _WILL_QOS | _WILL_RETAIN)
    # rumqttd rejects a keep-alive of 0, and client IDs that contain any of "+$#/".
    keepalive_s = int.from_bytes(body[1:3]) or _MAX_KEEPALIVE_S
    client_id = re.sub(rb"[+$#/%]", lambda m: b"%%%X" % ord(m[0]), body[id_start + 2 : id_end])
    header = _MQTT5 + bytes([flags]) + keepalive_s.to_bytes(2) + body[3:id_start]
    body = header + len(client_id).to_bytes(2) + client_id + body[will_end:]
    return Handshake(
        is_mqtt3, bool(flags & _CLEAN_FLAG), client_id, will, Packet(packet.header, body)
    )


def _read_will(body: bytes, start: int) -> tuple[Will, int]:
    """Return the will in a CONNECT body that starts at its flags, and the offset after the will."""
    properties, offset = read_properties(body, start)
    topic, offset = read_string(body, offset)
    payload, offset = read_string(body, offset)
    check_topic(topic)
    session_s = integer_property(read_properties(body, 3)[0], SESSION_EXPIRY) or 0
    delay_s = min(session_s, integer_property(properties, WILL_DELAY) or 0)
    message = Message.from_fields(topic, payload, properties)
    return Will(message, bool(body[0] & _WILL_RETAIN), delay_s), offset


def check_topic(topic: bytes) -> None:
    """Reject a topic that starts with a non-ASCII character: rumqttd would hang."""
    if not topic[:1].isascii():
        name = topic.decode(errors="replace")
        raise ValueError(f"the topic {name!r} must start with an ASCII character, or use Mosquitto")


def to_mqtt5(packet: Packet) -> Packet:
    """Translate a packet that an MQTT 3.1.1 client sends after its CONNECT."""
    if packet.type in (PacketType.PUBLISH, PacketType.SUBSCRIBE, PacketType.UNSUBSCRIBE):
        return Packet(packet.header, _add_properties(packet.body, _properties_start(packet)))
    return packet


def to_mqtt3(packet: Packet) -> Packet:
    """Translate a packet from the broker for an MQTT 3.1.1 client."""
    body, start = packet.body, _properties_start(packet)
    match packet.type:
        case PacketType.CONNACK:
            body = bytes([body[0], _CONNACK_CODES.get(body[1], _SERVER_UNAVAILABLE)])
        case PacketType.PUBLISH:
            body = body[:start] + body[_properties_end(body, start) :]
        case PacketType.SUBACK:
            codes = body[_properties_end(body, start) :]
            body = body[:start] + bytes(min(code, _FAILURE) for code in codes)
        case _:  # An acknowledgement keeps only its packet ID.
            body = body[:start]
    return Packet(packet.header, body)


def _properties_start(packet: Packet) -> int:
    if packet.type != PacketType.PUBLISH:
        return 2
    return read_string(packet.body, 0)[1] + (2 if packet.header & PUBLISH_QOS else 0)


def _properties_end(body: bytes, start: int) -> int:
    length, offset = read_varint(body, start)
    return offset + length


def _add_properties(body: bytes, offset: int) -> bytes:
    if offset > len(body):
        raise IndexError("the packet is truncated")
    return body[:offset] + _NO_PROPERTIES + body[offset:]
