"""The relay on the embedded broker's port, which accepts both MQTT 3.1.1 and MQTT 5.

Each client gets its own connection to rumqttd, which routes and queues live messages and enforces
keep-alives. The relay handles retained messages and wills, so no client may bypass it. One blocking
thread serves each direction, which preserves TCP's backpressure.
"""

import logging
import socket
import socketserver
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from roost.chassis.clock import boot_time
from roost.cli.broker.client_sessions import ClientSessions
from roost.cli.broker.embedded import HOST, MAX_PACKET_BYTES
from roost.cli.broker.packet_fields import (
    SUBSCRIPTION_ID,
    TOPIC_ALIAS,
    Message,
    encode_string,
    integer_property,
    read_filters,
    read_properties,
    read_string,
)
from roost.cli.broker.retained_store import RetainedStore
from roost.cli.broker.translation import (
    PUBLISH_QOS,
    UNSUPPORTED_VERSION,
    Handshake,
    Packet,
    PacketType,
    Will,
    check_topic,
    to_mqtt3,
    to_mqtt5,
    translate_connect,
)
from roost.wire.mqtt_properties import read_varint

_CONNECT_TIMEOUT_S: Final = 10.0
_READ_BYTES: Final = 64 * 1024
_PROTOCOL_MAX_BYTES: Final = 2**28
_MAX_HEADER_BYTES: Final = 5
_RETAIN, _QOS_1 = 0x01, 0x02
_RETAINED_IF_NEW, _RETAINED_NEVER = 0x10, 0x20
_ANONYMOUS_CONNECT: Final = Packet(PacketType.CONNECT << 4, b"\0\4MQTT\5\2\0\x3c\0\0\0")
_log = logging.getLogger("relay")


class Relay(socketserver.ThreadingTCPServer):
    """A loopback server that forwards MQTT clients to the broker's MQTT 5 listener."""

    allow_reuse_address = daemon_threads = True
    request_queue_size = socket.SOMAXCONN

    def __init__(self, port: int, broker_port: int) -> None:
        """Listen on `port`. `serve_forever` then forwards connections to `broker_port`."""
        super().__init__((HOST, port), _ClientHandler)
        self.broker_port = broker_port
        self.retained = RetainedStore(boot_time)
        self.sessions = ClientSessions(self._publish_will)

    def service_actions(self) -> None:
        """Free expired messages. `serve_forever` calls this at least twice a second."""
        self.retained.sweep()

    def _publish_will(self, will: Will) -> None:
        if will.retain:
            self.retained.put(will.message)
        body = will.message.publish_body(packet_id=b"\0\1")
        try:
            with socket.create_connection((HOST, self.broker_port), _CONNECT_TIMEOUT_S) as broker:
                replies = _read_packets(broker, _PROTOCOL_MAX_BYTES, lambda: None)
                for packet in (_ANONYMOUS_CONNECT, Packet(PacketType.PUBLISH << 4 | _QOS_1, body)):
                    broker.sendall(packet.encode())
                    next(replies)
        except (OSError, StopIteration) as error:
            _log.warning("cannot publish the last will on %s: %r", will.message.topic, error)


