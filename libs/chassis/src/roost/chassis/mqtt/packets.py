"""Conversion between Roost messages and paho's MQTT packets."""

import math
from collections.abc import Callable
from typing import Final

import paho.mqtt.client as paho
from paho.mqtt.properties import Properties
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.wire.mqtt_properties import pack_properties, read_varint, unpack_properties

_NONE: Final = b"\0"


class PackedProperties(Properties):
    """Pre-encoded MQTT properties, which avoid the 6 kB of tables that paho's class builds."""

    _data: bytes

    def __init__(self, data: bytes) -> None:
        object.__setattr__(self, "_data", data)

    def pack(self) -> bytes:
        """Return the encoded properties, with their length prefix."""
        return self._data

    def __str__(self) -> str:
        return f"[{len(self._data)} bytes]"


class ExpiringProperties(Properties):
    """Properties of an expiring message, encoded at send time with the remaining lifetime.

    A broker counts the expiry from when it receives the message (MQTT 5.0, section 3.3.2.3.3), but
    the message may first have waited for a connection.
    """

    _message: Publish
    _ends_at: float
    _clock: Callable[[], float]

    def __init__(self, message: Publish, clock: Callable[[], float]) -> None:
        """Start the expiry countdown.

        Args:
            message: The message, which must have an expiry.
            clock: A clock in seconds that includes time spent suspended.
        """
        assert message.expiry_s is not None
        lifetime_s = max(1, int(message.expiry_s))
        vars(self).update(_message=message, _ends_at=clock() + lifetime_s, _clock=clock)

    @property
    def left_s(self) -> float:
        """The seconds until the message expires, or at most 0 if it has expired."""
        return self._ends_at - self._clock()

    def pack(self) -> bytes:
        """Return the encoded properties, with their length prefix."""
        return _pack(self._message, max(1, math.ceil(self.left_s)))

    def __str__(self) -> str:
        return f"[expires in {self.left_s:.0f} s]"


class UnpackedProperties(Properties):
    """Received MQTT properties, with an attribute under paho's name for each one present."""

    def __init__(self, data: bytes) -> None:
        vars(self).update(unpack_properties(data))


class _IncomingMessage(paho.MQTTMessage):
    """A received message, without the lock and condition that paho creates for a sent one."""

    __slots__ = ()

    def __init__(self, mid: int, topic: bytes) -> None:
        self.mid, self._topic = mid, topic
        self.timestamp, self.state = 0.0, paho.mqtt_ms_invalid


def read_publish(first: int, packet: bytes | bytearray | memoryview) -> paho.MQTTMessage:
    """Parse a PUBLISH packet (MQTT 5.0, section 3.3).

    Args:
        first: The packet's first byte.
        packet: The bytes after the Remaining Length field.

    Raises:
        IndexError: If the packet is truncated.
    """
    topic_end = 2 + int.from_bytes(packet[:2])
    qos = first >> 1 & 3
    properties = topic_end + (2 if qos else 0)
    length, start = read_varint(packet, properties)
    # Some brokers forward topics that are not valid UTF-8, which would crash paho's thread.
    topic = str(packet[2:topic_end], errors="replace").encode()
    message = _IncomingMessage(int.from_bytes(packet[topic_end:properties]), topic)
    message.qos, message.retain, message.dup = qos, bool(first & 1), bool(first & 8)
    message.properties = UnpackedProperties(bytes(packet[start : start + length]))
    message.payload = bytes(memoryview(packet)[start + length :])
    return message


def publish_properties(message: Publish) -> PackedProperties | None:
    """Return the MQTT 5 properties of a PUBLISH or of a last will, None if it needs none."""
    expiry = None if message.expiry_s is None else max(1, int(message.expiry_s))
    data = _pack(message, expiry)
    return None if data == _NONE else PackedProperties(data)


def _pack(message: Publish, expiry_s: int | None) -> bytes:
    return pack_properties(message.properties, message.content_type, message.correlation, expiry_s)


def from_paho_message(message: paho.MQTTMessage, prefix: str) -> ReceivedMessage | None:
    """Convert a paho message and strip the topic prefix. Return None if the prefix differs."""
    topic = message.topic
    if not topic.startswith(prefix):
        return None
    properties = message.properties
    response = getattr(properties, "ResponseTopic", None)
    correlation = getattr(properties, "CorrelationData", None)  # It can be a memoryview.
    return ReceivedMessage(
        topic=topic[len(prefix) :],
        payload=bytes(message.payload),
        retain=message.retain,
        content_type=getattr(properties, "ContentType", None),
        properties=tuple(getattr(properties, "UserProperty", ())),
        correlation=None if correlation is None else bytes(correlation),
        response_topic=response.removeprefix(prefix) if response else None,
        expiry_s=getattr(properties, "MessageExpiryInterval", None),
        is_redelivery=bool(message.dup),
        packet_id=message.mid if message.qos else None,
    )
