"""The properties of a PUBLISH as bytes, read by an independent reader."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.chassis.effects import Publish
from roost.chassis.mqtt.packets import publish_properties
from roost.chassis.packet_sizes import packet_size
from roost.wire.mqtt_properties import (
    MAX_BYTES,
    pack_properties,
    read_varint,
    unpack_properties,
    varint,
)

TEXT = st.text(st.characters(codec="utf-8", exclude_characters="\0"), max_size=40)
USER = st.lists(st.tuples(TEXT, TEXT), max_size=6)


@given(
    USER,
    st.none() | TEXT,
    st.none() | st.binary(max_size=300),
    st.none() | st.integers(1, 2**32 - 1),
)
def test_packed_properties_round_trip_and_match_paho(
    user: list[tuple[str, str]],
    content_type: str | None,
    correlation: bytes | None,
    expiry: int | None,
) -> None:
    data = pack_properties(user, content_type, correlation, expiry)
    expected = {
        "ContentType": content_type,
        "CorrelationData": correlation,
        "MessageExpiryInterval": expiry,
        "UserProperty": user or None,
    }
    wanted = {name: value for name, value in expected.items() if value is not None}
    for packet in (PacketTypes.PUBLISH, PacketTypes.WILLMESSAGE):
        properties = Properties(packet)  # type: ignore[no-untyped-call]
        _, length = properties.unpack(data)  # type: ignore[no-untyped-call]
        assert length == len(data)
        found: dict[str, Any] = vars(properties)
        assert {name: value for name, value in found.items() if name[0].isupper()} == wanted
    assert unpack_properties(data[len(data) - read_varint(data, 0)[0] :]) == wanted


@given(TEXT, USER, st.integers(0, 20_000), st.none() | st.floats(1, 1e9))
def test_packet_size_matches_an_encoded_publish(
    topic: str, user: list[tuple[str, str]], size: int, expiry_s: float | None
) -> None:
    """The reference is a QoS 1 packet as defined in MQTT 5.0, section 3.3 (FWD-006)."""
    name = f"site/{topic}".encode()
    expiry = None if expiry_s is None else int(expiry_s)
    properties = pack_properties(user, expiry_s=expiry)
    body = len(name).to_bytes(2, "big") + name + b"\x00\x01" + properties + bytes(size)
    packet = b"\x32" + varint(len(body)) + body
    message = Publish(topic, bytes(size), expiry_s=expiry_s, properties=tuple(user))
    assert packet_size("site/", message) == len(packet)


def test_empty_properties_are_omitted_and_subsecond_expiry_rounds_up() -> None:
    assert publish_properties(Publish("t", b"x")) is None
    short = publish_properties(Publish("t", b"x", expiry_s=0.2))
    assert short is not None
    assert short.pack() == pack_properties(expiry_s=1)
    assert str(short) == "[6 bytes]"


def test_varint_matches_the_mqtt_spec_examples() -> None:
    """See MQTT 5.0, table 1-1."""
    assert varint(0) == b"\x00"
    assert varint(127) == b"\x7f"
    assert varint(128) == b"\x80\x01"
    assert varint(16_383) == b"\xff\x7f"
    assert varint(16_384) == b"\x80\x80\x01"
    assert varint(268_435_455) == b"\xff\xff\xff\x7f"
    assert read_varint(b"x\x80\x80\x01y", 1) == (16_384, 4)


def test_broker_added_properties_are_parsed_or_skipped() -> None:
    """The response topic is a byte order mark, which other parsers reject."""
    data = b"\x01\x01\x0b\x80\x01\x08\x00\x03\xef\xbb\xbf"
    assert unpack_properties(data) == {"PayloadFormatIndicator": 1, "ResponseTopic": "\ufeff"}


@pytest.mark.parametrize(
    "broken",
    [b"\x7f\x00\x00", b"\x03\x00\x09text", b"\x02\x00", b"\x0b\x80", b"\x03\x00\x01\xff",
     b"\x26\x00\x00\x00\x00" * (MAX_BYTES // 5 + 1)],
    ids=["unknown", "cut text", "cut number", "cut length", "no text", "too long"],
)  # fmt: skip
def test_malformed_properties_are_dropped(broken: bytes) -> None:
    """Raising an error would cause endless redelivery of the message (WIRE-050)."""
    assert unpack_properties(b"\x02\x00\x00\x00\x01" + broken) == {}
