"""What a phone may send to the broker, held against packets that paho writes, and others."""

import contextlib
import re
import socket
import struct
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import paho.mqtt.client as paho
import pytest
from hypothesis import given
from hypothesis import strategies as st
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.ios_bridge.core.packet_filter import (
    MAX_PACKET,
    Packet,
    PacketFilter,
    PacketFramer,
    parse_connect_packet,
)
from roost.ios_bridge.errors import PacketRejectedError
from roost.wire.ids import ID_PATTERN

PREFIX = "house-7/"
V4, V5 = MQTTProtocolVersion.MQTTv311, MQTTProtocolVersion.MQTTv5
BOTH = pytest.mark.parametrize("version", [V4, V5])
ASLEEP = PREFIX + "ios/phone/up/asleep"


class Line:
    """A paho client on a pair of sockets: what it writes can be read, and CONNACK answered."""

    def __init__(self, version: MQTTProtocolVersion, **named: Any) -> None:
        ours, theirs = socket.socketpair()
        self._socket, self._framer = ours, PacketFramer()
        self.client = paho.Client(
            CallbackAPIVersion.VERSION2,
            client_id="mine",
            protocol=version,
            **({} if version is V5 else {"clean_session": named.get("clean", True)}),
        )
        self.client._create_socket = lambda: theirs  # type: ignore[method-assign]
        if named.get("user", True):
            self.client.username_pw_set("phone", named.get("password", "secret"))
        if "will" in named:
            properties = None
            if version is V5:
                properties = Properties(PacketTypes.WILLMESSAGE)  # type: ignore[no-untyped-call]
                properties.WillDelayInterval = 15
            self.client.will_set(named["will"], b"bye", 1, named.get("retain", False), properties)
        more: dict[str, Any] = {}
        if version is V5:
            more["properties"] = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
            more["properties"].SessionExpiryInterval = 60
            more["clean_start"] = named.get("clean", True)
        self.client.connect("127.0.0.1", 1, **more)
        theirs.settimeout(None)
        self.first = self.packet()
        connack = b"\x20\x03\x00\x00\x00" if version is V5 else b"\x20\x02\x00\x00"
        ours.sendall(connack)
        self.client.loop_read()

    def packet(self) -> Packet:
        """Return the next packet that the client wrote."""
        self.client.loop_write()
        while True:
            for packet in self._framer.feed(self._socket.recv(1)):
                return packet

    def hear(self, data: bytes) -> None:
        """Let the client read what a broker says, if it says anything."""
        if data:
            self._socket.sendall(data)
            self.client.loop_read()

    def close(self) -> None:
        """Close both ends."""
        self._socket.close()
        with contextlib.suppress(OSError):
            self.client._sock_close()


@contextlib.contextmanager
def line(version: MQTTProtocolVersion, **named: Any) -> Iterator[Line]:
    """Return a line for the length of a block."""
    made = Line(version, **named)
    try:
        yield made
    finally:
        made.close()


@BOTH
def test_connect_packet_yields_credentials_and_will_topic(version: MQTTProtocolVersion) -> None:
    """PHONE-055."""
    with line(version, will=ASLEEP) as made:
        login = parse_connect_packet(made.first)
    assert (login.device, login.password, login.will_topic) == ("phone", b"secret", ASLEEP)
    assert login.level == version
    PacketFilter(login, PREFIX)


def test_phone_client_id_cannot_collide_with_a_service() -> None:
    """Regression: a phone named `bridge` kept taking over the bridge's session (WIRE-018)."""
    with line(V5) as made:
        login = replace(parse_connect_packet(made.first), device="bridge")
    assert re.fullmatch(ID_PATTERN, PacketFilter(login, PREFIX).client_id) is None


@BOTH
def test_takeover_disconnect_is_sent_only_to_mqtt_5_clients(version: MQTTProtocolVersion) -> None:
    """PHONE-055."""
    with line(version) as made:
        said = PacketFilter(parse_connect_packet(made.first), PREFIX).session_takeover_disconnect()
        reasons: list[Any] = []
        made.client.on_disconnect = lambda *args: reasons.append(args[3].getName())
        made.hear(said)
    assert reasons == (["Session taken over"] if version is V5 else [])


