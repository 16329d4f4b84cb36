"""Translation of packets between MQTT clients and the embedded broker's MQTT 5 listener.

MQTT 5 mostly adds property blocks and reason codes to the packets of 3.1.1. These functions insert
empty properties on the way to the broker, and remove both on the way back. They raise IndexError
for a truncated packet, and ValueError for a topic that the broker does not support.
"""

import re
from enum import IntEnum
from typing import Final, NamedTuple

from roost.wire.mqtt_properties import read_varint, varint

_MQTT5: Final = b"\0\4MQTT\5"
_MQTT3: Final = (b"\0\4MQTT\4", b"\0\6MQIsdp\3")
_NO_PROPERTIES: Final = b"\0"
_CLEAN_FLAG, _WILL_FLAG = 0x02, 0x04
_PUBLISH_QOS, _SUBSCRIBE_QOS = 0x06, 0x03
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


class Handshake(NamedTuple):
    """A client's connection options, and the CONNECT packet to send to the broker."""

    is_mqtt3: bool
    is_clean: bool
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
    id_end = _string_end(body, id_start)
    if is_mqtt3 and flags & _WILL_FLAG:
        body = _add_properties(body, id_end)
    if flags & _WILL_FLAG:
        check_topic(body, _properties_end(body, id_end))
    # rumqttd rejects a keep-alive of 0, and client IDs that contain any of "+$#/".
    keepalive_s = int.from_bytes(body[1:3]) or _MAX_KEEPALIVE_S
    client_id = re.sub(rb"[+$#/%]", lambda m: b"%%%X" % ord(m[0]), body[id_start + 2 : id_end])
    header = _MQTT5 + body[:1] + keepalive_s.to_bytes(2) + body[3:id_start]
    body = header + len(client_id).to_bytes(2) + client_id + body[id_end:]
    return Handshake(is_mqtt3, bool(flags & _CLEAN_FLAG), Packet(packet.header, body))


def check_topic(body: bytes, start: int = 0) -> None:
    """Reject the topic at an offset if it starts with a non-ASCII character: rumqttd would hang."""
    topic = body[start + 2 : _string_end(body, start)]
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


def downgrade_wildcards(subscribe: Packet) -> Packet:
    """Request QoS 0 for the wildcard filters of an MQTT 5 SUBSCRIBE packet.

    At a higher QoS, rumqttd delivers at most 100 retained messages. A clean session loses nothing
    by the downgrade, because its messages are never redelivered.
    """
    body = bytearray(subscribe.body)
    start = _properties_end(subscribe.body, 2)
    while start < len(body):
        end = _string_end(subscribe.body, start)
        if re.search(rb"[+#]", body[start + 2 : end]):
            body[end] &= ~_SUBSCRIBE_QOS
        start = end + 1
    return Packet(subscribe.header, bytes(body))


def _properties_start(packet: Packet) -> int:
    if packet.type != PacketType.PUBLISH:
        return 2
    return _string_end(packet.body, 0) + (2 if packet.header & _PUBLISH_QOS else 0)


def _properties_end(body: bytes, start: int) -> int:
    length, offset = read_varint(body, start)
    return offset + length


def _string_end(body: bytes, start: int) -> int:
    end = start + 2 + int.from_bytes(body[start : start + 2])
    if end > len(body):
        raise IndexError("a string is longer than its packet")
    return end


def _add_properties(body: bytes, offset: int) -> bytes:
    if offset > len(body):
        raise IndexError("the packet is truncated")
    return body[:offset] + _NO_PROPERTIES + body[offset:]
