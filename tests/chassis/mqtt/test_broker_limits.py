"""A session against a broker of the test's own: one that is strict, or one that is broken."""

from __future__ import annotations

import queue
import random
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from roost.chassis.clock import boot_time
from roost.chassis.effects import Publish
from roost.chassis.errors import BrokerRejectedError
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.settings import BrokerSettings
from structlog.testing import capture_logs

from tests.support.waiting import DEADLINE_S

# MQTT 5.0, sections 3.1 to 3.8: the first four bits of a packet.
_CONNECT, _CONNACK, _PUBLISH, _PUBACK, _SUBSCRIBE, _SUBACK = 1, 2, 3, 4, 8, 9
_NOT_AUTHORIZED: Final = 135
_DISCONNECT: Final = 14
_TAKEN_OVER: Final = 142
_QOS_1: Final = 2
_RECEIVE_MAXIMUM: Final = 33


class Peer:
    """The broker's end of one connection, packet by packet."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(DEADLINE_S)
        self._connection = connection
        self._bytes = connection.makefile("rb")

    def read(self) -> tuple[int, bytes]:
        """Return the kind of the next packet, and what follows its header."""
        kind = self._bytes.read(1)[0] >> 4
        size = shift = 0
        while (more := self._bytes.read(1)[0]) & 0x80:
            size, shift = size | (more & 0x7F) << shift, shift + 7
        return kind, self._bytes.read(size | more << shift)

    def welcome(self, receive_maximum: int) -> None:
        """Read who connects, and accept the connection."""
        assert self.read()[0] == _CONNECT
        self.accept(receive_maximum)

    def accept(self, receive_maximum: int) -> None:
        """Accept the connection, with a limit."""
        limit = bytes([_RECEIVE_MAXIMUM]) + receive_maximum.to_bytes(2, "big")
        self.send(_CONNACK, bytes([0, 0, len(limit)]) + limit)

    def acknowledge(self, publish: bytes, reason: bytes = b"") -> None:
        """Acknowledge a PUBLISH."""
        topic_bytes = int.from_bytes(publish[:2], "big")
        self.send(_PUBACK, publish[2 + topic_bytes :][:2] + reason)

    def send(self, kind: int, body: bytes, flags: int = 0) -> None:
        """Send a packet of less than 128 bytes."""
        self._connection.sendall(bytes([kind << 4 | flags, len(body)]) + body)

    def published_before(self, marker: int) -> list[bytes]:
        """Return the PUBLISH packets that come before the next packet of a kind."""
        found = []
        while (packet := self.read())[0] != marker:
            assert packet[0] == _PUBLISH
            found.append(packet[1])
        return found


class Clock:
    """Seconds, as the test sets them."""

    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        """Return the time."""
        return self.now


@contextmanager
def broker(
    clock: Callable[[], float] = boot_time, *, resends: bool = True
) -> Iterator[tuple[Session, socket.socket]]:
    """Yield a session that was not started, and where its broker listens."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(DEADLINE_S)
        url = f"mqtt://127.0.0.1:{server.getsockname()[1]}"
        session = Session(
            BrokerSettings(broker=url), "s", rng=random.Random(1), clock=clock, resends=resends
        )
        try:
            yield session, server
        finally:
            session.stop()


@contextmanager
def connected(receive_maximum: int) -> Iterator[tuple[Session, Peer]]:
    """Yield a session and the broker that it is connected to."""
    with broker() as (session, server):
        session.start()
        connection, _ = server.accept()
        with connection:
            peer = Peer(connection)
            peer.welcome(receive_maximum)
            assert session.wait_connected(DEADLINE_S)
            yield session, peer


def test_in_flight_messages_respect_receive_maximum() -> None:
    """Some brokers disconnect a client that exceeds the limit ([MQTT-3.3.4-9]) (WIRE-019)."""
    with connected(receive_maximum=2) as (session, peer):
        for number in range(5):
            session.publish(Publish(f"t/{number}"))
        session.subscribe("all/that/went/before", lambda _received, token: session.ack(token))
        sent = peer.published_before(_SUBSCRIBE)
        assert len(sent) == 2
        while len(sent) < 5:
            peer.acknowledge(sent[-1])
            sent.append(peer.read()[1])
        assert [each[2:5] for each in sent] == [b"t/0", b"t/1", b"t/2", b"t/3", b"t/4"]