@BOTH
@pytest.mark.parametrize("names", [(None, None), ("phones", None), ("phones", "other")])
def test_forwarded_connect_replaces_only_client_id_and_credentials(
    version: MQTTProtocolVersion, names: tuple[str | None, str | None]
) -> None:
    """PHONE-055."""
    with line(version, will=ASLEEP) as made:
        login = parse_connect_packet(made.first)
    (again,) = PacketFramer().feed(PacketFilter(login, PREFIX).connect(*names))
    assert b"ios:phone" in again.body
    assert b"secret" not in again.body
    assert b"mine" not in again.body
    if names[1] is not None:
        back = parse_connect_packet(again)
        assert (back.device, back.password) == ("phones", b"other")
        assert (back.will, back.keepalive_and_properties, back.other_flags) == (
            login.will,
            login.keepalive_and_properties,
            login.other_flags,
        )
    else:
        with pytest.raises(PacketRejectedError, match="user name"):
            parse_connect_packet(again)


@BOTH
@pytest.mark.parametrize(
    ("named", "why"),
    [
        ({"user": False}, "user name"),
        ({"clean": False}, "clean start"),
        ({"will": ASLEEP, "retain": True}, "not be retained"),
    ],
)
def test_connect_requires_user_clean_start_and_non_retained_will(
    version: MQTTProtocolVersion, named: dict[str, Any], why: str
) -> None:
    """PHONE-055."""
    with line(version, **named) as made, pytest.raises(PacketRejectedError, match=why):
        parse_connect_packet(made.first)


def test_will_on_another_phones_topic_is_rejected() -> None:
    """PHONE-055."""
    with line(V5, will=PREFIX + "ios/other/up/asleep") as made:
        login = parse_connect_packet(made.first)
    with pytest.raises(PacketRejectedError, match="last will"):
        PacketFilter(login, PREFIX)


@BOTH
@pytest.mark.parametrize("ending", ["state", "report", "asleep"])
def test_publish_to_own_topics_is_allowed(version: MQTTProtocolVersion, ending: str) -> None:
    """PHONE-055."""
    with line(version) as made:
        guard = PacketFilter(parse_connect_packet(made.first), PREFIX)
        made.client.publish(PREFIX + f"ios/phone/up/{ending}", b"x" * 300, qos=1)
        packet = made.packet()
        assert guard.check(packet) == packet.encode()


@BOTH
@pytest.mark.parametrize(
    "topic",
    ["ios/phone/up/state", PREFIX + "ios/other/up/state", PREFIX + "ios/phone/down/order",
     PREFIX + "tasks/launch", PREFIX + "proplets/phone/presence", PREFIX + "phones/invite"],
)  # fmt: skip
def test_publish_to_other_topics_is_rejected(version: MQTTProtocolVersion, topic: str) -> None:
    """PHONE-055."""
    with line(version) as made:
        guard = PacketFilter(parse_connect_packet(made.first), PREFIX)
        made.client.publish(topic, b"x", qos=1)
        with pytest.raises(PacketRejectedError, match="may not publish to"):
            guard.check(made.packet())


def test_retained_publish_is_rejected() -> None:
    """PHONE-003, PHONE-055."""
    with line(V5) as made:
        guard = PacketFilter(parse_connect_packet(made.first), PREFIX)
        made.client.publish(PREFIX + "ios/phone/up/state", b"x", qos=1, retain=True)
        with pytest.raises(PacketRejectedError, match="retained"):
            guard.check(made.packet())


@BOTH
def test_phone_may_subscribe_only_to_its_own_requests(version: MQTTProtocolVersion) -> None:
    """PHONE-055."""
    with line(version) as made:
        guard = PacketFilter(parse_connect_packet(made.first), PREFIX)
        made.client.subscribe(PREFIX + "ios/phone/down/order", qos=1)
        packet = made.packet()
        assert guard.check(packet) == packet.encode()
        for bad in ("#", PREFIX + "ios/other/down/order", PREFIX + "ios/+/down/order"):
            made.client.subscribe([(PREFIX + "ios/phone/down/order", 1), (bad, 1)])
            with pytest.raises(PacketRejectedError, match="may not subscribe"):
                guard.check(made.packet())


