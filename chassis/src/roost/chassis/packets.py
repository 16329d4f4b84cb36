"""Messages to and from the packets of paho."""

import math
from bisect import bisect_right
from collections.abc import Callable
from typing import Final

import paho.mqtt.client as paho
from paho.mqtt.properties import Properties
from roost.chassis.effects import Publish
from roost.chassis.received import Received
from roost.wire.properties import pack_properties, read_varint, unpack_properties

_NONE: Final = b"\0"
_VARINT_STEPS: Final = (2**7, 2**14, 2**21)
"""From each of these on a variable byte integer has one more byte (MQTT 5.0, section 1.5.5)."""


def packet_bytes(prefix: str, message: Publish) -> int:
    """Return the size of a PUBLISH packet with QoS 1 (MQTT 5.0, section 3.3)."""
    texts = [text for pair in message.properties for text in pair]
    properties = len("".join(texts).encode()) + 5 * len(message.properties)
    if message.expiry_s is not None:
        properties += 5
    if message.content_type is not None:
        properties += 3 + len(message.content_type.encode())
    if message.correlation is not None:
        properties += 3 + len(message.correlation)
    topic = f"{prefix}{message.topic}".encode()
    rest = 4 + len(topic) + _varint_bytes(properties) + properties + len(message.payload)
    return 1 + _varint_bytes(rest) + rest


def too_large(prefix: str, message: Publish, limit: int | None) -> str | None:
    """Say by how much a message is larger than a broker's limit; None: it is not."""
    if limit is None or (size := packet_bytes(prefix, message)) <= limit:
        return None
    return f"{message.topic}: {size} bytes, the broker allows {limit}"


def _varint_bytes(number: int) -> int:
    return 1 + bisect_right(_VARINT_STEPS, number)


class Packed(Properties):
    """Properties that are bytes already; paho's own are tables of 6 kB."""

    _data: bytes

    def __init__(self, data: bytes) -> None:
        object.__setattr__(self, "_data", data)

    def pack(self) -> bytes:
        """Return the bytes, their length before them."""
        return self._data

    def __str__(self) -> str:
        return f"[{len(self._data)} bytes]"


class Expiring(Properties):
    """Properties of a message that expires, packed when it is sent: with the time that is left.

    A broker counts from when it gets the message (MQTT 5.0, section 3.3.2.3.3), which may have
    waited for a connection before.
    """

    _message: Publish
    _ends_at: float
    _clock: Callable[[], float]

    def __init__(self, message: Publish, clock: Callable[[], float]) -> None:
        """Begin to count.

        Args:
            message: With an expiry.
            clock: Seconds, running through suspensions too.
        """
        assert message.expiry_s is not None
        lasts_s = max(1, int(message.expiry_s))
        vars(self).update(_message=message, _ends_at=clock() + lasts_s, _clock=clock)

    @property
    def left_s(self) -> float:
        """Seconds until the message expires; 0 or less: it has."""
        return self._ends_at - self._clock()

    def pack(self) -> bytes:
        """Return the bytes, their length before them."""
        return _pack(self._message, max(1, math.ceil(self.left_s)))

    def __str__(self) -> str:
        return f"[expires in {self.left_s:.0f} s]"


class Unpacked(Properties):
    """Properties that came: those that are there, by paho's names for them."""

    def __init__(self, data: bytes) -> None:
        vars(self).update(unpack_properties(data))


def read_publish(first: int, packet: bytes | bytearray) -> paho.MQTTMessage:
    """Return the message of a PUBLISH packet (MQTT 5.0, section 3.3).

    Args:
        first: The packet's first byte.
        packet: All after its length.

    Raises:
        IndexError: it ends before its fields do.
    """
    topic_end = 2 + int.from_bytes(packet[:2])
    qos = first >> 1 & 3
    properties = topic_end + (2 if qos else 0)
    length, begin = read_varint(packet, properties)
    # Some brokers pass on what is no text, and paho's thread would end over it.
    topic = packet[2:topic_end].decode(errors="replace").encode()
    message = paho.MQTTMessage(int.from_bytes(packet[topic_end:properties]), topic)
    message.qos, message.retain, message.dup = qos, bool(first & 1), bool(first & 8)
    message.properties = Unpacked(bytes(packet[begin : begin + length]))
    message.payload = bytes(memoryview(packet)[begin + length :])
    return message


def publish_properties(message: Publish) -> Packed | None:
    """Return the MQTT 5 properties of a PUBLISH or of a last will, None if it needs none."""
    expiry = None if message.expiry_s is None else max(1, int(message.expiry_s))
    data = _pack(message, expiry)
    return None if data == _NONE else Packed(data)


def _pack(message: Publish, expiry_s: int | None) -> bytes:
    return pack_properties(message.properties, message.content_type, message.correlation, expiry_s)


def received_from(message: paho.MQTTMessage, prefix: str) -> Received | None:
    """Return an arrived message without the prefix, None if its topic has another."""
    topic = message.topic
    if not topic.startswith(prefix):
        return None
    properties = message.properties
    response = getattr(properties, "ResponseTopic", None)
    return Received(
        topic=topic[len(prefix) :],
        payload=bytes(message.payload),
        retain=message.retain,
        content_type=getattr(properties, "ContentType", None),
        properties=tuple(getattr(properties, "UserProperty", ())),
        correlation=getattr(properties, "CorrelationData", None),
        response_topic=response.removeprefix(prefix) if response else None,
        expiry_s=getattr(properties, "MessageExpiryInterval", None),
    )
