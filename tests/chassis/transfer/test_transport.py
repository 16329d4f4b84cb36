"""One contract for the fake and the real transport: whole or not at all, and nothing piles up."""

import queue
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Protocol

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import FetchTimeoutError, PacketTooLargeError
from roost.chassis.mqtt.session import Session
from roost.chassis.packet_sizes import packet_size
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.blobs import blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.file_publisher import FilePublisher, read_blob_list
from roost.chassis.transfer.transport import RECONNECT_WINDOW_S, MqttTransport, Transport
from roost.wire.blob import INLINE_LIMIT
from roost.wire.refusal import TOO_LARGE, RejectedError

from tests.support.memory_broker import MemoryBroker, MemoryTransport
from tests.support.waiting import DEADLINE_S

TRANSFER_TIMEOUT_S = 60.0
SOON_S = 0.05
LIMIT = 4_194_304


class Site(Protocol):
    """A broker, and a transport to it."""

    @property
    def transport(self) -> Transport:
        """The transport."""

    def hold(self, topic: str, payload: bytes) -> None:
        """Let the broker hold a retained message."""

    def offer(self, path: Path) -> str:
        """Let the broker hold a file as a blob of ``op``; return its digest."""

    def published(self) -> list[str]:
        """Return the topics that the transport published on."""

    def leave(self) -> None:
        """Take the connection away."""


class FakeSite:
    """The fake."""

    def __init__(self) -> None:
        self.transport = MemoryTransport(limit=LIMIT)

    def hold(self, topic: str, payload: bytes) -> None:
        """Put it into the dictionary."""
        self.transport.topics[topic] = payload

    def offer(self, path: Path) -> str:
        """Put it into the other dictionary."""
        return self.transport.offer("op", path.read_bytes())

    def published(self) -> list[str]:
        """Return what was kept."""
        return [each.topic for each in self.transport.sent]

    def leave(self) -> None:
        """Say that nobody is there."""
        self.transport.away = True


class SessionSite:
    """The real one, over a session of whatever kind, and another client beside it."""

    def __init__(self, session: Any, other: Any) -> None:
        self._session, self._other = session, other
        self._heard: queue.SimpleQueue[str] = queue.SimpleQueue()
        self.transport = MqttTransport(session, RetainedFetcher(session))
        other.subscribe("out/#", self._hear)
        other.subscribe("end", self._hear)
        self.published()  # from here on the broker knows that it listens

    def _hear(self, received: Any, token: Any) -> None:
        self._other.ack(token)
        self._heard.put(received.topic)

    def hold(self, topic: str, payload: bytes) -> None:
        """Publish it retained."""
        publish_all(self._other, [Publish(topic, payload, retain=True)], DEADLINE_S)

    def offer(self, path: Path) -> str:
        """Publish it."""
        manifest = build_manifest("op", path)
        publish_all(self._other, blob_messages(manifest, path), DEADLINE_S)
        return manifest.sha256

    def published(self) -> list[str]:
        """Return what the other client heard until now."""
        publish_all(self._other, [Publish("end")], DEADLINE_S)
        found = []
        while (topic := self._heard.get(timeout=DEADLINE_S)) != "end":
            found.append(topic)
        return found

    def leave(self) -> None:
        """Close the connection."""
        self._session.stop()
        self._session.wait_connected = lambda _timeout_s: False  # it would be back in a moment


def _in_memory() -> SessionSite:
    broker = MemoryBroker()
    sessions = [broker.session(), broker.session()]
    for session in sessions:
        session.start()
        session.max_packet_bytes = LIMIT
    return SessionSite(*sessions)


@pytest.fixture(params=["fake", "memory", pytest.param("mosquitto", marks=pytest.mark.system)])
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    """Return each kind in turn."""
    if request.param != "mosquitto":
        yield FakeSite() if request.param == "fake" else _in_memory()
        return
    settings = BrokerSettings(broker=request.getfixturevalue("broker").url)
    sessions = [Session(settings, name, rng=random.Random(1), clean=True) for name in "ab"]
    for session in sessions:
        session.start()
        assert session.wait_connected(DEADLINE_S)
    yield SessionSite(*sessions)
    for session in sessions:
        session.stop()


def test_topic_is_fetched_into_a_file_or_times_out(site: Site, tmp_path: Path) -> None:
    site.hold("given", b"payload")
    site.transport.fetch_topic("given", tmp_path / "into", TRANSFER_TIMEOUT_S)
    assert (tmp_path / "into").read_bytes() == b"payload"
    with pytest.raises(FetchTimeoutError):
        site.transport.fetch_topic("missing", tmp_path / "none", SOON_S)
    assert not (tmp_path / "none").exists()


