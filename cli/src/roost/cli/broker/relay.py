"""The relay on the embedded broker's port, which accepts both MQTT 3.1.1 and MQTT 5.

Each client gets its own connection to the broker, so sessions, keep-alives and wills remain the
broker's job. One blocking thread serves each direction, which preserves TCP's backpressure.
"""

import logging
import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import suppress
from io import BufferedIOBase
from typing import Final

from roost.cli.broker.embedded import HOST, MAX_PACKET_BYTES
from roost.cli.broker.translation import (
    UNSUPPORTED_VERSION,
    Handshake,
    Packet,
    PacketType,
    check_topic,
    downgrade_wildcards,
    to_mqtt3,
    to_mqtt5,
    translate_connect,
)

_CONNECT_TIMEOUT_S: Final = 10.0
_READ_BYTES: Final = 256 * 1024
_PROTOCOL_MAX_BYTES: Final = 2**28
_log = logging.getLogger("relay")


class Relay(socketserver.ThreadingTCPServer):
    """A loopback server that forwards MQTT clients to the broker's MQTT 5 listener."""

    allow_reuse_address = daemon_threads = True
    request_queue_size = socket.SOMAXCONN

    def __init__(self, port: int, broker_port: int) -> None:
        """Listen on `port`. `serve_forever` then forwards connections to `broker_port`."""
        super().__init__((HOST, port), _ClientHandler)
        self.broker_port = broker_port


class _ClientHandler(socketserver.StreamRequestHandler):
    """The forwarding of one client's connection."""

    server: Relay
    timeout = _CONNECT_TIMEOUT_S
    disable_nagle_algorithm = True

    def handle(self) -> None:
        self._sending = threading.Lock()
        try:
            with suppress(OSError):  # Either side may disappear at any time.
                self._serve(_read_packets(self.rfile, MAX_PACKET_BYTES))
        except (IndexError, ValueError, OverflowError) as error:
            _log.warning("disconnected a client that sent an invalid packet: %s", error)

    def _serve(self, packets: Iterator[Packet]) -> None:
        if (first := next(packets, None)) is None:
            return
        if (handshake := translate_connect(first)) is None:
            self._send(UNSUPPORTED_VERSION.encode())
            return
        self.connection.settimeout(None)
        with socket.create_connection((HOST, self.server.broker_port)) as broker:
            broker.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replies = threading.Thread(target=self._forward_to_client, args=(broker, handshake))
            replies.start()
            try:
                self._forward_to_broker(broker, handshake, packets)
            finally:
                with suppress(OSError):  # A full close could discard the client's last packets.
                    broker.shutdown(socket.SHUT_WR)
                replies.join()

    def _forward_to_broker(
        self, broker: socket.socket, handshake: Handshake, packets: Iterator[Packet]
    ) -> None:
        broker.sendall(handshake.connect.encode())
        for packet in map(to_mqtt5, packets) if handshake.is_mqtt3 else packets:
            if packet.type == PacketType.PUBLISH:
                check_topic(packet.body)
            is_downgraded = handshake.is_clean and packet.type == PacketType.SUBSCRIBE
            broker.sendall((downgrade_wildcards(packet) if is_downgraded else packet).encode())
            if handshake.is_mqtt3 and packet.type == PacketType.UNSUBSCRIBE:
                # rumqttd sends an UNSUBACK for each filter that was held, instead of exactly one.
                self._send(Packet(PacketType.UNSUBACK << 4, packet.body[:2]).encode())

    def _forward_to_client(self, broker: socket.socket, handshake: Handshake) -> None:
        with suppress(OSError), broker.makefile("rb") as stream:
            if handshake.is_mqtt3:
                for packet in _read_packets(stream, _PROTOCOL_MAX_BYTES):
                    if packet.type not in (PacketType.UNSUBACK, PacketType.DISCONNECT):
                        self._send(to_mqtt3(packet).encode())
            else:
                while data := broker.recv(_READ_BYTES):
                    self._send(data)
        with suppress(OSError):
            self.connection.shutdown(socket.SHUT_RDWR)

    def _send(self, data: bytes) -> None:
        """Write to the client. If it has left, its remaining packets are still forwarded."""
        with self._sending, suppress(OSError):
            self.connection.sendall(data)


def _read_packets(stream: BufferedIOBase, max_bytes: int) -> Iterator[Packet]:
    """Yield complete packets until the stream ends.

    Raises:
        ValueError: If a packet's length is malformed or exceeds `max_bytes`.
    """
    while header := stream.read(1):
        size = 0
        for shift in (0, 7, 14, 21):
            if not (digit := stream.read(1)):
                return
            size |= (digit[0] & 0x7F) << shift
            if not digit[0] & 0x80:
                break
        else:
            raise ValueError("its length field has more than 4 bytes")
        if size > max_bytes:
            raise ValueError(f"it has {size} bytes, but the limit is {max_bytes}")
        if len(body := stream.read(size)) < size:
            return
        yield Packet(header[0], body)
