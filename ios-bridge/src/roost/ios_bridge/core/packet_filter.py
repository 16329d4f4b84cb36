"""Filters the MQTT 3.1.1 and 5 packets that a phone sends to the broker.

The bridge forwards a phone's packets under a broker user that all phones share, so that the broker
needs no account per phone. The guard therefore restricts each phone to its own topics. It parses
only packet headers and topics; payloads are forwarded unchanged.

Section numbers refer to the MQTT 5.0 specification. MQTT 3.1.1 differs in having no properties.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from roost.ios_bridge.errors import PacketRejectedError
from roost.protocol.phone import topics
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.mqtt_properties import varint

MAX_PACKET: Final = 1_048_576
CONNECT, PUBLISH, SUBSCRIBE, DISCONNECT = 1, 3, 8, 14
_ALLOWED_TYPES: Final = frozenset({4, 5, 6, 7, 10, 12, 14})
"""PUBACK, PUBREC, PUBREL, PUBCOMP, UNSUBSCRIBE, PINGREQ, DISCONNECT."""
_LEVELS: Final = (4, 5)
_LENGTH_BYTES: Final = 4
_USER, _PASSWORD, _WILL_RETAIN, _WILL, _CLEAN = 0x80, 0x40, 0x20, 0x04, 0x02
_RETAIN: Final = 0x01
_PACKET_ID: Final = 2
_TAKEN_OVER: Final = b"\x8e\x00"
"""The reason code "session taken over", followed by an empty property list."""


@dataclass(frozen=True, slots=True)
class Packet:
    """An MQTT control packet.

    Attributes:
        kind: Packet type (2.1.2).
        flags: Lower four bits of the first byte (2.1.3).
        body: Everything after the fixed header.
    """

    kind: int
    flags: int
    body: bytes

    def encode(self) -> bytes:
        """Serialize the packet."""
        return bytes([self.kind << 4 | self.flags]) + varint(len(self.body)) + self.body


@dataclass(frozen=True, slots=True)
class Login:
    """The credentials and connection options in a phone's CONNECT packet.

    Attributes:
        device: User name, which is the device id.
        password: The phone's password.
        level: Protocol level: 4 or 5.
        other_flags: Connect flags other than the user name and password flags (clean start, will).
        keepalive_and_properties: Raw bytes of the keep-alive and the properties.
        will: Raw bytes of the will's properties, topic and payload.
        will_topic: The will's topic, or an empty string if there is no will.
    """

    device: str
    password: bytes
    level: int
    other_flags: int
    keepalive_and_properties: bytes
    will: bytes
    will_topic: str


class PacketFramer:
    """An incremental parser that splits a byte stream into packets."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[Packet]:
        """Buffer ``data`` and yield every complete packet.

        Raises:
            PacketRejectedError: If a packet exceeds ``MAX_PACKET`` or its length field is
                malformed.
        """
        self._buffer += data
        while (packet := self._take()) is not None:
            yield packet

    def _take(self) -> Packet | None:
        buffer, size, shift = self._buffer, 0, 0
        for index in range(1, 1 + _LENGTH_BYTES):
            if index >= len(buffer):
                return None
            size |= (buffer[index] & 0x7F) << shift
            shift += 7
            if not buffer[index] & 0x80:
                break
        else:
            raise PacketRejectedError("a packet's length field is longer than four bytes")
        if size > MAX_PACKET:
            raise PacketRejectedError(f"a packet of {size} bytes exceeds the limit of {MAX_PACKET}")
        end = index + 1 + size
        if len(buffer) < end:
            return None
        packet = Packet(buffer[0] >> 4, buffer[0] & 0x0F, bytes(buffer[index + 1 : end]))
        del buffer[:end]
        return packet


class _Reader:
    """A sequential reader of the fields in a packet body."""

    def __init__(self, body: bytes) -> None:
        self._body, self.at = body, 0

    @property
    def left(self) -> bool:
        return self.at < len(self._body)

    def take(self, size: int) -> bytes:
        end = self.at + size
        if end > len(self._body):
            raise PacketRejectedError("the MQTT packet is truncated")
        chunk, self.at = self._body[self.at : end], end
        return chunk

    def binary(self) -> bytes:
        return self.take(int.from_bytes(self.take(2), "big"))

    def text(self) -> str:
        try:
            return self.binary().decode()
        except UnicodeDecodeError:
            raise PacketRejectedError("a string in the MQTT packet is not valid UTF-8") from None

    def properties(self) -> None:
        """Skip the properties field of an MQTT 5 packet (MQTT specification, section 2.2.2)."""
        size, shift = 0, 0
        while True:
            byte = self.take(1)[0]
            size |= (byte & 0x7F) << shift
            shift += 7
            if not byte & 0x80:
                break
            if shift > 7 * (_LENGTH_BYTES - 1):
                raise PacketRejectedError("the property length field is longer than four bytes")
        self.take(size)

    def since(self, begin: int) -> bytes:
        return self._body[begin : self.at]


