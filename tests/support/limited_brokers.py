"""Brokers that lack a feature: a real one behind a proxy that removes it, and an old one."""

from __future__ import annotations

import itertools
import math
import queue
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO, Final

from roost.site.broker.embedded.packets import frame
from roost.wire.topic import matches

_CONNECT, _PUBLISH, _SUBSCRIBE, _SUBACK, _UNSUBSCRIBE, _DISCONNECT = 1, 3, 8, 9, 10, 14
_GOODBYE: Final = bytes([_DISCONNECT << 4, 0])
_EXPIRY: Final = b"\x02\0\0\0"  # up to 255 seconds; one byte follows
_NO_RETAINED: Final = 0x20
_WILL_FLAG: Final = 0x04

Alter = Callable[[int, bytearray], tuple[int, bytearray]]
Forward = Callable[[socket.socket, socket.socket], None]


def drop_retain_flags(first: int, body: bytearray) -> tuple[int, bytearray]:
    """Silently clear the retain flag."""
    return (first & ~1 if first >> 4 == _PUBLISH else first), body


def skip_retained_for_wildcards(first: int, body: bytearray) -> tuple[int, bytearray]:
    """As RabbitMQ 4: a subscription with wildcards gets no retained messages."""
    if first >> 4 == _SUBSCRIBE:
        at = 3 + body[2]  # after packet id and properties, which are short
        while at < len(body):
            end = at + 2 + int.from_bytes(body[at : at + 2])
            if b"+" in body[at:end] or b"#" in body[at:end]:
                body[end] = body[end] & 0x0F | _NO_RETAINED
            at = end + 1
    return first, body


def drop_expiry(first: int, body: bytearray) -> tuple[int, bytearray]:
    """Remove the expiry of messages."""
    at = body.find(_EXPIRY) if first >> 4 == _PUBLISH else -1
    if at >= 0:
        body[at + 1 : at + 5] = b"\xff" * 4
    return first, body


def drop_content_types(first: int, body: bytearray) -> tuple[int, bytearray]:
    """Replace the content type that the feature probe sends."""
    return first, body.replace(b"text/plain", b"text/other")


def impose_expiry(first: int, body: bytearray) -> tuple[int, bytearray]:
    """Add an expiry of 300 s to a QoS 1 message without properties, as RMQTT does by default."""
    if first >> 4 == _PUBLISH and body[at := 4 + int.from_bytes(body[:2])] == 0:
        body[at : at + 1] = b"\x05\x02" + (300).to_bytes(4)
    return first, body


def split_at_dots(first: int, body: bytearray) -> tuple[int, bytearray]:
    """Treat a dot in a published topic as a level separator, as Artemis and RabbitMQ do."""
    if first >> 4 == _PUBLISH:
        end = 2 + int.from_bytes(body[:2])
        body[2:end] = body[2:end].replace(b".", b"/")
    return first, body


def suppress_last_will(first: int, body: bytearray) -> tuple[int, bytearray]:
    """Change no packet; see ``altered_broker``."""
    return first, body


@contextmanager
def altered_broker(port: int, alter: Alter) -> Iterator[str]:
    """Yield the URL of a proxy to the broker at `port` that alters clients' packets.

    With ``suppress_last_will`` it never learns that a client vanished, so it sends no last will.
    """

    class Connection(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(("127.0.0.1", port)) as broker:
                back = threading.Thread(target=_copy, args=(broker, self.connection))
                back.start()
                with suppress(OSError):
                    for packet in _packets(self.rfile, alter):
                        broker.sendall(packet)
                    if alter is suppress_last_will:
                        broker.sendall(_GOODBYE)
                with suppress(OSError):
                    broker.shutdown(socket.SHUT_RDWR)
                back.join()

    with _serving(Connection) as url:
        yield url


@contextmanager
def late_retained(
    port: int, delay_s: float = 0.03, *, batch: int = 0, pause_s: float = 0.0
) -> Iterator[str]:
    """Yield the URL of a broker that is the one at `port`, but lets live messages overtake.

    Args:
        port: The real broker's port.
        delay_s: The delay of each retained message.
        batch: If not 0, a connection gets this many retained messages, and the rest `pause_s`
            later. Markers do not count, and overtake the rest.
        pause_s: See `batch`.
    """

    def deliver(broker: socket.socket, client: socket.socket) -> None:
        lock, count = threading.Lock(), itertools.count()
        lanes = [queue.SimpleQueue[tuple[float, bytes] | None]() for _ in range(2)]

        def send(packet: bytes) -> None:
            with lock, suppress(OSError):
                client.sendall(packet)

        def send_when_due(lane: queue.SimpleQueue[tuple[float, bytes] | None]) -> None:
            for due, packet in iter(lane.get, None):
                time.sleep(max(0.0, due - time.monotonic()))
                send(packet)

        for lane in lanes:
            threading.Thread(target=send_when_due, args=(lane,), daemon=True).start()
        with suppress(OSError, IndexError), broker.makefile("rb") as stream:
            for packet in _packets(stream, lambda first, body: (first, body)):
                if packet[0] >> 4 != _PUBLISH or not packet[0] & 1:
                    send(packet)
                elif batch and b"replies/" not in packet[:16] and next(count) >= batch:
                    lanes[1].put((time.monotonic() + delay_s + pause_s, packet))
                else:
                    lanes[0].put((time.monotonic() + delay_s, packet))
        for lane in lanes:
            lane.put(None)
        with suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)

    with _proxy(lambda: port, _copy, deliver) as url:
        yield url


