"""The embedded broker's timers, flow control and input checks, without a network or real time."""

import asyncio
import itertools
import random
import socket

import pytest
from roost.site.broker.embedded import session
from roost.site.broker.embedded.__main__ import _ClientProtocol
from roost.site.broker.embedded.connection import Connection
from roost.site.broker.embedded.packets import MAX_PACKET_BYTES, PacketSplitter, frame
from roost.site.broker.embedded.router import Router
from roost.wire.mqtt_properties import varint

CONNECT_V3 = b"\x10\x0c\0\4MQTT\4\2\0\x3c\0\0"
ACCEPTED = b"\x20\2\0\0"
SESSION_OF_100_S = b"\x11\0\0\0\x64"
WINDOW_OF_2 = b"\x21\0\2"


def string(value: bytes) -> bytes:
    """Encode a string with its length."""
    return len(value).to_bytes(2) + value


def block(properties: bytes) -> bytes:
    """Encode properties with their length."""
    return varint(len(properties)) + properties


class Broker(Router):
    """A router with a manual clock."""

    now = 0.0

    def __init__(self) -> None:
        super().__init__(lambda: self.now)

    def advance(self, seconds: float) -> None:
        """Let time pass."""
        self.now += seconds
        self.tick()

    def connect(self, name=b"", properties=b"", keepalive_s=0, will=b"") -> "Client":
        """Connect with MQTT 5, resuming the session if it exists."""
        client = Client(self)
        options = bytes([4 if will else 0]) + keepalive_s.to_bytes(2) + block(properties)
        client.send(0x10, b"\0\4MQTT\5" + options + string(name) + will)
        client.is_resumed = bool(client.unread[2])
        client.unread = client.unread[2 + client.unread[1] :]
        return client


class Client:
    """A transport that buffers the broker's bytes until the test reads them."""

    def __init__(self, broker: Broker) -> None:
        self.unread, self.is_closed, self.is_resumed = b"", False, False
        self.connection = Connection(broker, self)

    def write(self, data: bytes) -> None:
        """Buffer the data."""
        self.unread += data

    def get_write_buffer_size(self) -> int:
        """Return the number of unread bytes."""
        return len(self.unread)

    def is_closing(self) -> bool:
        """Return whether the broker has closed the connection."""
        return self.is_closed

    def abort(self) -> None:
        """Close the connection."""
        self.is_closed = True

    def send(self, header: int, body: bytes) -> None:
        """Send a packet to the broker."""
        self.connection.receive(frame(header, body))

    def publish(self, payload: bytes, header=0x32, properties=b"", topic=b"t") -> None:
        """Publish with packet ID 1, by default at QoS 1."""
        packet_id = b"\0\1" if header & 6 else b""
        self.send(header, string(topic) + packet_id + block(properties) + payload)

    def subscribe(self, name=b"t", options=1) -> "Client":
        """Subscribe, and consume the SUBACK."""
        self.send(0x82, b"\0\1\0" + string(name) + bytes([options]))
        assert self.unread[:6] == b"\x90\4\0\1\0" + bytes([options & 3])
        self.unread = self.unread[6:]
        return self

    def read(self) -> list[tuple[int, bytes]]:
        """Return the unread packets."""
        data, self.unread = self.unread, b""
        return list(PacketSplitter().feed(data))

    def payloads(self) -> bytes:
        """Return the last byte of each unread message."""
        return bytes(body[-1] for header, body in self.read() if header >> 4 == 3)


@pytest.fixture
def router() -> Broker:
    """Return an empty broker."""
    return Broker()


@pytest.mark.parametrize("seed", range(20))
def test_messages_arrive_in_order_across_random_reconnects(router: Broker, seed: int) -> None:
    """Each message is acknowledged exactly once, and no connection exceeds its window."""
    rng, writer = random.Random(seed), router.connect()
    reader, window = router.connect(b"r", SESSION_OF_100_S + WINDOW_OF_2).subscribe(), 2
    stream = b"".join(frame(0x32, b"\0\1t\0\1\0" + bytes(range(n + 1))) for n in range(200))
    pending, acknowledged = [], []
    for _ in range(5000):
        size = rng.choice([1, 2, 50])
        writer.connection.receive(stream[:size])
        stream = stream[size:]
        if rng.random() < 0.05:
            window, pending = rng.randint(1, 5), []
            reader = router.connect(b"r", SESSION_OF_100_S + b"\x21" + window.to_bytes(2))
        pending += [body for _, body in reader.read()]
        assert len(pending) <= window
        if pending and rng.random() < 0.1:
            reader.send(0x40, pending[0][3:5])
            acknowledged.append(pending.pop(0)[-1])
    assert acknowledged == list(range(200))