def test_truncated_packet_closes_only_the_connection() -> None:
    """WIRE-050."""
    lost = threading.Event()
    with connected(receive_maximum=2) as (session, peer):
        session.on_disconnected = lost.set
        peer.send(_PUBLISH, b"\x00\x01t")
        assert lost.wait(20)  # Much later, the keepalive would close the connection too.


def test_messages_queued_offline_keep_order_and_respect_receive_maximum() -> None:
    """Otherwise a strict broker would close each new connection immediately (WIRE-019)."""
    with broker() as (session, server):
        session.subscribe("now", lambda *_: session.subscribe("all/that/went/before", print))
        for number in range(4):
            session.publish(Publish(f"t/{number}"))
        session.start()
        connection, _ = server.accept()
        with connection:
            peer = Peer(connection)
            assert peer.read()[0] == _CONNECT
            session.publish(Publish("t/4"))
            peer.accept(receive_maximum=2)
            kind, subscribe = peer.read()
            assert kind == _SUBSCRIBE
            peer.send(_SUBACK, subscribe[:2] + b"\x00\x01")
            peer.send(_PUBLISH, b"\x00\x03now\x00")
            sent = peer.published_before(_SUBSCRIBE)
            assert len(sent) == 2
            while len(sent) < 5:
                peer.acknowledge(sent[-1])
                sent.append(peer.read()[1])
            assert [each[2:5] for each in sent] == [b"t/0", b"t/1", b"t/2", b"t/3", b"t/4"]


def test_stale_ack_is_not_sent_before_connect() -> None:
    """A broker closes a connection whose first packet is not CONNECT (WIRE-016)."""
    came: queue.SimpleQueue[AckToken] = queue.SimpleQueue()
    with broker() as (session, server):
        session.subscribe("t", lambda _received, token: came.put(token))
        session.start()
        connection, _ = server.accept()
        with connection:
            peer = Peer(connection)
            peer.welcome(receive_maximum=2)
            peer.send(_PUBLISH, b"\x00\x01t\x00\x07\x00", flags=_QOS_1)
            token = came.get(timeout=DEADLINE_S)
            # Committed while the session connects again, as it does on a slow network.
            session._client.on_pre_connect = lambda *_: session.ack(token)
            connection.shutdown(socket.SHUT_RDWR)
        connection, _ = server.accept()
        with connection:
            assert Peer(connection).read()[0] == _CONNECT


def test_unacknowledged_messages_are_dropped_on_reconnect_if_resends_are_off() -> None:
    """Their callbacks are dropped too, because packet IDs may be reused (FWD-005)."""
    answers: queue.SimpleQueue[str] = queue.SimpleQueue()
    with broker(resends=False) as (session, server):

        def publish(generation: int) -> None:
            name = f"t/{generation}"
            session.publish(Publish(name), lambda _problem: answers.put(name))

        session.on_connected = publish
        session.start()
        for generation in (1, 2):
            connection, _ = server.accept()
            with connection:
                peer = Peer(connection)
                peer.welcome(receive_maximum=20)
                kind, sent = peer.read()
                assert (kind, sent[2:5]) == (_PUBLISH, b"t/%d" % generation)
                if generation == 1:
                    connection.shutdown(socket.SHUT_RDWR)
                    continue
                peer.acknowledge(sent)
                assert answers.get(timeout=DEADLINE_S) == "t/2"
    assert answers.empty()


def test_invalid_utf8_topic_does_not_block_later_messages() -> None:
    """Some brokers forward such topics although MQTT forbids them (WIRE-050)."""
    came: queue.SimpleQueue[str] = queue.SimpleQueue()
    with connected(receive_maximum=2) as (session, peer):
        session.subscribe("+", lambda received, _token: came.put(received.topic))
        peer.send(_PUBLISH, b"\x00\x01\xff\x00")
        peer.send(_PUBLISH, b"\x00\x01t\x00")
        assert came.get(timeout=DEADLINE_S) == "\ufffd"
        assert came.get(timeout=DEADLINE_S) == "t"


