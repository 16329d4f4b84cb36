"""Decoding of CONNECT packets (section 3.1), and encoding of the broker's response."""

import math
from dataclasses import dataclass
from typing import Final

from roost.site.broker.embedded import packets
from roost.site.broker.embedded.packets import Message, integer_property, read_string
from roost.wire.mqtt_properties import varint

MAX_TOPIC_ALIAS: Final = 4096
MAX_WINDOW: Final = 128
UNSUPPORTED_VERSION: Final = packets.frame(packets.CONNACK, b"\0\1")
REJECTED_CLIENT_ID: Final = packets.frame(packets.CONNACK, b"\0\2")
_MQTT5: Final = b"\0\4MQTT\5"
_PROTOCOLS: Final = (_MQTT5, b"\0\4MQTT\4", b"\0\6MQIsdp\3")
_CLEAN, _HAS_WILL, _WILL_RETAIN = 0x02, 0x04, 0x20
_ASSIGNED_CLIENT_ID, _WILL_DELAY = 18, 24
_RECEIVE_MAXIMUM, _TOPIC_ALIAS_MAXIMUM, _MAXIMUM_PACKET_SIZE = 33, 34, 39


@dataclass(slots=True)
class Handshake:
    """A client's connection options.

    Attributes:
        expiry_s: The lifetime of the session after the connection closes.
        window: The maximum number of unacknowledged messages to the client.
        will: The pending last will, or None. Its deadline is relative to its publication.
    """

    client_id: str
    is_mqtt5: bool
    is_clean: bool
    keepalive_s: float
    expiry_s: float
    window: int
    max_packet_bytes: float
    will: Message | None = None
    will_delay_s: int = 0


def decode_connect(body: bytes) -> Handshake | None:
    """Return a client's options, or None for an unknown protocol. Credentials are ignored."""
    if (protocol := next(filter(body.startswith, _PROTOCOLS), None)) is None:
        return None
    is_mqtt5, body = protocol == _MQTT5, body.removeprefix(protocol)
    flags = body[0]
    properties, offset = packets.read_properties(body, 3, is_mqtt5=is_mqtt5)
    client_id, offset = read_string(body, offset)
    default_expiry_s = 0 if is_mqtt5 or flags & _CLEAN else math.inf
    options = Handshake(
        client_id=client_id.decode(),
        is_mqtt5=is_mqtt5,
        is_clean=bool(flags & _CLEAN),
        keepalive_s=int.from_bytes(body[1:3]) or math.inf,
        expiry_s=integer_property(properties, packets.SESSION_EXPIRY) or default_expiry_s,
        window=min(MAX_WINDOW, integer_property(properties, _RECEIVE_MAXIMUM) or MAX_WINDOW),
        max_packet_bytes=integer_property(properties, _MAXIMUM_PACKET_SIZE) or math.inf,
    )
    if flags & _HAS_WILL:
        properties, offset = packets.read_properties(body, offset, is_mqtt5=is_mqtt5)
        topic, offset = read_string(body, offset)
        will_flags = flags >> 2 & packets.QOS | (packets.RETAIN if flags & _WILL_RETAIN else 0)
        payload = read_string(body, offset)[0]
        options.will = Message.from_fields(topic, payload, will_flags, properties, now=0)
        options.will_delay_s = integer_property(properties, _WILL_DELAY) or 0
    return options


def encode_connack(options: Handshake, *, session_existed: bool, is_id_assigned: bool) -> bytes:
    """Return the packet that accepts a connection and, in MQTT 5, announces the limits."""
    body = bytes([session_existed, 0])
    if options.is_mqtt5:
        properties = bytes([_TOPIC_ALIAS_MAXIMUM]) + MAX_TOPIC_ALIAS.to_bytes(2)
        properties += bytes([_MAXIMUM_PACKET_SIZE]) + packets.MAX_PACKET_BYTES.to_bytes(4)
        if is_id_assigned:
            client_id = options.client_id.encode()
            properties += bytes([_ASSIGNED_CLIENT_ID]) + len(client_id).to_bytes(2) + client_id
        body += varint(len(properties)) + properties
    return packets.frame(packets.CONNACK, body)