def test_client_with_a_full_window_still_gets_replies(router: Broker) -> None:
    """A forwarder acknowledges a message only after the broker has acknowledged its copy."""
    client = router.connect(properties=WINDOW_OF_2).subscribe()
    for payload in (b"a", b"b", b"c"):
        client.publish(payload)
    assert client.payloads() == b"ab"
    client.publish(b"d")
    client.send(0xC0, b"")
    assert client.read() == [(0x40, b"\0\1"), (0xD0, b"")]


def test_qos_2_delivers_once_although_both_sides_reconnect(router: Broker) -> None:
    """After the subscriber's PUBREC, only the PUBREL is sent again."""
    reader = router.connect(b"r", SESSION_OF_100_S).subscribe(options=2)
    router.connect(b"w", SESSION_OF_100_S).publish(b"a", 0x34)
    router.connect(b"w", SESSION_OF_100_S).publish(b"a", 0x3C)
    assert reader.payloads() == b"a"
    reader = router.connect(b"r", SESSION_OF_100_S)
    assert reader.read() == [(0x3C, b"\0\1t\0\1\0a")]
    reader.send(0x50, b"\0\1")
    assert router.connect(b"r", SESSION_OF_100_S).read() == [(0x62, b"\0\1")]


def test_qos_0_waits_for_a_slow_reader(router: Broker) -> None:
    """The messages stay in the bounded queue instead of the socket's buffer."""
    reader, writer = router.connect().subscribe(options=0), router.connect()
    for payload in (b"a", b"b", b"c"):
        writer.publish(payload * 200_000)
    assert reader.payloads() == b"ab"
    reader.connection.flush()
    assert reader.payloads() == b"c"