def test_blob_is_fetched_only_within_the_size_limit(site: Site, tmp_path: Path) -> None:
    """The size is checked before the download starts (BLOB-009)."""
    body = tmp_path / "body"
    body.write_bytes(b"x" * 300_000)
    sha256 = site.offer(body)
    into = tmp_path / "into"
    with pytest.raises(RejectedError, match="300000 bytes, the limit is 299999") as refused:
        site.transport.fetch_blob("op", sha256, into, TRANSFER_TIMEOUT_S, 299_999)
    assert refused.value.refusal is TOO_LARGE
    with pytest.raises(FetchTimeoutError):
        site.transport.fetch_blob("op", "0" * 64, into, SOON_S)
    assert not into.exists()
    site.transport.fetch_blob("op", sha256, into, TRANSFER_TIMEOUT_S, 300_000)
    assert into.read_bytes() == body.read_bytes()


def test_cancelled_fetch_stops_before_its_timeout(site: Site, tmp_path: Path) -> None:
    """TASK-079."""
    into, transport = tmp_path / "into", site.transport.until(lambda: True)
    for leave in (site.leave, lambda: None):
        with pytest.raises(FetchTimeoutError):
            transport.fetch_topic("missing", into, 3600.0)
        with pytest.raises(FetchTimeoutError):
            transport.fetch_blob("op", "0" * 64, into, 3600.0)
        leave()


@pytest.mark.parametrize("comes_back", [True, False])
def test_fetch_while_offline_waits_for_a_reconnect(tmp_path: Path, *, comes_back: bool) -> None:
    """The timeout restarts if the broker returns within the reconnect window (TASK-081)."""
    broker = MemoryBroker()
    broker.route(Publish("given", b"payload", retain=True))
    session: Any = broker.session()
    waited: list[float] = []

    def wait_connected(timeout_s: float) -> bool:
        waited.append(timeout_s)
        if comes_back:
            session.start()
        return comes_back

    session.wait_connected = wait_connected
    transport = MqttTransport(session, RetainedFetcher(session))
    into = tmp_path / "into"
    if comes_back:
        transport.fetch_topic("given", into, SOON_S)
        assert into.read_bytes() == b"payload"
    else:
        with pytest.raises(FetchTimeoutError):
            transport.fetch_blob("op", "0" * 64, into, SOON_S)
    assert waited == [pytest.approx(RECONNECT_WINDOW_S, abs=60.0)]


def test_send_publishes_all_messages_in_order_before_returning(site: Site) -> None:
    site.transport.send([Publish(f"out/{n}", b"x") for n in range(40)], TRANSFER_TIMEOUT_S)
    assert site.published() == [f"out/{n}" for n in range(40)]


def test_oversized_message_is_rejected_before_sending(site: Site) -> None:
    """The broker would close the connection (WIRE-019)."""
    with pytest.raises(PacketTooLargeError, match=rf"^out/1: .*\d+ bytes, .*{LIMIT}"):
        site.transport.send([Publish("out/1", b"x" * LIMIT), Publish("out/2")], TRANSFER_TIMEOUT_S)
    site.transport.send([Publish("out/3")], TRANSFER_TIMEOUT_S)
    assert site.published() == ["out/3"]


def test_send_consumes_no_messages_while_disconnected(site: Site) -> None:
    """Otherwise each retry would queue another copy in memory."""
    taken = []

    def messages() -> Iterator[Publish]:
        taken.append(1)
        yield Publish("out/1")

    site.leave()
    with pytest.raises(FetchTimeoutError, match="connecting to the broker"):
        site.transport.send(messages(), SOON_S)
    assert taken == []


def test_topic_prefix_counts_toward_the_packet_limit() -> None:
    settings = BrokerSettings(broker="mqtt://127.0.0.1:1", topic_prefix="a/long/prefix/")
    session = Session(settings, "p1", rng=random.Random(1), clean=True)
    session.max_packet_bytes = packet_size("a/long/prefix/", Publish("to", b"x" * 10))
    assert session.too_large(Publish("to", b"x" * 10)) is None
    assert "the broker allows" in str(session.too_large(Publish("to", b"x" * 11)))


def test_shared_blob_is_cleared_only_after_its_last_reference_is_withdrawn(tmp_path: Path) -> None:
    """BLOB-006."""
    transport = MemoryTransport()
    source, lists = tmp_path / "file", [tmp_path / "one", tmp_path / "two"]
    source.write_bytes(b"x" * (INLINE_LIMIT + 1))
    offers = FilePublisher(transport, lambda: [each for each in lists if each.exists()])
    asked: list[str] = []
    check: Callable[[Any], None] = asked.extend
    for listed in lists:
        offers.send(source, "to", "p1", listed, 60.0, check)
        offers.send(source, "to", "p1", listed, 60.0)
        assert len(read_blob_list(listed)) == 1, "noted once, however often it is sent"
    written = {each.topic for each in transport.sent if each.topic != "to"}
    assert set(asked) == written
    transport.sent.clear()
    offers.withdraw([lists[0]])
    assert transport.sent == []
    lists[0].unlink()
    offers.withdraw([lists[1]])
    assert {each.topic for each in transport.sent} == written
    assert all(each.retain and not each.payload for each in transport.sent)
    offers.withdraw([tmp_path / "none"])
