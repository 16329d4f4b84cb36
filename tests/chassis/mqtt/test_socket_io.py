"""Small packets that are read in batches and written in order."""

import random
import select
import socket
import threading
from collections.abc import Iterator
from typing import TypeAlias

import paho.mqtt.client as paho
import pytest
from paho.mqtt.enums import CallbackAPIVersion, MQTTErrorCode
from roost.chassis.mqtt.client import Client
from roost.chassis.mqtt.socket_io import BATCH_BYTES

from tests.chassis.mqtt.test_large_packets import publish_packet

Connection: TypeAlias = tuple[Client, socket.socket, list[bytes]]


@pytest.fixture
def connection() -> Iterator[Connection]:
    """Return a client, the broker's end of its connection, and the payloads that it received."""
    client = Client(CallbackAPIVersion.VERSION2, protocol=paho.MQTTv5)
    received: list[bytes] = []
    client.on_message = lambda _client, _userdata, message: received.append(message.payload)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.settimeout(0)
        client._sock = ours
        yield client, theirs, received


@pytest.mark.parametrize("seed", range(5))
def test_no_packet_waits_for_more_data(connection: Connection, seed: int) -> None:
    """However the stream is split, every packet is delivered once the socket is empty."""
    client, broker, received = connection
    rng = random.Random(seed)
    sizes = [0, 1, 200, BATCH_BYTES - 7, BATCH_BYTES, 70_000]
    sent = [rng.randbytes(rng.choice(sizes)) for _ in range(40)] + [b"a", b"b", b"c"]
    stream = b"".join(map(publish_packet, sent))
    while stream:
        size = rng.choice([1, 3, 1000, 30_000])
        broker.sendall(stream[:size])
        stream = stream[size:]
        while select.select([client.socket()], [], [], 0)[0]:
            assert client.loop_read() == MQTTErrorCode.MQTT_ERR_SUCCESS
    assert received == sent


def test_a_flood_does_not_starve_writes(connection: Connection) -> None:
    """One pass handles only the packets of one read."""
    client, broker, received = connection
    packet = publish_packet(bytes(95))
    broker.sendall(packet * 400)
    client.loop_read()
    assert len(received) == BATCH_BYTES // len(packet)


def test_a_closed_connection_leaves_no_bytes_for_the_next(connection: Connection) -> None:
    """The packets that follow a DISCONNECT are discarded."""
    client, broker, received = connection
    broker.sendall(b"\xe0\0" + publish_packet(b"late"))
    client.loop_read()
    assert (received, client.socket(), bytes(client._read_ahead)) == ([], None, b"")


def test_queued_packets_are_written_in_order(connection: Connection) -> None:
    """The socket closes after a DISCONNECT."""
    client, broker, _ = connection
    client._thread = threading.current_thread()
    for mid in range(1, 4):
        client._send_puback(mid)
    client.disconnect()
    client.loop_write()
    assert client.socket() is None
    assert broker.recv(100) == b"\x40\2\0\1\x40\2\0\2\x40\2\0\3\xe0\0"


def test_batch_wakes_the_network_thread_once_at_its_end(connection: Connection) -> None:
    """Otherwise the threads would take turns for every packet."""
    client, broker, _ = connection
    client._thread = threading.current_thread()
    woken, client._sockpairW = socket.socketpair()
    with woken, client._sockpairW:
        with client.batch_writes():
            client._send_puback(1)
            client._send_puback(2)
            assert not select.select([woken], [], [], 0)[0]
        assert woken.recv(100, socket.MSG_DONTWAIT) == b"0"
    client.loop_write()
    assert broker.recv(100) == b"\x40\2\0\1\x40\2\0\2"


def test_a_packet_can_be_queued_while_another_thread_stops_the_client(
    connection: Connection,
) -> None:
    """Stopping closes the socket that wakes the network thread."""
    client, _broker, _received = connection
    with socket.socket() as closed:
        client._thread, client._sockpairW = threading.Thread(), closed
    assert client.subscribe("commands")[0] == MQTTErrorCode.MQTT_ERR_SUCCESS
