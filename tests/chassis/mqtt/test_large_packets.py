"""Large packets that arrive in parts, as they do on a slow link."""

import random
import socket
import threading
from collections.abc import Iterator

import paho.mqtt.client as paho
import pytest
from paho.mqtt.enums import CallbackAPIVersion, MQTTErrorCode
from roost.chassis.effects import Publish
from roost.chassis.mqtt.client import Client
from roost.chassis.mqtt.large_packets import LARGE_PACKET_BYTES, MAX_BUFFER_BYTES
from roost.chassis.mqtt.packets import publish_properties
from roost.chassis.mqtt.socket_io import BufferedClient
from roost.wire.mqtt_properties import varint

PART_BYTES = 30_000


@pytest.fixture
def pair() -> Iterator[tuple[Client, socket.socket]]:
    """Return a client and the broker's end of its connection."""
    client = Client(CallbackAPIVersion.VERSION2, protocol=paho.MQTTv5)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.settimeout(0)
        client._sock = ours
        yield client, theirs


def publish_packet(payload: bytes) -> bytes:
    """Return a PUBLISH packet with QoS 0 on the topic ``t``."""
    return b"\x30" + varint(4 + len(payload)) + b"\0\1t\0" + payload


def test_packets_of_all_sizes_arrive_intact(pair: tuple[Client, socket.socket]) -> None:
    """A later packet does not overwrite an earlier payload, and each part answers a ping."""
    client, broker = pair
    sizes = [LARGE_PACKET_BYTES - 5, LARGE_PACKET_BYTES - 4, 3, MAX_BUFFER_BYTES - 4]
    sent = [random.Random(size).randbytes(size) for size in (*sizes, MAX_BUFFER_BYTES - 3, 200_000)]
    received: list[bytes] = []
    client.on_message = lambda _client, _userdata, message: received.append(message.payload)
    stream = b"".join(map(publish_packet, sent))
    for start in range(0, len(stream), PART_BYTES):
        client._ping_t = 1.0
        broker.sendall(stream[start : start + PART_BYTES])
        while (error_code := client._packet_read()) == MQTTErrorCode.MQTT_ERR_SUCCESS:
            pass
        assert error_code == MQTTErrorCode.MQTT_ERR_AGAIN
        assert client._ping_t == 0
    assert received == sent


def test_a_connection_that_closes_in_mid_packet_is_lost(pair: tuple[Client, socket.socket]) -> None:
    """The client reconnects instead of waiting for the rest."""
    client, broker = pair
    broker.sendall(publish_packet(bytes(200_000))[:PART_BYTES])
    broker.close()
    assert client._packet_read() == MQTTErrorCode.MQTT_ERR_CONN_LOST


@pytest.mark.parametrize("retain", [False, True])
@pytest.mark.parametrize("dup", [False, True])
@pytest.mark.parametrize("content_type", [None, "text/plain"])
def test_a_large_payload_is_queued_without_a_copy(
    pair: tuple[Client, socket.socket], content_type: str | None, *, retain: bool, dup: bool
) -> None:
    """The bytes on the wire are those that paho would send."""
    client, _ = pair
    client._thread = threading.current_thread()
    payload = random.Random(1).randbytes(LARGE_PACKET_BYTES)
    properties = publish_properties(Publish("", content_type=content_type))
    packet = (300, "café".encode(), payload, 1, retain, dup, None, properties)
    paho.Client._send_publish(client, *packet)
    BufferedClient._send_publish(client, *packet)
    expected, header, body = (entry["packet"] for entry in client._out_packet)
    assert bytes(header) + bytes(body) == bytes(expected)
    assert body.obj is payload


@pytest.mark.parametrize(("qos", "has_thread"), [(0, True), (1, False)])
def test_other_large_packets_are_left_to_paho(
    pair: tuple[Client, socket.socket], qos: int, *, has_thread: bool
) -> None:
    """QoS 0 has no packet ID, and an event loop must be asked to write."""
    client, _ = pair
    client._thread = threading.current_thread() if has_thread else None
    client.on_socket_register_write = lambda *_: None
    BufferedClient._send_publish(client, 300, b"topic", bytes(LARGE_PACKET_BYTES), qos)
    assert len(client._out_packet) == 1
    assert has_thread or client._registered_write