def parse_connect_packet(packet: Packet) -> Login:
    """Parse the credentials and options in an MQTT CONNECT packet (MQTT section 3.1).

    Raises:
        PacketRejectedError: If the packet is not a CONNECT that a phone may send.
    """
    if packet.kind != CONNECT:
        raise PacketRejectedError("the first packet is not CONNECT")
    reader = _Reader(packet.body)
    name, level, flags = reader.text(), reader.take(1)[0], reader.take(1)[0]
    if name != "MQTT" or level not in _LEVELS:
        raise PacketRejectedError("the protocol must be MQTT 3.1.1 or 5")
    if not flags & _CLEAN:
        raise PacketRejectedError(
            "a phone must connect with a clean start, to avoid stale assignments"
        )
    start = reader.at
    reader.take(2)
    if level == max(_LEVELS):
        reader.properties()
    middle = reader.since(start)
    reader.binary()
    will, will_topic = _read_will(reader, level, flags)
    if not (flags & _USER and flags & _PASSWORD):
        raise PacketRejectedError(
            "a phone must connect with its device id as user name, and a password"
        )
    device, password = reader.text(), reader.binary()
    other_flags = flags & ~(_USER | _PASSWORD)
    return Login(device, password, level, other_flags, middle, will, will_topic)


def _read_will(read: _Reader, level: int, flags: int) -> tuple[bytes, str]:
    if not flags & _WILL:
        return b"", ""
    if flags & _WILL_RETAIN:
        raise PacketRejectedError("a phone's last will must not be retained")
    start = read.at
    if level == max(_LEVELS):
        read.properties()
    topic = read.text()
    read.binary()
    return read.since(start), topic


class PacketFilter:
    """A packet filter that restricts one phone to its own topics.

    Attributes:
        login: The phone's parsed CONNECT packet.
        client_id: The phone's client id at the broker.
    """

    def __init__(self, login: Login, prefix: str) -> None:
        """Create the filter for an authenticated phone.

        Args:
            login: The phone's parsed CONNECT packet.
            prefix: Prefix of all topics.

        Raises:
            PacketRejectedError: If the last will is on any topic but the phone's ``ASLEEP`` topic.
        """
        device = login.device
        # The client id contains a colon, so it cannot collide with a service name (WIRE-002).
        self.login, self.client_id = login, f"ios{DERIVED_SEPARATOR}{device}"
        self._level = login.level
        asleep = prefix + topics.ASLEEP.format(device=device)
        if login.will_topic not in ("", asleep):
            raise PacketRejectedError(
                f"{device}: may not set a last will on {login.will_topic:.100}"
            )
        writable = (topics.STATE, topics.REPORT, topics.ASLEEP, topics.ANSWER)
        self._writes = {prefix + topic.format(device=device) for topic in writable}
        self._reads = {prefix + topic.format(device=device) for topic in (topics.ORDER, topics.ASK)}

    def connect(self, user: str | None, password: str | None) -> bytes:
        """Build the CONNECT packet for the broker, using the credentials that all phones share."""
        flags = self.login.other_flags
        credentials = b""
        if user is not None:
            flags |= _USER
            credentials += _field(user.encode())
        if user is not None and password is not None:
            flags |= _PASSWORD
            credentials += _field(password.encode())
        head = _field(b"MQTT") + bytes([self._level, flags]) + self.login.keepalive_and_properties
        body = head + _field(self.client_id.encode()) + self.login.will + credentials
        return Packet(CONNECT, 0, body).encode()

    def check(self, packet: Packet) -> bytes:
        """Check that a phone may send an MQTT packet, and return the bytes to forward.

        Raises:
            PacketRejectedError: If the phone may not send this packet.
        """
        if packet.kind == PUBLISH:
            self._check_publish(packet)
        elif packet.kind == SUBSCRIBE:
            self._check_subscribe(packet)
        elif packet.kind not in _ALLOWED_TYPES:
            raise PacketRejectedError(
                f"{self.login.device}: may not send a packet of type {packet.kind}"
            )
        return packet.encode()

    def session_takeover_disconnect(self) -> bytes:
        """Return the DISCONNECT packet (MQTT 3.14) for a connection replaced by a newer one.

        The result is empty for MQTT 3.1.1, in which servers cannot send DISCONNECT.
        """
        return Packet(DISCONNECT, 0, _TAKEN_OVER).encode() if self._level == max(_LEVELS) else b""

    def _check_publish(self, packet: Packet) -> None:
        topic = _Reader(packet.body).text()
        # MQTT 5: an empty topic is an alias for one already checked on this connection.
        is_alias = not topic and self._level == max(_LEVELS)
        if not is_alias and topic not in self._writes:
            raise PacketRejectedError(f"{self.login.device}: may not publish to {topic:.100}")
        if packet.flags & _RETAIN:
            raise PacketRejectedError(f"{self.login.device}: may not publish a retained message")

    def _check_subscribe(self, packet: Packet) -> None:
        reader = _Reader(packet.body)
        reader.take(_PACKET_ID)
        if self._level == max(_LEVELS):
            reader.properties()
        while reader.left:
            topic_filter = reader.text()
            reader.take(1)
            if topic_filter not in self._reads:
                raise PacketRejectedError(
                    f"{self.login.device}: may not subscribe to {topic_filter:.100}"
                )


def _field(content: bytes) -> bytes:
    return len(content).to_bytes(2, "big") + content
