"""The size of a message as an MQTT packet, and the errors that packet size limits cause."""

from bisect import bisect_right
from math import ceil
from typing import Final

from roost.chassis.effects import Publish

_VARINT_STEPS: Final = (2**7, 2**14, 2**21)
"""The values at which a variable byte integer grows by a byte (MQTT 5.0, section 1.5.5)."""
_HEADROOM_BYTES: Final = 32
"""Room for a subscription identifier, and for more digits of the remaining time in a repetition."""
_ROUNDING_BYTES: Final = 100


def packet_size(prefix: str, message: Publish) -> int:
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
    remaining = 4 + len(topic) + _varint_bytes(properties) + properties + len(message.payload)
    return 1 + _varint_bytes(remaining) + remaining


def check_packet_size(prefix: str, message: Publish, limit: int | None) -> str | None:
    """Return an error message if a message exceeds a broker's size limit, otherwise None."""
    if limit is None or (size := packet_size(prefix, message)) <= limit:
        return None
    return f"{message.topic}: the packet is {size} bytes, but the broker allows {limit}"


def describe_unanswered(prefix: str, request: Publish) -> str:
    """Explain that a device has not answered a request, with its size as a possible cause.

    A broker discards a packet above the receiver's Maximum Packet Size and notifies nobody
    (MQTT 5.0, section 3.1.2.11.4). The stated size is an upper bound for every copy of the request.
    It is rounded up, so that similar requests to many devices share one explanation.
    """
    size = ceil((packet_size(prefix, request) + _HEADROOM_BYTES) / _ROUNDING_BYTES)
    return (
        "the device has not answered the request, possibly because of its size (up to "
        f"{size * _ROUNDING_BYTES} bytes): a broker silently drops packets above a client's "
        "Maximum Packet Size"
    )


def _varint_bytes(number: int) -> int:
    return 1 + bisect_right(_VARINT_STEPS, number)