@contextmanager
def late_subscriptions(port: int, delay_s: float = 0.1) -> Iterator[str]:
    """Yield the URL of a broker that takes `delay_s` to apply each subscription change in turn."""

    def forward(client: socket.socket, broker: socket.socket) -> None:
        lock, closed = threading.Lock(), threading.Event()
        changes = queue.SimpleQueue[bytes | None]()

        def send(packet: bytes) -> None:
            with lock, suppress(OSError):
                broker.sendall(packet)

        def apply_changes() -> None:
            while (packet := changes.get()) is not None and not closed.wait(delay_s):
                send(packet)

        threading.Thread(target=apply_changes, daemon=True).start()
        with suppress(OSError, IndexError), client.makefile("rb") as stream:
            for packet in _packets(stream, lambda first, body: (first, body)):
                (changes.put if packet[0] >> 4 in (_SUBSCRIBE, _UNSUBSCRIBE) else send)(packet)
        closed.set()
        changes.put(None)
        with suppress(OSError):
            broker.shutdown(socket.SHUT_RDWR)

    with _proxy(lambda: port, forward, _copy) as url:
        yield url


class _ClusterRoutes:
    """The times from which a cluster routes live messages to one connection's filters."""

    def __init__(self, delay_s: float) -> None:
        self._delay_s = delay_s
        self._active_at: dict[str, float] = {}
        self._removed_at: dict[str, float] = {}

    def record(self, first: int, body: bytearray) -> tuple[int, bytearray]:
        kind, now = first >> 4, time.monotonic()
        at = 3 + body[2] if kind in (_SUBSCRIBE, _UNSUBSCRIBE) else len(body)
        while at < len(body):
            end = at + 2 + int.from_bytes(body[at : at + 2])
            name, at = body[at + 2 : end].decode(), end + (kind == _SUBSCRIBE)
            if kind == _UNSUBSCRIBE:
                self._active_at.pop(name, None)
                self._removed_at[name] = now
            elif now < self._removed_at.get(name, -math.inf) + self._delay_s / 2:
                self._active_at[name] = math.inf
            else:
                self._active_at[name] = min(
                    self._active_at.get(name, math.inf), now + self._delay_s
                )
        return first, body

    def filter(self, first: int, body: bytearray) -> tuple[int, bytearray]:
        """Rename the topic of a lost message, so that the client still acknowledges it."""
        if first >> 4 == _PUBLISH and not first & 1:
            topic = body[2 : 2 + int.from_bytes(body[:2])].decode()
            times = [at for name, at in self._active_at.copy().items() if matches(name, topic)]
            if times and min(times) > time.monotonic():
                body[2] = ord("$")
        return first, body


@contextmanager
def lossy_subscriptions(port: int, delay_s: float = 1.0) -> Iterator[str]:
    """Yield the URL of a broker whose subscriptions behave as on an RMQTT cluster, but always.

    A new subscription gets no live messages for `delay_s` after its SUBACK. One that directly
    follows an UNSUBSCRIBE of the same filter gets none until it is repeated.
    """
    routes: dict[socket.socket, _ClusterRoutes] = {}

    def relay(source: socket.socket, target: socket.socket, alter: Alter) -> None:
        with suppress(OSError, IndexError), source.makefile("rb") as stream:
            for packet in _packets(stream, alter):
                target.sendall(packet)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def forward(client: socket.socket, broker: socket.socket) -> None:
        relay(client, broker, routes.setdefault(client, _ClusterRoutes(delay_s)).record)

    def deliver(broker: socket.socket, client: socket.socket) -> None:
        relay(broker, client, routes.setdefault(client, _ClusterRoutes(delay_s)).filter)

    with _proxy(lambda: port, forward, deliver) as url:
        yield url