def test_empty_topic_is_allowed_only_in_mqtt_5() -> None:
    """It is an alias for a topic that has already passed the filter (PHONE-055)."""
    empty = Packet(3, 0, b"\x00\x00\x00payload")
    with line(V5) as made:
        assert PacketFilter(parse_connect_packet(made.first), PREFIX).check(empty) == empty.encode()
    with line(V4) as made, pytest.raises(PacketRejectedError, match="may not publish to"):
        PacketFilter(parse_connect_packet(made.first), PREFIX).check(empty)


@pytest.mark.parametrize("kind", [0, 1, 2, 9, 11, 13, 15])
def test_unexpected_packet_types_are_rejected(kind: int) -> None:
    """These include a second CONNECT, broker-only packets and AUTH (PHONE-055)."""
    with line(V5) as made:
        guard = PacketFilter(parse_connect_packet(made.first), PREFIX)
    with pytest.raises(PacketRejectedError, match=f"type {kind}"):
        guard.check(Packet(kind, 0, b""))


def test_unsubscribe_and_ping_are_allowed() -> None:
    """PHONE-055."""
    with line(V5) as made:
        guard = PacketFilter(parse_connect_packet(made.first), PREFIX)
        made.client.unsubscribe(PREFIX + "ios/phone/down/order")
        packet = made.packet()
        assert guard.check(packet) == packet.encode()
    assert guard.check(Packet(12, 0, b"")) == b"\xc0\x00"


def connect(name: bytes = b"MQTT", level: int = 5, rest: bytes = b"\xc2\x00\x0f\x00") -> Packet:
    """Return a CONNECT of these parts."""
    return Packet(1, 0, struct.pack(">H", len(name)) + name + bytes([level]) + rest)


@pytest.mark.parametrize(
    ("packet", "why"),
    [
        (Packet(12, 0, b""), "not CONNECT"),
        (connect(name=b"MQIsdp", level=3), "must be MQTT"),
        (connect(level=6), "must be MQTT"),
        (connect(name=b"\xff\xfe"), "UTF-8"),
        (connect(), "truncated"),
        (connect(rest=b"\xc2\x00\x0f\x80\x80\x80\x80\x01"), "longer than four"),
        (connect(rest=b"\xc2\x00\x0f\x80\x01"), "truncated"),
    ],
)  # fmt: skip
def test_malformed_connect_packet_is_rejected(packet: Packet, why: str) -> None:
    """PHONE-055."""
    with pytest.raises(PacketRejectedError, match=why):
        parse_connect_packet(packet)


def test_framer_rejects_oversized_packets_and_invalid_lengths() -> None:
    """PHONE-055."""
    assert list(PacketFramer().feed(b"\x30\xff\xff")) == []
    with pytest.raises(PacketRejectedError, match="four bytes"):
        list(PacketFramer().feed(b"\x30\xff\xff\xff\xff\x01"))
    with pytest.raises(PacketRejectedError, match=f"limit of {MAX_PACKET}"):
        list(PacketFramer().feed(b"\x30\xff\xff\x7f"))


@given(st.lists(st.binary(max_size=300), max_size=5), st.integers(1, 50))
def test_framer_reassembles_packets_from_any_fragmentation(bodies: list[bytes], size: int) -> None:
    """PHONE-055."""
    packets = [Packet(3, 2, body) for body in bodies]
    stream = b"".join(packet.encode() for packet in packets)
    framer = PacketFramer()
    cut = [stream[at : at + size] for at in range(0, len(stream), size)]
    assert [packet for piece in cut for packet in framer.feed(piece)] == packets


@given(st.binary(max_size=60), st.integers(0, 15), st.integers(0, 15))
def test_arbitrary_packets_pass_unchanged_or_are_rejected(
    body: bytes, kind: int, flags: int
) -> None:
    """PHONE-055."""
    with contextlib.suppress(PacketRejectedError):
        parse_connect_packet(Packet(kind, flags, body))
    login = parse_connect_packet(
        connect(rest=b"\xc2\x00\x0f\x00" + b"\x00\x01i" + b"\x00\x05phone" + b"\x00\x01p")
    )
    packet = Packet(kind, flags, body)
    with contextlib.suppress(PacketRejectedError):
        assert PacketFilter(login, PREFIX).check(packet) == packet.encode()