@pytest.mark.parametrize("limit", ["messages", "bytes"])
def test_full_queue_drops_messages_with_one_warning(
    router: Broker, limit: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The warning names the client."""
    if limit == "messages":
        monkeypatch.setattr(session, "MAX_QUEUED_MESSAGES", 2)
    else:
        router.budget.limit = 1000
    router.connect(b"slow", SESSION_OF_100_S).subscribe().connection.close()
    for payload in (b"a", b"b", b"c", b"d"):
        router.connect().publish(payload)
    assert router.connect(b"slow").payloads() == b"ab"
    assert caplog.messages == ["the queue of client 'slow' is full; dropping its messages"]


@pytest.mark.parametrize("qos", [0, 1])
def test_stalled_subscribers_share_one_budget_and_others_lose_nothing(
    router: Broker, qos: int
) -> None:
    """BROKER-008."""
    router.budget.limit = 3_500_000
    stalled = [router.connect().subscribe(options=qos) for _ in range(3)]
    reader, publisher = router.connect().subscribe(options=0), router.connect()
    for number in range(16):
        publisher.publish(bytes([number]) * 1_000_000)
        assert reader.payloads() == bytes([number])
    queued = 0
    for client in stalled:
        assert len(client.read()) < 10
        client.connection.flush()
        queued += len(client.read())
    assert (queued, router.budget.used) == (3, 0)


def test_ended_sessions_and_retained_listings_do_not_exhaust_the_budget(router: Broker) -> None:
    router.budget.limit = 1_500_000
    stalled = router.connect().subscribe(b"#", options=0)
    for topic in (b"a", b"b", b"c", b"d"):
        router.connect().publish(topic * 1_000_000, header=0x31, topic=topic)
    stalled.connection.close()
    assert router.budget.used == 0
    reader = router.connect().subscribe(b"#", options=0)
    for topic in (b"a", b"b", b"c", b"d"):
        assert reader.payloads() == topic
        reader.connection.flush()


def test_message_above_the_clients_size_limit_frees_its_slot(router: Broker) -> None:
    """The message is skipped, as MQTT requires."""
    reader = router.connect(properties=WINDOW_OF_2 + b"\x27\0\0\0\x20").subscribe()
    for payload in (b"a" * 40, b"b" * 40, b"c"):
        router.connect().publish(payload)
    assert reader.payloads() == b"c"


@pytest.mark.parametrize(("offline_s", "payloads"), [(9, b"ab"), (99, b"b"), (100, b"")])
def test_queued_messages_and_sessions_expire(
    router: Broker, offline_s: int, payloads: bytes
) -> None:
    """The first message lasts 10 s, and QoS 0 is not queued for an offline client."""
    router.connect(b"r", SESSION_OF_100_S).subscribe().connection.close()
    writer = router.connect()
    writer.publish(b"a", properties=b"\2\0\0\0\x0a")
    writer.publish(b"b")
    writer.publish(b"c", 0x30)
    router.advance(offline_s)
    reader = router.connect(b"r")
    assert (reader.is_resumed, reader.payloads()) == (bool(payloads), payloads)


def test_disconnect_can_end_a_persistent_session(router: Broker) -> None:
    """The doctor's probe leaves no session behind."""
    router.connect(b"r", SESSION_OF_100_S).send(0xE0, b"\0\5\x11\0\0\0\0")
    assert not router.connect(b"r").is_resumed


def test_silent_client_is_closed_and_its_will_follows_after_the_delay(router: Broker) -> None:
    """The limit is 1.5 times the keep-alive, counted from the last packet."""
    reader = router.connect().subscribe()
    will = block(b"\x18\0\0\0\5\2\0\0\0\1") + string(b"t") + string(b"w")
    client = router.connect(b"c", SESSION_OF_100_S, keepalive_s=10, will=will)
    router.advance(14)
    client.send(0xC0, b"")
    states = []
    for seconds in (15, 1, 4, 1, 100):
        router.advance(seconds)
        states.append((client.is_closed, reader.payloads()))
    assert states == [(False, b""), (True, b""), (True, b""), (True, b"w"), (True, b"")]


def test_connection_without_a_connect_packet_times_out(router: Broker) -> None:
    """An idle socket does not hold a file descriptor forever."""
    client = Client(router)
    router.advance(11)
    assert client.is_closed


def test_retained_message_reports_its_remaining_lifetime_and_is_freed(router: Broker) -> None:
    """A newer value does not inherit the deadline of the value that it replaced."""
    writer = router.connect()
    for topic in (b"t", b"replaced"):
        writer.publish(b"a", 0x31, b"\2" + (600).to_bytes(4), topic)
    writer.publish(b"b", 0x31, topic=b"replaced")
    for seconds, remaining in ((10, [590]), (0, [590]), (589.5, [1]), (0.5, [])):
        router.advance(seconds)
        packets = router.connect().subscribe().read()
        assert [int.from_bytes(body[5:9]) for _, body in packets] == remaining
    router.advance(10)
    assert len(router.retained) == 1


@pytest.mark.parametrize(
    ("topic_filter", "payloads"),
    [(b"a", b"1"), (b"a/#", b"12"), (b"+/b", b"2"), (b"+", b"13"), (b"#", b"123"), (b"$a/+", b"4")],
)
def test_filter_selects_the_same_live_and_retained_messages(
    router: Broker, topic_filter: bytes, payloads: bytes
) -> None:
    """`#` also matches its parent level, and no wildcard matches a leading `$`."""
    live = router.connect().subscribe(topic_filter)
    for number, topic in enumerate((b"a", b"a/b", b"ab", b"$a/b"), 1):
        router.connect().publish(b"%d" % number, 0x33, topic=topic)
    assert live.payloads() == router.connect().subscribe(topic_filter).payloads() == payloads


@pytest.mark.parametrize(
    ("sent", "response"),
    [
        pytest.param(CONNECT_V3.replace(b"T\4", b"T\6"), b"\x20\2\0\1", id="unknown-version"),
        pytest.param(CONNECT_V3.replace(b"\4\2", b"\4\0"), b"\x20\2\0\2", id="session-without-id"),
        pytest.param(b"\x10\7\0\4MQTT\4", b"", id="truncated-connect"),
        pytest.param(b"\x10\xff\xff\xff\xff", b"", id="endless-length"),
        pytest.param(CONNECT_V3 * 2, ACCEPTED, id="second-connect"),
        pytest.param(CONNECT_V3 + b"\x30\3\0\2t", ACCEPTED, id="truncated-topic"),
        pytest.param(CONNECT_V3 + b"\x30\3\0\1#", ACCEPTED, id="wildcard-topic"),
        pytest.param(CONNECT_V3 + b"\x36\5\0\1t\0\1", ACCEPTED, id="qos-3"),
        pytest.param(CONNECT_V3 + b"\x82\7\0\1\0\2a#\0", ACCEPTED, id="invalid-filter"),
        pytest.param(CONNECT_V3 + b"\x30" + varint(MAX_PACKET_BYTES + 1), ACCEPTED, id="too-large"),
    ],
)
def test_invalid_packet_closes_the_connection(router: Broker, sent: bytes, response: bytes) -> None:
    """The client gets a reason wherever MQTT 3.1.1 has one."""
    client = Client(router)
    client.connection.receive(sent)
    assert (client.unread, client.is_closed) == (response, True)


def test_assigned_client_id_is_not_reused_after_a_broker_restart() -> None:
    """`mosquitto_sub` reconnects with its assigned ID, and must not displace another client."""
    before = Client(Broker())
    before.send(0x10, b"\0\4MQTT\5\2\0\0\0\0\0")
    assigned_id = before.unread[before.unread.index(b"auto-") :]
    restarted = Broker()
    newcomer = restarted.connect()
    restarted.connect(assigned_id)
    assert not newcomer.is_closed


def test_message_with_an_expiry_of_zero_reaches_connected_subscribers(router: Broker) -> None:
    """Some time passes between receiving a message and forwarding it."""
    router.clock = itertools.count(step=0.001).__next__
    reader = router.connect().subscribe()
    router.connect().publish(b"a", properties=b"\2\0\0\0\0")
    assert reader.payloads() == b"a"


@pytest.mark.parametrize(
    ("properties", "is_valid"),
    [
        pytest.param(b"\x26" + string(b"\xe9") + string(b"v"), False, id="latin-1-name"),
        pytest.param(b"\x26" + string(b"n") + string(b"\xe9"), False, id="latin-1-value"),
        pytest.param(b"\3" + string(b"text\0"), False, id="null-character"),
        pytest.param((b"\3" + string(b"text")) * 2, False, id="two-content-types"),
        pytest.param((b"\x26" + string("é".encode()) * 2) * 2, True, id="two-user-properties"),
        pytest.param(b"\x09" + string(b"\xe9\0"), True, id="binary-correlation-data"),
    ],
)
def test_only_valid_properties_are_forwarded(
    router: Broker, properties: bytes, is_valid: bool
) -> None:
    """A subscriber's library would fail on an invalid one, again after each reconnect."""
    reader, writer = router.connect().subscribe(), router.connect()
    writer.publish(b"a", properties=properties)
    assert (reader.payloads(), writer.is_closed) == ((b"a", False) if is_valid else (b"", True))


def test_last_packets_of_a_client_are_handled_after_a_failed_write(router: Broker) -> None:
    """Its message arrives, and its DISCONNECT discards the will."""
    reader = router.connect().subscribe()

    async def leave_while_receiving() -> None:
        loop, (server, client) = asyncio.get_running_loop(), socket.socketpair()
        protocol = _ClientProtocol(router, memoryview(bytearray(64)))
        transport, _ = await loop.connect_accepted_socket(lambda: protocol, server)
        with client:
            client.settimeout(0)
            client.sendall(frame(0x10, b"\0\4MQTT\4\6\0\0\0\0" + string(b"t") + string(b"w")))
            assert await loop.sock_recv(client, 4) == ACCEPTED
            client.sendall(frame(0x30, string(b"t") + b"a" * 100) + frame(0xE0, b""))
        transport.write(frame(0x30, string(b"other")))
        while server.fileno() != -1:  # noqa: ASYNC110 - a socket has no close event
            await asyncio.sleep(0)

    asyncio.run(leave_while_receiving())
    assert reader.payloads() == b"a"