@contextmanager
def slow_wills(port: int, delay_s: float = 0.3) -> Iterator[str]:
    """Yield the URL of a broker that loses a last will if a client asks for it too early.

    This widens a race in ejabberd 23.01 to `delay_s`.
    """
    subscribed = threading.Event()

    def forward(client: socket.socket, broker: socket.socket) -> None:
        has_will = False
        with suppress(OSError, IndexError), client.makefile("rb") as stream:
            for packet in _packets(stream, lambda first, body: (first, body)):
                if packet[0] >> 4 == _CONNECT:
                    has_will = bool(packet.partition(b"MQTT")[2][1] & _WILL_FLAG)
                elif packet[0] >> 4 == _SUBSCRIBE and not packet[-1] & _NO_RETAINED:
                    subscribed.set()
                broker.sendall(packet)
        with suppress(OSError):
            if has_will:
                subscribed.clear()
                if subscribed.wait(delay_s):
                    broker.sendall(_GOODBYE)
            broker.shutdown(socket.SHUT_RDWR)

    with _proxy(lambda: port, forward, _copy) as url:
        yield url


@contextmanager
def round_robin(*ports: int) -> Iterator[str]:
    """Yield the URL of a balancer that passes each connection to the next of several brokers."""
    with _proxy(itertools.cycle(ports).__next__, _copy, _copy) as url:
        yield url


@contextmanager
def unannounced_limit(port: int, limit: int) -> Iterator[str]:
    """Yield the URL of a broker that closes a connection when it sends a larger packet."""

    def forward(client: socket.socket, broker: socket.socket) -> None:
        with suppress(OSError, IndexError), client.makefile("rb") as stream:
            for packet in _packets(stream, lambda first, body: (first, body)):
                if len(packet) > limit:
                    break
                broker.sendall(packet)
        with suppress(OSError):
            broker.shutdown(socket.SHUT_RDWR)

    with _proxy(lambda: port, forward, _copy) as url:
        yield url


@contextmanager
def few_subscriptions(port: int, limit: int) -> Iterator[str]:
    """Yield the URL of a broker that answers "Quota exceeded" after some subscriptions."""

    def deliver(broker: socket.socket, client: socket.socket) -> None:
        count = itertools.count()

        def refuse(first: int, body: bytearray) -> tuple[int, bytearray]:
            if first >> 4 == _SUBACK:  # The codes follow the packet id and empty properties.
                body[3:] = bytes(code if next(count) < limit else 0x97 for code in body[3:])
            return first, body

        with suppress(OSError, IndexError), broker.makefile("rb") as stream:
            for packet in _packets(stream, refuse):
                client.sendall(packet)

    with _proxy(lambda: port, _copy, deliver) as url:
        yield url


@contextmanager
def _proxy(choose_port: Callable[[], int], up: Forward, down: Forward) -> Iterator[str]:
    class Connection(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with (
                suppress(OSError),
                socket.create_connection(("127.0.0.1", choose_port())) as broker,
            ):
                for side in (broker, self.request):
                    side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                back = threading.Thread(target=down, args=(broker, self.request))
                back.start()
                up(self.request, broker)
                back.join()

    with _serving(Connection) as url:
        yield url


@contextmanager
def old_broker(*, refuses: bool) -> Iterator[str]:
    """Yield the URL of a broker that knows MQTT 3.1.1 alone.

    It answers MQTT 5 with an unsupported-version code, or just closes the connection.
    """

    class Connection(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            if b"MQTT\x04" in self.request.recv(1000):
                self.request.sendall(b"\x20\x02\0\0")
            elif refuses:
                self.request.sendall(b"\x20\x02\0\x01")

    with _serving(Connection) as url:
        yield url


@contextmanager
def _serving(handler: type[socketserver.BaseRequestHandler]) -> Iterator[str]:
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        server.socket.listen(128)
        try:
            yield f"mqtt://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
            thread.join()


def _packets(client: BinaryIO, alter: Alter) -> Iterator[bytes]:
    while head := client.read(1):
        length, shift, told = 0, 0, 0x80
        while told & 0x80:
            told = client.read(1)[0]
            length |= (told & 0x7F) << shift
            shift += 7
        first, body = alter(head[0], bytearray(client.read(length)))
        yield frame(first, bytes(body))


def _copy(broker: socket.socket, client: socket.socket) -> None:
    with suppress(OSError):
        while data := broker.recv(65_536):
            client.sendall(data)
    with suppress(OSError):
        client.shutdown(socket.SHUT_RDWR)