class _PacketWriter:
    """A thread-safe buffer that sends a burst of packets with one system call."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connection, self._buffer, self._lock = connection, bytearray(), threading.Lock()

    def write(self, packet: Packet) -> None:
        with self._lock:
            self._buffer += packet.encode()
        if len(self._buffer) >= _READ_BYTES:
            self.flush()

    def flush(self) -> None:
        """Send the buffer. If the peer has left, its remaining packets are still forwarded."""
        with self._lock, suppress(OSError):
            data, self._buffer = self._buffer, bytearray()
            if data:
                self._connection.sendall(data)


class _ClientHandler(socketserver.BaseRequestHandler):
    """The forwarding of one client's connection."""

    server: Relay
    request: socket.socket

    def handle(self) -> None:
        self._aliases: dict[int, bytes] = {}
        # For each pending SUBACK: the filters that get retained messages, and the subscription ID.
        # None stands for a SUBSCRIBE that the relay itself sent.
        self._subscribes: deque[tuple[list[str], bytes] | None] = deque()
        try:
            with suppress(OSError), socket.socket() as broker:  # Either side may disappear.
                self._serve(broker)
        except (IndexError, ValueError, OverflowError) as error:
            _log.warning("disconnected a client that sent an invalid packet: %s", error)

    def _serve(self, broker: socket.socket) -> None:
        self._to_client, self._to_broker = _PacketWriter(self.request), _PacketWriter(broker)
        self.request.settimeout(_CONNECT_TIMEOUT_S)
        packets = _read_packets(self.request, MAX_PACKET_BYTES, self._to_broker.flush)
        if (first := next(packets, None)) is None:
            return
        if (handshake := translate_connect(first)) is None:
            self.request.sendall(UNSUPPORTED_VERSION.encode())
            return
        self.request.settimeout(None)
        with self.server.sessions.open(handshake, self.request) as session:
            self._session, self._inherited = session, set(session.filters)
            broker.connect((HOST, self.server.broker_port))
            replies = threading.Thread(target=self._forward_to_client, args=(broker, handshake))
            replies.start()
            try:
                self._forward_to_broker(handshake, packets)
            finally:
                self._to_broker.flush()
                with suppress(OSError):  # A full close could discard the client's last packets.
                    broker.shutdown(socket.SHUT_WR)
                replies.join()

    def _forward_to_broker(self, handshake: Handshake, packets: Iterator[Packet]) -> None:
        self._to_broker.write(handshake.connect)
        for packet in map(to_mqtt5, packets) if handshake.is_mqtt3 else packets:
            match packet.type:
                case PacketType.PUBLISH:
                    self._publish(packet)
                case PacketType.SUBSCRIBE:
                    self._subscribe(packet)
                case PacketType.UNSUBSCRIBE:
                    self._unsubscribe(packet, handshake)
                case PacketType.DISCONNECT:  # rumqttd would log this packet as an error.
                    if not any(packet.body[:1]):  # Any other reason code requests the will.
                        self._session.will = None
                    return
                case _:
                    self._to_broker.write(packet)

    def _publish(self, packet: Packet) -> None:
        """Store a retained message before forwarding it, so that no new subscriber misses it."""
        topic, offset = read_string(packet.body, 0)
        check_topic(topic)
        offset += 2 if packet.header & PUBLISH_QOS else 0
        properties, offset = read_properties(packet.body, offset)
        if (alias := integer_property(properties, TOPIC_ALIAS)) is not None:
            topic = self._aliases[alias] = topic or self._aliases.get(alias, b"")
        if packet.header & _RETAIN and topic:
            self.server.retained.put(Message.from_fields(topic, packet.body[offset:], properties))
        self._to_broker.write(Packet(packet.header & ~_RETAIN, packet.body))

    def _subscribe(self, packet: Packet) -> None:
        with_retained = []
        for name, options in list(read_filters(packet.body, has_options=True)):
            is_held = name in self._session.filters
            if not (options & _RETAINED_NEVER or (options & _RETAINED_IF_NEW and is_held)):
                with_retained.append(name)
            self._session.filters.add(name)
            self._inherited.discard(name)
        subscription_id = dict(read_properties(packet.body, 2)[0]).get(SUBSCRIPTION_ID, b"")
        self._subscribes.append((with_retained, subscription_id))
        self._to_broker.write(packet)

    def _unsubscribe(self, packet: Packet, handshake: Handshake) -> None:
        packet_id = packet.body[:2]
        names = {name for name, _ in read_filters(packet.body, has_options=False)}
        if inherited := names & self._inherited:
            # rumqttd removes only the filters that the current connection has subscribed to.
            body = packet_id + b"\0" + b"".join(encode_string(name) + b"\0" for name in inherited)
            self._subscribes.append(None)
            self._to_broker.write(Packet(PacketType.SUBSCRIBE << 4 | _QOS_1, body))
        self._inherited -= names
        self._session.filters -= names
        self._to_broker.write(packet)
        if handshake.is_mqtt3:  # rumqttd sends an UNSUBACK for each held filter, not exactly one.
            self._to_broker.flush()
            self._to_client.write(Packet(PacketType.UNSUBACK << 4, packet_id))
            self._to_client.flush()

    def _forward_to_client(self, broker: socket.socket, handshake: Handshake) -> None:
        with suppress(OSError):
            for packet in self._replies(broker):
                if not handshake.is_mqtt3:
                    self._to_client.write(packet)
                elif packet.type not in (PacketType.UNSUBACK, PacketType.DISCONNECT):
                    self._to_client.write(to_mqtt3(packet))
        with suppress(OSError):
            self.request.shutdown(socket.SHUT_RDWR)

    def _replies(self, broker: socket.socket) -> Iterator[Packet]:
        """Yield the broker's packets, and after each SUBACK its retained messages at QoS 0."""
        for packet in _read_packets(broker, _PROTOCOL_MAX_BYTES, self._to_client.flush):
            if packet.type != PacketType.SUBACK:
                yield packet
            elif (subscribe := self._subscribes.popleft()) is not None:
                names, subscription_id = subscribe
                messages = deque(m for name in names for m in self.server.retained.matching(name))
                yield packet
                while messages:
                    body = messages.popleft().publish_body(subscription_id=subscription_id)
                    yield Packet(PacketType.PUBLISH << 4 | _RETAIN, body)


def _read_packets(
    connection: socket.socket, max_bytes: int, on_drained: Callable[[], None]
) -> Iterator[Packet]:
    """Yield complete packets until the connection closes. Call `on_drained` before waiting.

    Raises:
        ValueError: If a packet's length is malformed or exceeds `max_bytes`.
    """
    buffer = bytearray()
    while data := connection.recv(_READ_BYTES):
        buffer += data
        while buffer:
            try:
                size, start = read_varint(buffer[:_MAX_HEADER_BYTES], 1)
            except IndexError:
                if len(buffer) < _MAX_HEADER_BYTES:
                    break
                raise ValueError("its length field has more than 4 bytes") from None
            if size > max_bytes:
                raise ValueError(f"it has {size} bytes, but the limit is {max_bytes}")
            if len(buffer) < start + size:
                break
            yield Packet(buffer[0], bytes(memoryview(buffer)[start : start + size]))
            del buffer[: start + size]
        on_drained()