def test_rejected_subscription_is_logged_with_topic_and_reason() -> None:
    answers: queue.SimpleQueue[str | None] = queue.SimpleQueue()
    with capture_logs() as log, connected(receive_maximum=2) as (session, peer):
        session.publish(Publish("not/mine"), answers.put)
        peer.acknowledge(peer.read()[1], reason=bytes([_NOT_AUTHORIZED, 0]))
        problem = answers.get(timeout=DEADLINE_S)
        assert problem == "not/mine: the broker refused it: Not authorized"
        assert BrokerRejectedError(problem).is_denied
        session.subscribe(["mine", "nor/this"], lambda *_: None)
        asked = peer.read()[1]
        peer.send(_SUBACK, asked[:2] + bytes([0, 1, _NOT_AUTHORIZED]))
        session.publish(Publish("after/that"), answers.put)
        peer.acknowledge(peer.read()[1])
        answers.get(timeout=DEADLINE_S)
    (refused,) = [line for line in log if line["event"] == "subscription.refused"]
    assert (refused["topic"], refused["reason"]) == ("nor/this", "Not authorized")


def test_a_heartbeat_subscription_that_an_older_acl_rejects_is_no_error() -> None:
    """WIRE-111. The doctor fails on a logged error."""
    with capture_logs() as log, connected(receive_maximum=2) as (session, peer):
        session.subscribe(["services/+/heartbeat", "nor/this"], lambda *_: None)
        peer.send(_SUBACK, peer.read()[1][:2] + bytes([0, _NOT_AUTHORIZED, _NOT_AUTHORIZED]))
        assert session.wait_subscribed(DEADLINE_S)
    assert [line["topic"] for line in log if line["log_level"] == "error"] == ["nor/this"]


def expiry_of(publish: bytes) -> int:
    """Return the expiry of a QoS 1 PUBLISH that has no other property."""
    properties = publish[2 + int.from_bytes(publish[:2], "big") + 2 :]
    assert properties[:2] == b"\x05\x02"
    return int.from_bytes(properties[2:6], "big")


def test_message_expiry_includes_time_spent_in_the_local_queue() -> None:
    """Regression: expired requests were delivered as new after an outage (WIRE-023)."""
    clock, over = Clock(), list[str | None]()
    with broker(clock) as (session, server):
        session.publish(Publish("t/over", expiry_s=30), over.append)
        session.publish(Publish("t/left", expiry_s=60))
        session.publish(Publish("t/ever"))
        clock.now += 30
        session.start()
        connection, _ = server.accept()
        with connection:
            peer = Peer(connection)
            peer.welcome(receive_maximum=1)
            left = peer.read()[1]
            assert (left[2:8], expiry_of(left)) == (b"t/left", 30)
            assert over == [None], "the broker would have dropped it, too"
            session.publish(Publish("t/late", expiry_s=5))
            peer.acknowledge(left)
            ever = peer.read()[1]
            assert ever[2:8] == b"t/ever"
            clock.now += 5
            session.publish(Publish("t/last", expiry_s=5))
            peer.acknowledge(ever)
            last = peer.read()[1]
            assert (last[2:8], expiry_of(last)) == (b"t/last", 5)


def test_session_takeover_is_fatal_only_for_the_newer_process() -> None:
    """Regression: starting a second process by mistake terminated the first (WIRE-018)."""
    clock, fatal = Clock(), queue.SimpleQueue[str]()
    with broker(clock) as (session, server):
        session.on_fatal = fatal.put
        session.start()
        for lasted_s in (10.0, 0.5):
            connection, _ = server.accept()
            with connection:
                Peer(connection).welcome(receive_maximum=2)
                assert session.wait_connected(DEADLINE_S)
                clock.now += lasted_s
                Peer(connection).send(_DISCONNECT, bytes([_TAKEN_OVER]))
        connection, _ = server.accept()
        connection.close()
        assert fatal.empty()
    with broker(clock) as (session, server):
        session.on_fatal = fatal.put
        session.start()
        connection, _ = server.accept()
        with connection:
            Peer(connection).welcome(receive_maximum=2)
            assert session.wait_connected(DEADLINE_S)
            Peer(connection).send(_DISCONNECT, bytes([_TAKEN_OVER]))
            assert "another process connected" in fatal.get(timeout=DEADLINE_S)
